"""
The duration of every call, by method: C{rpc.server.call}. It is measured only if C{telemetry.prefix_filter} names it.

Source: Consul's "Agent telemetry reference", Server Workload.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from twisted.internet.defer import CancelledError, Deferred
from twisted.python.failure import Failure

from txconsul.door.dispatcher import Door
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import AnyMethod
from txconsul.metrics.instruments import Sample
from txconsul.records.query import ITSELF, Context

if TYPE_CHECKING:
    from txconsul.door.server_context import Term

#: The name of the metric.
CALL = "rpc.server.call"


class MeasuredDoor(Door):
    """A L{Door} that also measures its calls."""

    def __init__(self, context: DoorContext, methods: dict[str, AnyMethod]) -> None:
        super().__init__(context, methods)
        self._kinds = {name: "write" if method.writes else "read" for name, method in methods.items()}
        self._calls: dict[tuple[str, bool, bool, bool], Sample] = {}
        context.metrics.sample(CALL)

    def call(self, method: str, request: object, context: Context, term: Term | None = None) -> object:
        started = self._seconds()
        try:
            response = super().call(method, request, context, term)
        except Exception:
            self._record_call(Failure(), method, context, started)
            raise
        if type(response) is Deferred:
            return response.addBoth(self._record_call, method, context, started)
        return self._record_call(response, method, context, started)

    def _record_call[T](self, result: T, method: str, context: Context, started: float) -> T:
        if method in self._kinds:  # clients can send any other name
            failed = isinstance(result, Failure) and not result.check(CancelledError)
            key = method, failed, context is ITSELF, self.context.status.is_leader
            (self._calls.get(key) or self._sample(*key)).add((self._seconds() - started) * 1000)
        return result

    def _sample(self, method: str, failed: bool, internal: bool, is_leader: bool) -> Sample:
        sample = self._calls[method, failed, internal, is_leader] = self.context.metrics.sample(
            CALL,
            method=method,
            errored=str(failed).lower(),
            request_type=self._kinds[method],
            rpc_type="internal" if internal else "net/rpc",
            leader=str(is_leader).lower(),
        )
        return sample
