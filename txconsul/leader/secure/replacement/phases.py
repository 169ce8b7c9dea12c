"""Takes the requests for a replacement, and replaces the agents' tokens and root: steps 5 to 7 of the first page."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from hashlib import sha256
from uuid import UUID

from msgspec.structs import replace

from txconsul.api.methods.secure.errors import ReplacementRefused
from txconsul.leader.secure.admission import is_being_removed
from txconsul.leader.secure.replacement.beginning import begin_in_primary, store_due_replacement
from txconsul.leader.secure.replacement.status import FindMember, replacement_status
from txconsul.leader.secure.root_rotation import begin_distrust
from txconsul.leader.secure.stored_phases import CHECK_SECONDS, PhaseStep, StoredPhases
from txconsul.leader.secure.tokens import agent_tokens, new_id, secret_of, write_tokens
from txconsul.leader.secure.writer import SecureWriter
from txconsul.metrics.jobs import Job
from txconsul.records.acl.objects import ACLToken
from txconsul.records.secure.cluster import AgentRecord, SecureCluster
from txconsul.records.secure.replacement import DELETING, FETCHING, WRITING, ReplacementStatus
from txconsul.state.history.authors import UNRECORDED, ChangeAuthor
from txconsul.state.replacement import due_replacement
from txconsul.state.secure import CLUSTER_WATCH

#: The agents in one step. A server may apply all of a step's log entries in one turn.
BATCH = 32


class SecretReplacement(StoredPhases):
    """Begins a replacement in the primary datacenter, and takes its steps in each one. It runs only at the leader."""

    name = "secret-replacement"

    def __init__(self, writer: SecureWriter, find_member: FindMember) -> None:
        """Prepare the leader's duty and its background job. C{find_member} returns what gossip says of an agent."""
        job = Job("authority_rotation", writer.server.clock.seconds, "replace-secrets")
        super().__init__(writer, job, "Cannot replace the cluster's secrets", CLUSTER_WATCH)
        self._find_member = find_member
        #: The salt and the phase of a replacement, and the names of the agents that this leader has yet to do for it.
        self._listed_for = "", ""
        self._remaining: list[str] = []

    def startService(self) -> None:
        """Look at all agents again, as a new leader or after a restore."""
        self._listed_for = "", ""
        super().startService()

    # ---- requests ----

    async def begin(self, secret: str, author: ChangeAuthor) -> ReplacementStatus:
        """
        Make C{secret} that of the only token with C{acl:write}, and begin a replacement in all datacenters.

        @raise ReplacementRefused: nothing was changed.
        """
        try:
            await self._writer.exclusively(partial(self._begin, secret, author))
        finally:
            self._check_in(0)  # a failed write may have left a replacement due
        return await self.status(self._writer.cluster.replacement.management_accessor)

    async def _begin(self, secret: str, author: ChangeAuthor) -> None:
        await store_due_replacement(self._writer)
        if obstacles := (await self.status(author.accessor)).obstacles:
            raise ReplacementRefused(f"{ReplacementRefused.text}: {'; '.join(obstacles)}")
        if not secret_of(self._store, author.accessor):
            raise ReplacementRefused(f"{ReplacementRefused.text}: your token has just been deleted, as by another run")
        await begin_in_primary(self._writer, secret, author)
        self._log.info("Began to replace the cluster's secrets: requested_by={accessor}", accessor=author.accessor)

    async def status(self, caller: str) -> ReplacementStatus:
        """Return the progress, and what another replacement by the token with the accessor ID C{caller} would meet."""
        writer, replacement = self._writer, self._writer.cluster.replacement
        status = await writer.server.slices.run(replacement_status(writer, self._find_member, caller))
        if status.phase != WRITING:
            return status
        unwritten = len(self._remaining) if self._listed_for == (replacement.salt, WRITING) else status.agents
        return replace(status, num_written=max(status.agents - unwritten, 0))

    # ---- the phases ----

    def _next_step(self, cluster: SecureCluster) -> PhaseStep | float:
        server, phase = self._writer.server, cluster.replacement.phase
        if not server.primary and due_replacement(self._store) is not None:
            return partial(store_due_replacement, self._writer)
        if phase == WRITING:
            return partial(self._do_next_agents, self._write_tokens, self._replace_root)
        if phase == FETCHING and not cluster.distrusts:
            return partial(self._store_phase, DELETING)
        if phase == DELETING:
            return partial(self._do_next_agents, self._delete_former_tokens, self._finish)
        return CHECK_SECONDS

    async def _do_next_agents(self, work: Callable[[list[AgentRecord]], Awaitable[None]], end: PhaseStep) -> None:
        """
        Do a phase's work for the next agents, or else end the phase. The next leader repeats it for all agents.

        An agent that is admitted later has no old secrets, since the invitations were deleted at the beginning.
        """
        state, replacement = self._writer.state, self._writer.cluster.replacement
        if self._listed_for != (replacement.salt, replacement.phase):
            self._listed_for, self._remaining = (replacement.salt, replacement.phase), [*state.agents]
        if not self._remaining:
            await end()
            return
        await work([*filter(None, map(state.agent, self._remaining[-BATCH:]))])
        del self._remaining[-BATCH:]

    async def _write_tokens(self, agents: list[AgentRecord]) -> None:
        """Write the new tokens of some agents, and then the records that name them."""
        writer, tokens, records = self._writer, list[ACLToken](), list[AgentRecord]()
        for agent in agents:
            own, dns = self._new_accessor(agent, "own"), self._new_accessor(agent, "dns")
            if agent.token_accessor != own and not is_being_removed(writer.state, agent):
                former = tuple(accessor for accessor in agent.tokens if secret_of(self._store, accessor))
                records.append(replace(agent, token_accessor=own, dns_accessor=dns, former_tokens=former))
                tokens += self._successors(agent, own, dns)
        if tokens:
            await write_tokens(writer, tokens, author=UNRECORDED)
        await writer.together(map(writer.put, records))

    def _new_accessor(self, agent: AgentRecord, purpose: str) -> str:
        """Return the accessor ID of an agent's new token. The next leader finds the same, and nobody knew it before."""
        digest = sha256(f"{purpose} {agent.key} {self._writer.cluster.replacement.salt}".encode()).digest()
        return str(UUID(bytes=digest[:16], version=4))

    def _successors(self, agent: AgentRecord, own_accessor: str, dns_accessor: str) -> list[ACLToken]:
        """
        Return the new tokens of an agent that do not exist yet. They have the rights of its present ones.

        A deleted DNS token gets no successor. The agent's own token is missing if it had C{acl:write}.
        """
        stored = self._store.acl_tokens
        own = stored.of(agent.token_accessor)[1] or agent_tokens(self._writer, agent, "", "")[0]
        return [
            replace(present, accessor_id=accessor, secret_id=new_id(self._writer))
            for accessor, present in ((own_accessor, own), (dns_accessor, stored.of(agent.dns_accessor)[1]))
            if present is not None and not secret_of(self._store, accessor)
        ]

    async def _replace_root(self) -> None:
        cluster = self._writer.cluster
        fetching = replace(cluster, replacement=replace(cluster.replacement, phase=FETCHING))
        await begin_distrust(self._writer, fetching, sends_links=True)

    async def _delete_former_tokens(self, agents: list[AgentRecord]) -> None:
        """Delete the former tokens. The records go on naming them, which saves one log entry for each agent."""
        if former := [one for agent in agents for one in agent.former_tokens if secret_of(self._store, one)]:
            await self._writer.delete_tokens(former, UNRECORDED)

    async def _finish(self) -> None:
        await self._store_phase("")
        self._log.info("Replaced the root and the agents' tokens: agents={count}", count=len(self._writer.state.agents))

    async def _store_phase(self, phase: str) -> None:
        """Store a phase after the distrust of the old root."""
        cluster = self._writer.cluster
        version = cluster.replacement.version or cluster.authority.version
        await self._writer.put(replace(cluster, replacement=replace(cluster.replacement, phase=phase, version=version)))
