"""Find out whether a client agent has contact with a server, and whether its stored items are of that cluster."""

from __future__ import annotations

from collections.abc import Callable

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from txconsul.agent.stored.item_records import ClusterMarks
from txconsul.agent.stored.items import StoredItems
from txconsul.api.methods.mesh import ca
from txconsul.door.door_context import Ask
from txconsul.door.method_registry import call_method
from txconsul.errors import TxconsulError
from txconsul.gossip.pool import GossipPool
from txconsul.metrics.jobs import NoJob
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.query import Context, QueryOptions
from txconsul.serf.outputs import Event, EventKind, MemberEvent
from txconsul.serf.server_members import server_of
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.timers import cancel, in_background

#: Seconds between two checks; and after one that failed while a server was known.
CHECK_SECONDS, RETRY_SECONDS = 300.0, 3.0


class ClusterCheck(Service):
    """
    Checks that a client agent's stored items came from the cluster of its present servers.

    It asks a server for the root certificates of the mesh when a server joins, and at intervals. While no item is
    stored, it asks nothing.
    """

    jobs = NoJob("a failure means that no server responds, which other jobs report")
    _log = Logger("txconsul.cache")

    def __init__(
        self, stored: StoredItems, ask: Ask, server_ids: Callable[[], list[str]], datacenter: str, clock: IReactorTime
    ) -> None:
        """
        Prepare the checks, and arrange for a check when the first item is stored.

        @param server_ids: returns the node IDs of the servers that are alive.
        """
        self._stored = stored
        self._ask = ask
        self._server_ids = server_ids
        self._datacenter = datacenter
        self._clock = clock
        self._alarm = Alarm(clock, self._start_check)
        self._check: Deferred[None] | None = None
        #: When the first server joined after the last check.
        self._met_at: float | None = None
        #: When the next regular check is due. Other checks do not postpone it.
        self._due_at = 0.0
        stored.ask_server = self._check_soon

    def on_event(self, pool: GossipPool, event: Event) -> None:
        """
        When a server joins or changes in gossip, schedule a check that the items cached on this agent's disk come from
        that server's cluster.
        """
        if (
            isinstance(event, MemberEvent)
            and event.kind in (EventKind.JOIN, EventKind.UPDATE)
            and server_of(event.member)
        ):
            self._met_at = self._clock.seconds() if self._met_at is None else self._met_at
            self._check_soon()

    def startService(self) -> None:
        """
        Schedule a first check that the items cached on this agent's disk, if there are any, come from the cluster that
        it now talks to.
        """
        super().startService()
        self._check_soon()

    def stopService(self) -> None:
        """
        Stop checking which cluster the items cached on this agent's disk come from. Both a running check and a
        scheduled check are cancelled.
        """
        super().stopService()
        self._alarm.cancel()
        cancel(self._check)

    def _check_soon(self) -> None:
        if self.running and len(self._stored):
            self._alarm.start(0.0)

    def _start_check(self) -> None:
        cancel(self._check)
        self._check = in_background(self._run_check(), self._log, "Checking the cluster of the stored data failed")

    async def _run_check(self) -> None:
        pause = min(CHECK_SECONDS, self._stored.limits.max_age / 10)
        if not self._server_ids():
            self._stored.drop_expired()
        elif (marks := await self._read_marks()) is None:
            self._stored.drop_expired()
            pause = min(pause, RETRY_SECONDS)
        else:
            met_at, self._met_at = self._clock.seconds() if self._met_at is None else self._met_at, None
            self._stored.note_cluster(marks, met_at)
        if self.running and len(self._stored):
            now = self._clock.seconds()
            self._due_at = min(self._due_at, now + pause) if self._due_at > now else now + pause
            self._alarm.set(self._due_at)

    async def _read_marks(self) -> ClusterMarks | None:
        """Return the marks of the present servers' cluster; None if it has a mesh, but no server has the roots yet."""
        request = DCSpecificRequest(datacenter=self._datacenter, options=QueryOptions(allow_stale=True))
        try:
            mesh = (await call_method(self._ask, ca.roots, request, Context())).value
        except TxconsulError as error:
            return ClusterMarks(servers=self._servers()) if ca.ConnectDisabled.text in str(error) else None
        roots = tuple(sorted([root.id for root in mesh.roots or ()]))
        return ClusterMarks(roots, self._servers(), mesh.trust_domain) if roots else None

    def _servers(self) -> tuple[str, ...]:
        return tuple(sorted(self._server_ids()))
