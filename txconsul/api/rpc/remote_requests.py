"""
Send a request to the other servers of another datacenter, after the first one has failed or is silent.

There are no pauses, so the client learns at once that all servers refuse a request. If they are silent instead, the
link may only have become slow. Then the request waits until one responds, or until they are given up.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from math import inf
from typing import Any, NamedTuple

from twisted.internet.defer import CancelledError, Deferred
from twisted.python.failure import Failure

from txconsul import errors
from txconsul.api.rpc.remote_errors import HOP, is_not_carried_out
from txconsul.rpc.link import CallStalled
from txconsul.rpc.router import RoutableServer, Router, unreachable_error

#: A server is tried again after one lost or stalled connection, since a new connection may work.
ATTEMPTS_MAX = 2

#: Errors after which another server may be able to serve a read.
_INTERRUPTED = (errors.CallLost, errors.LeadershipLost, errors.NotReadyForConsistentReads)


class _Attempt(NamedTuple):
    server: RoutableServer
    is_stalled: bool


class RemoteRequest:
    """
    The further attempts of one request. The first response counts, and the other attempts are cancelled.

    @ivar response: the result for the caller.
    """

    def __init__(
        self,
        router: Router,
        datacenter: str,
        send: Callable[[RoutableServer], Deferred[Any]],
        waiting: dict[RemoteRequest, None],
        *,
        reads: bool,
        blocks: bool,
        may_wait: Callable[[], bool],
        hold_timeout: float,
    ) -> None:
        """
        @param send: makes one attempt.
        @param waiting: this request is in it while it needs a call of L{resume}.
        @param reads: it changes nothing, so it may be carried out twice.
        @param blocks: it is a blocking query, which goes on waiting while all servers are suspected.
        @param may_wait: returns whether another request should still wait for suspected servers.
        @param hold_timeout: seconds for which a server holds a request while it has no leader.
        """
        self.response: Deferred[Any] = Deferred(lambda _: self._cancel_attempts())
        self._router = router
        self._send = send
        self._waiting = waiting
        self._reads = reads
        self._blocks = blocks
        self._hold_timeout = hold_timeout
        self._may_wait = may_wait
        self._datacenter = datacenter
        self._open: dict[Deferred[Any], _Attempt] = {}
        self._failures: Counter[str] = Counter()
        #: The class and text of the last error. The exception would refer to this object through its traceback.
        self._last_error: tuple[type[BaseException], str] | None = None
        #: After this, a server's report that it has no leader is final.
        self._leader_deadline = inf

    def on_failure(self, failure: Failure, server: RoutableServer) -> None:
        """Handle an attempt that has failed or stalled: try the next server, go on waiting, or fail the request."""
        error = failure.value
        assert error is not None
        if isinstance(error, CallStalled):
            self._add(error.response, _Attempt(server, True))
            if not self._reads:
                return
            self._failures[server.address] += 1
        elif self._may_repeat(error):
            self._last_error = type(error), str(error)
            self._failures[server.address] += 1 if isinstance(error, errors.CallLost) else ATTEMPTS_MAX
        elif isinstance(error, errors.CallLost | errors.CallTimedOut):
            if not self._open:
                text = f'{HOP}datacenter "{server.datacenter}": {str(error).removeprefix(HOP)}'
                self._finish(Failure(type(error)(text)))
            return
        else:
            self._finish(failure)
            return
        self._send_next()

    def wait(self) -> None:
        """Begin without an attempt, since all servers are suspected."""
        self._waiting[self] = None

    def resume(self) -> None:
        """A server may have become available, or was given up."""
        if self in self._waiting:
            self._failures.clear()
            self._send_next()

    def _may_repeat(self, error: BaseException) -> bool:
        if isinstance(error, errors.ServerUnreachable):
            return True
        if is_not_carried_out(str(error)):
            # One more server may hold the request, in case an election is about to end.
            now = self._router.seconds()
            self._leader_deadline = min(self._leader_deadline, now + self._hold_timeout * 0.9)
            return now < self._leader_deadline
        return self._reads and (isinstance(error, _INTERRUPTED) or str(error).endswith(errors.Cancelled.text))

    def _send_next(self) -> None:
        self._waiting.pop(self, None)
        if not all(attempt.is_stalled for attempt in self._open.values()):
            return
        router, failures = self._router, self._failures
        servers = router.servers_of(self._datacenter)
        usable = [one for one in servers if not router.is_suspected(one) and failures[one.address] < ATTEMPTS_MAX]
        if usable:
            server = min(usable, key=lambda one: (failures[one.address], one.read_replica))
            self._add(self._send(server), _Attempt(server, False))
        elif any(self._blocks or not router.is_suspected(attempt.server) for attempt in self._open.values()):
            self._waiting[self] = None
        elif self._last_error is None or (
            issubclass(self._last_error[0], errors.ServerUnreachable | errors.CallLost)
            and any(map(router.is_suspected, servers))
        ):
            if self._may_wait():
                self.wait()
            else:
                self._finish(Failure(unreachable_error(self._datacenter)))
        else:
            self._finish(Failure(self._last_error[0](self._last_error[1])))

    def _add(self, call: Deferred[Any], attempt: _Attempt) -> None:
        self._open[call] = attempt
        call.addBoth(self._on_result, call)

    def _on_result(self, result: object, call: Deferred[Any]) -> None:
        attempt = self._open.pop(call, None)
        if attempt is None:  # it was cancelled here
            return
        if isinstance(result, Failure) and not result.check(CancelledError):
            self.on_failure(result, attempt.server)
        else:
            self._finish(result)

    def _finish(self, result: object) -> None:
        self._cancel_attempts()
        self.response.callback(result)

    def _cancel_attempts(self) -> None:
        self._waiting.pop(self, None)
        calls, self._open = self._open, {}
        for call in calls:
            call.cancel()
