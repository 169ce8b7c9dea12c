"""Warns if a server is not in its own Raft group, or if another cluster has added it."""

from __future__ import annotations

from collections.abc import Callable

from twisted.internet.interfaces import IReactorTime

from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.metrics.jobs import NoJob
from txconsul.raft.runner import Consensus
from txconsul.records.operator.client_problems import FOREIGN_LEADER, OUTSIDE_GROUP
from txconsul.remedies.data_files import put_back_own_id
from txconsul.remedies.membership import merge_clusters
from txconsul.system.scheduling.timers import PeriodicService

#: Seconds between two checks.
CHECK_SECONDS = 5.0
#: How many checks in a row must find the server outside. A leader needs some seconds to add it.
CHECKS_IN_A_ROW = 2


class OwnGroupCheck(PeriodicService):
    """Warns for as long as a server has Raft data whose group lacks its ID, or refuses a leader."""

    jobs = NoJob("it only compares IDs, and the doctor reports its warning")

    def __init__(
        self, consensus: Consensus, is_leaving: Callable[[], bool], warnings: AgentWarnings, clock: IReactorTime
    ) -> None:
        super().__init__(clock, CHECK_SECONDS, "Checking the Raft group has stopped", now=False)
        self._consensus = consensus
        self._is_leaving = is_leaving
        self._warnings = warnings
        self._times_outside = 0

    def _act(self) -> None:
        self._check_leader()
        self._check_membership()

    def _check_leader(self) -> None:
        if (leader := self._consensus.refused_leader) is None:
            self._warnings.remove(FOREIGN_LEADER)
            return
        self._warnings.add(
            FOREIGN_LEADER,
            f"Server {' at '.join(leader)} leads another cluster, and sends its log to this server. This server refuses"
            f" it and keeps its own data, because the two cannot be merged. {merge_clusters()}",
        )

    def _check_membership(self) -> None:
        if not self._consensus.is_outside_group or self._is_leaving():
            self._times_outside = 0
            self._warnings.remove(OUTSIDE_GROUP)
            return
        self._times_outside += 1
        if self._times_outside >= CHECKS_IN_A_ROW:
            group = ", ".join(f"{server.id} at {server.address}" for server in self._consensus.configuration.servers)
            self._warnings.add(
                OUTSIDE_GROUP,
                f"This server is not a member of its own Raft group, so it neither votes nor leads. Its ID is"
                f" {self._consensus.id}, and the group is {group or 'empty'}. {put_back_own_id()}",
            )
