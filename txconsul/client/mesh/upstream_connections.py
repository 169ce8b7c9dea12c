"""Closes the connections to upstreams after the root that has verified them is dropped."""

from __future__ import annotations

from contextlib import suppress
from typing import Any
from weakref import WeakKeyDictionary

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime

from txconsul.client.connection import Connection
from txconsul.client.mesh.credentials import MeshIdentity
from txconsul.client.mesh.lockout import CALLER_SECONDS, NO_ROOTS, TrustedRoots, Verification
from txconsul.client.mesh.subscriber import Subscriber
from txconsul.client.runtime.async_results import AwaitableResult
from txconsul.client.runtime.call import ExternalTask
from txconsul.errors import Unavailable

#: Seconds between two reads of the roots at an agent without streams. A watch would take one of its few connections.
POLL_SECONDS = 60.0


class UpstreamConnections:
    """The connections to upstreams, including those that are no longer called. Each has C{abortConnection}."""

    def __init__(self, clock: IReactorTime) -> None:
        self._clock = clock
        self._roots = NO_ROOTS
        self._trusted: WeakKeyDictionary[Any, Verification] = WeakKeyDictionary()
        self._closing: dict[Any, IDelayedCall] = {}

    def add(self, connection: Any, verification: Verification) -> None:
        """Note a new connection. Close it at once if its root was dropped during the handshake."""
        self._trusted[connection] = verification
        if verification.is_locked_out(self._roots):
            connection.abortConnection()

    def review(self, roots: TrustedRoots) -> None:
        """Close the connections that these roots lock out, after L{CALLER_SECONDS}. No later review delays that."""
        if roots is self._roots:
            return
        self._roots = roots
        for connection, verification in [*self._trusted.items()]:
            if verification.is_locked_out(roots):
                del self._trusted[connection]
                self._closing[connection] = self._clock.callLater(CALLER_SECONDS, self._close, connection)

    def _close(self, connection: Any) -> None:
        del self._closing[connection]
        connection.abortConnection()


class CallerConnections(UpstreamConnections):
    """Follows the roots while it has a connection, since the subscriptions of a caller end when they are not used."""

    def __init__(self, connection: Connection, source: MeshIdentity, clock: IReactorTime) -> None:
        super().__init__(clock)
        self._subscriber = Subscriber(connection, is_caller=False)
        self._source = source
        self._following: Deferred[None] | None = None

    def add(self, connection: Any, verification: Verification) -> None:
        """See L{UpstreamConnections.add}. Call L{release} when the connection is lost."""
        if self._following is None:
            self._subscriber.hold((self._source.roots, self._source.leaf))  # the agent judges the token by the leaf
            self._following = Deferred.fromCoroutine(self._follow())
            self._following.addErrback(lambda reason: reason.trap(CancelledError) and None)
        self.review(self._subscriber.plane.trusted_roots)  # at an agent without streams, the dial has just read them
        super().add(connection, verification)

    def release(self, connection: object) -> None:
        """Forget a connection that was lost."""
        self._trusted.pop(connection, None)
        if (timer := self._closing.pop(connection, None)) is not None:
            timer.cancel()
        if self._following is not None and not self._trusted:
            following, self._following = self._following, None
            following.cancel()
            self._subscriber.hold(())

    async def _follow(self) -> None:
        subscriber = self._subscriber
        while True:
            state = subscriber.state()
            with suppress(Unavailable):  # the data plane logs its errors
                await subscriber.result(lambda view: view.values(self._source.roots))
            self.review((plane := subscriber.plane).trusted_roots)
            if plane.is_polling:
                await AwaitableResult(ExternalTask(plane.runtime, plane.runtime.sleep(POLL_SECONDS)))
            else:
                await subscriber.change_of(state)
