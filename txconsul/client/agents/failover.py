"""Chooses which of a client's agents is asked first."""

from __future__ import annotations

from contextlib import suppress

from txconsul.client.agents.connections import PROBE_SECONDS, AgentConnections, KnowsNoLeader
from txconsul.client.errors import Refused, Unreachable
from txconsul.client.runtime.tasks import Runtime, Task
from txconsul.errors import LeaderNotTracked, LeadershipLost, NoLeader, NotReadyForConsistentReads

#: Seconds after an error for lack of a leader in which the client returns to its agent, and those between the probes.
RETURN_SECONDS, PAUSE_SECONDS = 60.0, 1.0
#: A read that only a leader can respond to, and that needs no permission.
_LEADER_PROBE = "/v1/session/info/00000000-0000-0000-0000-000000000000?consistent"
#: Parts of the errors that an election causes. The probe cannot show that any other failure is over.
_ELECTION_ERRORS = (
    *(error.text for error in (NoLeader, LeadershipLost, LeaderNotTracked, NotReadyForConsistentReads)),
    "node is not the leader",
    "leadership transfer in progress",
)


class Failover:
    """
    Goes on to the next agent when one fails.

    An election looks like a failure at every agent. So if the agent has only lacked a leader, and soon reaches one
    again, the client returns to it.

    @ivar current: the number of the agent that is asked first.
    """

    def __init__(self, runtime: Runtime, agents: list[AgentConnections]) -> None:
        self.current = 0
        self._runtime = runtime
        self._agents = agents
        self._returning: Task[None] | None = None
        self._return_until = 0.0

    def leave(self, number: int, error: Unreachable | Refused) -> None:
        """Switch to the next agent if agent C{number} is the current one. After an election error, try to return."""
        if number != self.current or len(self._agents) == 1:
            return
        self.current = (number + 1) % len(self._agents)
        if isinstance(error, KnowsNoLeader) or any(text in str(error) for text in _ELECTION_ERRORS):
            self._return_until = self._runtime.seconds() + RETURN_SECONDS
            if self._returning is None or self._returning.is_done:
                self._returning = self._runtime.spawn(self._return_to(number))

    def stop(self) -> None:
        """Stop probing the agent that was left."""
        if self._returning is not None:
            self._returning.cancel()

    async def _return_to(self, number: int) -> None:
        while self._runtime.seconds() < self._return_until:
            await self._runtime.sleep(PAUSE_SECONDS)
            with suppress(Unreachable):
                if (await self._agents[number].request("GET", _LEADER_PROBE, b"", PROBE_SECONDS)).status == 200:
                    self.current = number
                    return
