"""Counts the callers of a server in the mesh, and reports them to its agent. No call ever waits for that."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from contextlib import suppress
from threading import Lock

from txconsul.basics.backoff import Backoff
from txconsul.client.connection import Connection
from txconsul.client.errors import ClientError
from txconsul.client.runtime.tasks import Future, Task
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.records.codec.json import encode
from txconsul.records.mesh.call_constants import REPORT_PATH, SEEN_SECONDS, URI_CHARACTERS_MAX
from txconsul.records.mesh.calls import ProgramCall, ProgramCallsRequest

#: The most callers that wait for the agent.
WAITING_MAX = 5000
#: The most calls in a report, and the most bytes of them. Every agent takes so many, also one of 0.17.
REPORT_CALLS_MAX, REPORT_BYTES_MAX = 600, 100_000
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
        #: Whether some callers did not fit into that report.
        self._is_behind = False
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
            if not (failures or self._is_behind):
                with suppress(TimeoutError), runtime.timeout(SEEN_SECONDS - GATHER_SECONDS):
                    await self._news

    async def _report(self) -> bool:
        """Send a report, and return whether the agent has taken it."""
        open_callers = () if self._is_behind else {*self.open.copy().values()}
        with self._lock:
            for caller in open_callers:
                self._counts.setdefault((caller, True), 0)
            waiting, losses = self._counts.copy(), self._losses
        calls = _first_calls(waiting.items())
        body = encode(
            ProgramCallsRequest(
                service=self._service, id=self._id, port=self._port, calls=tuple(calls.values()), lost=losses > 0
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
            self._losses -= losses
            self._reported = calls
            self._is_behind = len(calls) < len(waiting)
            for key, call in calls.items():
                if rest := self._counts.pop(key) - call.count:
                    self._counts[key] = rest
        return True


def _first_calls(counts: Iterable[tuple[_Key, int]]) -> dict[_Key, ProgramCall]:
    """Return the calls that fit into one report."""
    calls: dict[_Key, ProgramCall] = {}
    size = 0
    for (id, is_allowed), count in counts:
        # The agent counts an ID that is too long as a lost call, and needs no more of it.
        call = ProgramCall(caller_uri=str(id)[: URI_CHARACTERS_MAX + 1], allowed=is_allowed, count=count)
        size += len(encode(call))
        if len(calls) == REPORT_CALLS_MAX or size > REPORT_BYTES_MAX:
            break
        calls[id, is_allowed] = call
    return calls
