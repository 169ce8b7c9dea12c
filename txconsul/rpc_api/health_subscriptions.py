"""
Subscriptions to the health of services, which Consul's client agents use to keep their caches up to date.

All subscribers of a service share one blocking query, which may also be forwarded to another datacenter. Each
subscriber gets the changes since its last message. A slow subscriber gets fewer messages, and nothing is buffered for
it.

Source: docs/internals/wire/rpc.md, section 8.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

import msgspec
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.codec.gomsgpack import BadMessage
from txconsul.door.method_registry import ReadResponse
from txconsul.endpoints.catalog import reads as catalog
from txconsul.errors import BadRequest, Unavailable
from txconsul.grpc.server import Aborted, Serve, Stream
from txconsul.interfaces import ICaller
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.query import Context, QueryOptions
from txconsul.rpc_api import subscribe_events as events

#: The supported topics by number, and whether each is about service mesh instances.
_HEALTH = {
    events.TOPICS.values_by_name["ServiceHealth"].number: False,
    events.TOPICS.values_by_name["ServiceHealthConnect"].number: True,
}

Rows = Mapping[tuple[str, str], CheckServiceNode]
SubscriptionKey = tuple[ServiceSpecificRequest, str]


class Reset(Aborted):
    """The state was restored from a snapshot."""

    text = "subscription closed by server, client must reset state and resubscribe"


class HealthSubscriptions:
    """
    The subscriptions at one server.

    @param door: handles the queries.
    """

    def __init__(self, door: ICaller) -> None:
        self._door = door
        self._watched: dict[SubscriptionKey, _WatchedService] = {}

    def __len__(self) -> int:
        """The number of services with subscribers."""
        return len(self._watched)

    @property
    def methods(self) -> dict[str, Serve]:
        return {"/subscribe.StateChangeSubscription/Subscribe": self.subscribe}

    def subscribe(self, body: bytes, stream: Stream) -> _Subscriber:
        """
        Subscribe to a service.

        @raise BadRequest: the request is malformed, or its topic is not supported.
        """
        try:
            message = events.decode_request(body)
        except BadMessage as error:
            raise BadRequest(str(error)) from None
        if message.Topic not in _HEALTH:
            topic = events.TOPICS.values_by_number.get(message.Topic)
            raise BadRequest(f"topic {topic.name if topic else message.Topic} is not served")
        subject = message.NamedSubject if message.HasField("NamedSubject") else message
        if not subject.Key:
            raise BadRequest("the name of a service is missing")
        request = ServiceSpecificRequest(
            datacenter=message.Datacenter,
            service_name=subject.Key,
            peer_name=subject.PeerName,
            connect=_HEALTH[message.Topic],
        )
        key = (request, message.Token)
        watched = self._watched.get(key)
        if watched is not None:
            return _Subscriber(watched, stream, message.Index)
        watched = self._watched[key] = _WatchedService(self._door, key, self._watched)
        subscriber = _Subscriber(watched, stream, message.Index)
        watched.watch()
        return subscriber


class _WatchedService:
    """
    One service and its subscribers.

    @ivar rows: its instances, which are replaced and never changed; None before the first response.
    @ivar index: the index of these instances.
    """

    def __init__(
        self, door: ICaller, key: SubscriptionKey, all_watched: dict[SubscriptionKey, _WatchedService]
    ) -> None:
        self.rows: Rows | None = None
        self.index = 0
        self.subscribers: set[_Subscriber] = set()
        self._door = door
        self._subscription = key
        self._all_watched = all_watched
        self._waiting: Deferred[ReadResponse] | None = None
        #: The last computed difference, with the earlier rows: most subscribers need the same.
        self._difference: tuple[Rows | None, list[bytes]] = (None, [])

    def leave(self, subscriber: _Subscriber) -> None:
        """Remove a subscriber."""
        self.subscribers.discard(subscriber)
        if not self.subscribers and self._all_watched.get(self._subscription) is self:
            del self._all_watched[self._subscription]
            if self._waiting is not None:
                self._waiting.cancel()

    def events_since(self, rows: Rows) -> list[bytes]:
        """Return the events from these instances to the current ones."""
        if self._difference[0] is not rows:
            current = self.rows or {}
            updated = [row for key, row in current.items() if rows.get(key) != row]
            removed = [row for key, row in rows.items() if key not in current]
            self._difference = (rows, events.change_events(self.index, updated, removed))
        return self._difference[1]

    def watch(self) -> None:
        """Query the service, and repeat this for each change."""
        request, token = self._subscription
        while self._waiting is None:
            options = QueryOptions(allow_stale=True, min_query_index=self.index)
            query = msgspec.structs.replace(request, options=options)
            try:
                response = self._door.call(
                    catalog.health_service_nodes.name, query, Context(token=token, source="subscription")
                )
            except Exception as error:
                self._fail(error)
                return
            if isinstance(response, Deferred):
                self._waiting = response
                response.addCallbacks(self._on_response, self._on_failure)
            elif response.index == self.index:  # the query returned without waiting
                self._fail(Unavailable("the server stops"))
                return
            elif not self._update(response):
                return

    def _on_response(self, response: ReadResponse[Iterable[CheckServiceNode]]) -> None:
        self._waiting = None
        if self._update(response):
            self.watch()

    def _update(self, response: ReadResponse[Iterable[CheckServiceNode]]) -> bool:
        """Handle a response. Return false if this service has no more subscribers."""
        if response.index < self.index:
            self._fail(Reset())
            return False
        rows = {_instance_key(row): row for row in response.value}
        self.index = response.index
        if rows != self.rows:
            self.rows = rows
            self._difference = (None, [])
            for subscriber in list(self.subscribers):
                subscriber.stream.wake()
        return self._all_watched.get(self._subscription) is self

    def _on_failure(self, reason: Failure) -> None:
        self._waiting = None
        self._fail(reason.value or Unavailable())

    def _fail(self, error: BaseException) -> None:
        """End all subscriptions. The clients will subscribe again, here or at another server."""
        if self._all_watched.get(self._subscription) is self:
            del self._all_watched[self._subscription]
        for subscriber in list(self.subscribers):
            subscriber.stream.fail(error)


class _Subscriber:
    """
    One subscriber of a service; see L{txconsul.grpc.server.ResponseSource}.

    @param index: the index of the client's data; 0 if it has none.
    """

    def __init__(self, watched: _WatchedService, stream: Stream, index: int) -> None:
        self.stream = stream
        self._watched = watched
        self._index = index
        self._sent: Rows | None = None
        self._messages: Iterator[bytes] = iter(())
        watched.subscribers.add(self)

    def next(self) -> bytes | None:
        message = next(self._messages, None)
        rows = self._watched.rows
        if message is None and rows is not None and self._sent is not rows:
            self._messages = self._next_events(rows)
            self._sent = rows
            message = next(self._messages, None)
        return message

    def stop(self) -> None:
        self._watched.leave(self)

    def _next_events(self, rows: Rows) -> Iterator[bytes]:
        if self._sent is not None:
            return iter(self._watched.events_since(self._sent))
        if self._index == self._watched.index:
            return iter(())
        return _snapshot(rows, self._watched.index, reset=self._index > 0)


def _snapshot(rows: Rows, index: int, reset: bool) -> Iterator[bytes]:
    if reset:
        yield events.new_snapshot()
    for row in rows.values():
        yield events.register_event(index, row)
    yield events.end_of_snapshot(index)


def _instance_key(row: CheckServiceNode) -> tuple[str, str]:
    assert row.node is not None
    assert row.service is not None
    return row.node.node, row.service.id
