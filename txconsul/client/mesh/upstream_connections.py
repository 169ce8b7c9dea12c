"""Closes the connections to upstreams when the old roots that have verified them are dropped."""

from __future__ import annotations

from contextlib import suppress
from typing import Any
from weakref import WeakKeyDictionary

from twisted.internet.defer import CancelledError, Deferred

from txconsul.client.connection import Connection
from txconsul.client.mesh.credentials import MeshIdentity, closing_mark_of
from txconsul.client.mesh.subscriber import Subscriber
from txconsul.client.runtime.async_results import AwaitableResult
from txconsul.client.runtime.call import ExternalTask
from txconsul.errors import Unavailable

#: Seconds between two reads of the roots at an agent without streams. A watch would take one of its few connections.
POLL_SECONDS = 60.0


class UpstreamConnections:
    """The connections to upstreams, including those that are no longer called. Each has C{abortConnection}."""

    def __init__(self) -> None:
        self._closing_marks: WeakKeyDictionary[Any, int] = WeakKeyDictionary()
        self._present_mark = 0

    def add(self, connection: Any, closing_mark: int) -> None:
        """Note a connection, with the closing mark of the roots that have verified it. Close it if they are dropped."""
        self._closing_marks[connection] = closing_mark
        if closing_mark < self._present_mark:
            connection.abortConnection()

    def close_before(self, closing_mark: int) -> None:
        """Close the connections that have a lower closing mark."""
        if closing_mark == self._present_mark:
            return
        self._present_mark = closing_mark
        for connection in [connection for connection, mark in self._closing_marks.items() if mark < closing_mark]:
            connection.abortConnection()


class CallerConnections(UpstreamConnections):
    """Follows the roots while it has a connection, since the subscriptions of a caller end when they are not used."""

    def __init__(self, connection: Connection, source: MeshIdentity) -> None:
        super().__init__()
        self._subscriber = Subscriber(connection, is_caller=False)
        self._source = source
        self._following: Deferred[None] | None = None

    def add(self, connection: Any, closing_mark: int) -> None:
        """See L{UpstreamConnections.add}. Call L{release} when the connection is lost."""
        if self._following is None:
            self._subscriber.hold((self._source.roots, self._source.leaf))  # the agent judges the token by the leaf
            self._following = Deferred.fromCoroutine(self._follow())
            self._following.addErrback(lambda reason: reason.trap(CancelledError) and None)
        super().add(connection, closing_mark)

    def release(self, connection: object) -> None:
        """Forget a connection that was lost."""
        self._closing_marks.pop(connection, None)
        if self._following is not None and not self._closing_marks:
            following, self._following = self._following, None
            following.cancel()
            self._subscriber.hold(())

    async def _follow(self) -> None:
        subscriber = self._subscriber
        while True:
            state = subscriber.state()
            with suppress(Unavailable):  # the data plane logs its errors
                (roots,) = await subscriber.result(lambda view: view.values(self._source.roots))
                self.close_before(closing_mark_of(roots))
            if (plane := subscriber.plane).is_polling:
                await AwaitableResult(ExternalTask(plane.runtime, plane.runtime.sleep(POLL_SECONDS)))
            else:
                await subscriber.change_of(state)
