"""
Lets a new client agent take over the node name of one that has left, or has been silent for a stated time.

Only the old agent's own reports count, which come over TLS with its token. Any member can forge gossip, so gossip can
only delay a takeover.
"""

from __future__ import annotations

from functools import partial

from msgspec.structs import replace
from twisted.application.service import Service
from twisted.logger import Logger

from txconsul.errors import PermissionDenied
from txconsul.language.duration import SECOND, format_duration
from txconsul.leader.secure.writer import SecureWriter
from txconsul.metrics.jobs import NoJob
from txconsul.records.secure.cluster import CLIENT, AgentRecord, StoredInvitation
from txconsul.records.secure.setup import SetupRefused
from txconsul.remedies.invitations import free_name


def takeover_problem(holder: AgentRecord, invitation: StoredInvitation) -> str:
    """Return why an invitation can never take over the name of an agent, and the ways out; empty if it can."""
    problem = f"the node name {holder.name} is in use by another agent: {free_name(holder.name)}"
    if holder.role != CLIENT or invitation.role != CLIENT:
        return problem
    if not invitation.take_over_after:
        return f'{problem}. If machines reuse names, admit them all with "txconsul invite create -take-over-after=10m"'
    if not holder.take_over_after:
        return f"{problem}. It joined without -take-over-after, or an agent of Consul took part"
    return ""


class NameTakeover(Service):
    """
    Notes when the agents whose names may be taken over were last heard, and removes one for its successor.

    It runs at the leader. A new leader counts all silence from its own start, since it does not know what the last one
    has heard. Only a leave is in the state.
    """

    jobs = NoJob("it serves requests")
    _log = Logger("txconsul.leader")

    def __init__(self, writer: SecureWriter) -> None:
        """Keep the writer of the cluster's state, and begin without reports."""
        self._writer = writer
        self._seconds = writer.server.clock.seconds
        self._started = 0.0
        #: By key: when an agent was last heard.
        self._heard: dict[str, float] = {}

    def startService(self) -> None:
        """Count the silence of all agents from now on, as a new leader or after a restore."""
        super().startService()
        self._started, self._heard = self._seconds(), {}

    def hear(self, agent: AgentRecord) -> None:
        """Note that an agent has proven over TLS that it runs."""
        state = self._writer.state
        if len(self._heard) > 2 * len(state.agents):
            self._heard = {key: time for key, time in self._heard.items() if state.agent_with_key(key)}
        self._heard[agent.key] = self._seconds()

    async def report(self, name: str, accessor: str, is_leaving: bool) -> None:
        """
        Take an agent's report that it runs, or leaves. Only a change between these two is written.

        @param accessor: the accessor ID of the caller's token.
        @raise PermissionDenied: the token is not one that the servers have given to the agent.
        """
        agent = self._writer.state.agent(name)
        if agent is None or accessor not in (agent.token_accessor, *agent.former_tokens):
            raise PermissionDenied("Permission denied: only an agent itself reports its presence")
        self.hear(agent)
        if agent.has_left != is_leaving:
            await self._writer.exclusively(partial(self._store_leave, agent.key, is_leaving))

    async def _store_leave(self, key: str, has_left: bool) -> None:
        if (agent := self._writer.state.agent_with_key(key)) is not None:
            await self._writer.put(replace(agent, has_left=has_left))

    async def remove(self, holder: AgentRecord, invitation: StoredInvitation, is_alive: bool) -> None:
        """
        Begin to remove an agent, so that an invitation can take over its name. Call this in the writer's exclusive
        work, and only if there is no L{takeover_problem}.

        @param is_alive: whether gossip says that the agent is alive.
        @raise SetupRefused: the agent may still run. The new one should ask again.
        """
        limit = max(holder.take_over_after, invitation.take_over_after)
        silent = self._seconds() - self._heard.get(holder.key, self._started) if self.running else 0.0
        if is_alive or not (holder.has_left or silent >= limit):
            state = "is alive" if is_alive else f"has been silent for {_duration(silent)}"
            raise SetupRefused(
                f"the node name {holder.name} is in use by an agent that {state}. It is taken over when that agent has"
                f" left, or has been silent for {_duration(limit)}. To go on now, {free_name(holder.name)}",
                is_final=False,
            )
        await self._writer.removal.shut_out(holder)
        self._log.info(
            "Removing an agent that {cause}, since a new one takes over its name: node={node} invitation={id}",
            cause="has left" if holder.has_left else f"has been silent for {_duration(silent)}",
            node=holder.name,
            id=invitation.id,
        )


def _duration(seconds: float) -> str:
    return format_duration(int(seconds) * SECOND)
