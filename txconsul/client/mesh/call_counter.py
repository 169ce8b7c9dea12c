"""Counts the callers of a server in the mesh, and reports them to its agent. No call ever waits for that."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from itertools import islice
from threading import Lock

from txconsul.basics.backoff import Backoff
from txconsul.client.connection import Connection
from txconsul.client.errors import ClientError
from txconsul.client.runtime.tasks import Future, Task
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.records.codec.json import encode
from txconsul.records.mesh.call_constants import CALLS_MAX, REPORT_PATH, SEEN_SECONDS
from txconsul.records.mesh.calls import ProgramCall, ProgramCallsRequest

#: The most callers that wait for the agent.
WAITING_MAX = 5000
#: Seconds for which new callers are gathered.
GATHER_SECONDS = 0.5
#: The pauses while the agent is away, or does not know the instance yet.
_RETRY = Backoff(GATHER_SECONDS, SEEN_SECONDS, factor=1.5)
#: Seconds after which an agent that does not know such reports is asked again.
_OLD_AGENT_SECONDS = 10.0 * SEEN_SECONDS

#: A caller, and whether it was allowed.
type _Key = tuple[ServiceID, bool]


class CallCounter:
    """
    The callers of one instance. The server's thread counts them, and the client's runtime reports them.

    @ivar open: the caller of each open connection or WebSocket. The server keeps this current.
    """

    def __init__(self, connection: Connection, service: str) -> None:
        self.open: dict[object, ServiceID] = {}
        self._connection, self._service = connection, service
        self._id, self._port = "", 0
        self._lock = Lock()
        self._counts: dict[_Key, int] = {}
        #: The callers in the last report, which are no news.
        self._reported: Collection[_Key] = ()
        self._losses = 0
        self._task: Task[None] | None = None
        self._news: Future[None] | None = None

    def add(self, caller: ServiceID, is_allowed: bool) -> None:
        """Count a connection or a request."""
        key = caller, is_allowed
        with self._lock:
            if (count := self._counts.get(key)) is not None:
                self._counts[key] = count + 1
                return
            if len(self._counts) >= WAITING_MAX:
                self._losses += 1
                return
            self._counts[key] = 1
        if key not in self._reported:
            self._connection.runtime.submit(self._wake)

    def report_as(self, id: str, port: int = 0) -> None:
        """Begin to report, for the instance with this ID, or else for the one with this port."""
        self._id, self._port = id, port
        self._connection.runtime.submit(self._start)

    def stop(self) -> None:
        """Stop reporting."""
        if self._id or self._port:
            self._id, self._port = "", 0
            self._connection.runtime.submit(self._cancel)

    def _start(self) -> None:
        self._task = self._task or self._connection.runtime.spawn(self._keep_reporting())

    def _cancel(self) -> None:
        task, self._task = self._task, None
        if task is not None:
            task.cancel()

    def _wake(self) -> None:
        if self._news is not None:
            self._news.set_result(None)

    async def _keep_reporting(self) -> None:
        runtime, failures = self._connection.runtime, 0
        while True:
            await runtime.sleep(_RETRY.pause(failures))
            self._news = Future(runtime)
            failures = 0 if await self._report() else failures + 1
            if not failures and len(self._reported) < CALLS_MAX:
                with suppress(TimeoutError), runtime.timeout(SEEN_SECONDS - GATHER_SECONDS):
                    await self._news

    async def _report(self) -> bool:
        """Send a report, and return whether the agent has taken it."""
        is_behind = len(self._reported) == CALLS_MAX
        open_callers = () if is_behind else {*self.open.copy().values()}
        with self._lock:
            for caller in open_callers:
                self._counts.setdefault((caller, True), 0)
            counts, losses = dict(islice(self._counts.items(), CALLS_MAX)), self._losses
        calls = [
            ProgramCall(caller_uri=str(id), allowed=allowed, count=count) for (id, allowed), count in counts.items()
        ]
        body = encode(
            ProgramCallsRequest(
                service=self._service, id=self._id, port=self._port, calls=tuple(calls), lost=losses > 0
            )
        )
        try:
            response = await self._connection.request("POST", REPORT_PATH, body=body, allowed=(404,))
        except ClientError:
            return False
        if response.status == 404:
            await self._connection.sleep(_OLD_AGENT_SECONDS)
        if not response.body.startswith(b"true"):
            return False
        with self._lock:
            self._losses, self._reported = self._losses - losses, counts
            for key, count in counts.items():
                if rest := self._counts.pop(key) - count:
                    self._counts[key] = rest
        return True
