"""
Subscriptions to the health of services, which client agents use to keep their caches up to date.

All subscribers of a service share one watch of the state, whatever their tokens. Each gets the changes since its last
message, filtered by the present permissions of its token. A slow subscriber gets fewer messages, and nothing is
buffered for it. The query for another datacenter is forwarded with a token, so only its subscribers share it. The
server's own subscription there usually serves that query.

Source: docs/internals/wire/rpc.md, section 8.
"""

from __future__ import annotations

import typing
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain
from typing import Any, cast

from msgspec.structs import replace
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from txconsul.api.methods.catalog import reads as catalog
from txconsul.api.rpc import subscribe_events as events
from txconsul.api.rpc.service_versions import NOTHING, Version
from txconsul.basics.steps import Steps
from txconsul.door.authorizer import ALLOW_ALL, Authorizer, TokenUnresolved
from txconsul.door.forwarding.to_server import SUBSCRIPTION_SOURCE
from txconsul.door.long_reads import STEP_ROWS, in_steps
from txconsul.door.method_registry import METHODS, Read
from txconsul.door.rate_limits import SUBSCRIBE
from txconsul.door.read_responses import ReadResponse
from txconsul.door.server_context import ServerContext
from txconsul.errors import BadRequest, NoLeader, PermissionDenied, TokenUnchecked, TxconsulError, Unavailable
from txconsul.net.grpc.server import Aborted, Serve, ServerCall
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.query import Context, FromAddress, FromAgent, QueryOptions
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.time_slices import FairQueue

#: Seconds between two checks of all tokens, which may expire, and of the leader.
CHECK_SECONDS = 2.0
#: After a check of all tokens, the next one waits this long for each token, even if ACLs change.
PAUSE_SECONDS_PER_TOKEN = 0.0002
#: Seconds without a leader after which txconsul's agents must use another server. An election takes less.
LEADERLESS_SECONDS = 15.0
#: Seconds between two looks whether a server that has just started has caught up.
CATCH_UP_SECONDS = 0.2
#: Seconds between two queries that another datacenter refuses.
REFUSED_SECONDS = 30.0

_HEALTH = cast("Read[Any]", METHODS[catalog.health_service_nodes.name])
_Response = ReadResponse[Sequence[CheckServiceNode]]
_NO_INSTANCES: _Response = ReadResponse(1, ())
#: The request; if it is forwarded, also its token, and whether Consul's agents ask for proxies.
_ServiceKey = tuple[ServiceSpecificRequest, str | None, bool]


class Reset(Aborted):
    """The client must forget its instances: the state was restored from a snapshot, or its token is refused."""

    text = "subscription closed by server, client must reset state and resubscribe"


class WatchedDoor(typing.Protocol):
    """The methods of L{txconsul.door.rate_limits.RateLimiter} that are needed here."""

    def call(self, method: str, request: object, context: Context) -> _Response | Deferred[_Response]:
        """Call a method."""

    def check(self, method: str, context: Context) -> None:
        """Count a request against the rate limits."""

    def watch(self, calls: Iterable[tuple[str, object]], callback: Callable[[], object]) -> Callable[[], None] | None:
        """Call back when a response may have changed; without calls, when permissions may have."""


class HealthSubscriptions:
    """
    The subscriptions at one server.

    @ivar door: forwards the queries for other datacenters.
    @ivar services: those with subscribers.
    @ivar jobs: runs the work of all services.
    """

    def __init__(self, door: WatchedDoor, server: ServerContext) -> None:
        self.door = door
        self.server = server
        self.services: dict[_ServiceKey, _Service] = {}
        self._tokens: dict[str, _Token] = {}
        self.jobs = FairQueue(server.clock)
        self._alarm = Alarm(server.clock, lambda: self.jobs.run_steps(self._check()))
        self._stop_watching_acls: Callable[[], None] | None = None
        self._pause_until = 0.0
        self._leaderless_since: float | None = None

    def __len__(self) -> int:
        """The number of services with subscribers."""
        return len(self.services)

    @property
    def methods(self) -> dict[str, Serve]:
        return {events.PATH: self.subscribe}

    def subscribe(self, body: bytes, stream: ServerCall) -> _Subscriber:
        """
        Subscribe to a service.

        @raise BadRequest: the request is malformed, or its topic is not supported.
        @raise TxconsulError: it exceeds a rate limit, or this server has had no leader for long.
        """
        try:
            message = events.decode_request(body)
        except BadMessage as error:
            raise BadRequest(str(error)) from None
        if message.Topic not in (events.HEALTH_TOPIC, events.CONNECT_TOPIC):
            topic = events.TOPICS.values_by_number.get(message.Topic)
            raise BadRequest(f"topic {topic.name if topic else message.Topic} is not served")
        subject = message.NamedSubject if message.HasField("NamedSubject") else message
        if not subject.Key:
            raise BadRequest("the name of a service is missing")
        if message.HasField("Digest") and (self._is_leaderless() or self.server.status.lacks_state):
            raise NoLeader()  # an agent of txconsul tries the other servers, and then waits in a blocking query
        is_local = message.Datacenter in ("", self.server.status.datacenter)
        request = ServiceSpecificRequest(
            datacenter="" if is_local else message.Datacenter,
            service_name=subject.Key,
            peer_name=subject.PeerName,
            connect=message.Topic == events.CONNECT_TOPIC,
        )
        hides_refusal = not is_local and request.connect and not message.HasField("Digest")
        key = (request, None if is_local else message.Token, hides_refusal)
        service = self.services.get(key)
        if is_local or service is not None:  # otherwise it is counted by its query, which has its token
            self.door.check(
                SUBSCRIBE, FromAddress(token=message.Token, source=SUBSCRIPTION_SOURCE, address=stream.host)
            )
        if service is None:
            service = self.services[key] = _Service(self, key)
        subscriber = _Subscriber(service, self._token(message.Token), stream, message)
        subscriber.token.subscribers[subscriber] = None
        service.add(subscriber)
        return subscriber

    def remove(self, subscriber: _Subscriber) -> None:
        """The call of a subscriber has ended."""
        subscriber.service.remove(subscriber)
        del subscriber.token.subscribers[subscriber]
        if not subscriber.token.subscribers:
            del self._tokens[subscriber.token.secret]
        if not self._tokens:
            self._alarm.cancel()
            self._unwatch_acls()
            self._leaderless_since = None

    # ---- tokens, and the leader ----

    def _token(self, secret: str) -> _Token:
        if not self._tokens:
            self._watch_acls()
        token = self._tokens.get(secret)
        if token is None:
            token = self._tokens[secret] = _Token(secret)
        return token

    def _watch_acls(self) -> None:
        self._unwatch_acls()
        self._stop_watching_acls = self.door.watch((), lambda: self._alarm.set(self._pause_until))
        self._alarm.start(max(CHECK_SECONDS, self._pause_until - self.server.clock.seconds()))

    def _unwatch_acls(self) -> None:
        stop, self._stop_watching_acls = self._stop_watching_acls, None
        if stop is not None:
            stop()

    def _is_leaderless(self) -> bool:
        """Whether this server has had no leader for some time, so that its state may be old."""
        now = self.server.clock.seconds()
        if self.server.status.leader_known:
            self._leaderless_since = None
        elif self._leaderless_since is None:
            self._leaderless_since = now
        return self._leaderless_since is not None and now - self._leaderless_since >= LEADERLESS_SECONDS

    def _check(self) -> Steps[None]:
        """Update the subscribers whose permissions have changed."""
        if not self._tokens:
            return
        self._pause_until = self.server.clock.seconds() + len(self._tokens) * PAUSE_SECONDS_PER_TOKEN
        self._watch_acls()
        is_leaderless = self._is_leaderless()
        for token in [*self._tokens.values()]:
            if is_leaderless or token.has_changed(self.server):
                for subscribers in in_steps([*token.subscribers]):
                    for subscriber in subscribers:
                        if is_leaderless and subscriber.digest is not None:
                            self.server.log.warn(
                                "subscriptions", "Ending subscriptions until this server has a leader again"
                            )
                            subscriber.fail(NoLeader())
                        else:
                            subscriber.service.update(subscriber)
                    yield
            yield


class _Token:
    """
    A token with subscribers.

    @ivar reads_nodes: whether it may read all nodes, by its last L{resolve}.
    """

    __slots__ = ("_authorizer", "_is_outdated", "reads_nodes", "secret", "subscribers")

    def __init__(self, secret: str) -> None:
        self.secret = secret
        self.subscribers: dict[_Subscriber, None] = {}
        self.reads_nodes = False
        self._authorizer: Authorizer | None = None
        self._is_outdated = False

    def resolve(self, server: ServerContext) -> Authorizer:
        """
        Return the present permissions.

        @raise TxconsulError: see L{txconsul.door.authorizer.TokenResolver}; or the token cannot be checked.
        """
        authorizer, before = server.authorizer(self.secret), self._authorizer
        if authorizer.is_unchecked:
            raise TokenUnchecked()
        if before is None or before.decision is not authorizer.decision:
            self._authorizer = authorizer
            self._is_outdated = before is not None
            self.reads_nodes = authorizer.decision is None or authorizer.decision.may_every("read", "node")
        return authorizer

    def has_changed(self, server: ServerContext) -> bool:
        """Whether the permissions have changed since the last call, or cannot be resolved now."""
        if self._authorizer is None:  # its permissions were never resolved
            return False
        try:
            self.resolve(server)
        except TokenUnresolved as error:
            error.known.addErrback(lambda _: None)  # each subscriber waits for it again
            return True
        except TxconsulError:
            return True
        is_outdated, self._is_outdated = self._is_outdated, False
        return is_outdated


class _Service:
    """
    One service and its subscribers.

    @ivar is_local: it is of this datacenter, so its instances are filtered here.
    """

    def __init__(self, subscriptions: HealthSubscriptions, key: _ServiceKey) -> None:
        self.subscriptions = subscriptions
        self.is_local = key[1] is None
        self._server = subscriptions.server
        self._key = key
        self._subscribers: dict[_Subscriber, None] = {}
        #: The subscribers that may need messages, and a response that is not handled yet.
        self._due: list[_Subscriber] = []
        self._response: _Response | None = None
        self._is_working = False
        self._is_open = True
        #: Cancels the wait for a change; None if the instances must be read.
        self._stop_waiting: Callable[[], object] | None = None
        self._held_seconds = 0.0
        self._version = Version()
        #: By permissions: the number of a version, and its part that they may read.
        self._parts: dict[object, tuple[int, Version]] = {}

    def add(self, subscriber: _Subscriber) -> None:
        """Add a subscriber. It is first called in a later turn."""
        self._subscribers[subscriber] = None
        self.update(subscriber)

    def remove(self, subscriber: _Subscriber) -> None:
        """Remove a subscriber. The watch ends with the last one."""
        del self._subscribers[subscriber]
        if not self._subscribers:
            self._close()

    def update(self, subscriber: _Subscriber) -> None:
        """Send a subscriber what it lacks, soon."""
        if not subscriber.is_due and self._is_open:
            subscriber.is_due = True
            self._due.append(subscriber)
            self._start_work()

    # ---- the instances ----

    def _close(self) -> None:
        if self._is_open:
            del self.subscriptions.services[self._key]
        self._is_open, self._due = False, []
        stop, self._stop_waiting = self._stop_waiting, None
        if stop is not None:
            stop()

    def _read_state(self) -> Steps[None]:
        """Make a version from this server's state, and watch for the next change."""
        request, server, store = self._key[0], self._server, self._server.store
        if server.closing:
            raise Unavailable("the server stops")
        if not server.status.caught_up:
            if self._held_seconds >= server.hold_timeout:
                raise NoLeader()
            self._held_seconds += CATCH_UP_SECONDS
            self._stop_waiting = server.clock.callLater(CATCH_UP_SECONDS, self._on_change).cancel
            return
        self._held_seconds = 0.0
        watch = store.watches.wait(_HEALTH.watch_keys(store, request), self._on_change)
        self._stop_waiting = partial(store.watches.cancel, watch)
        read_steps: Any = catalog.health_service_nodes(_HEALTH.source(store, request), request, ALLOW_ALL)
        index, instances = yield from read_steps
        yield from self._change_version(index or 1, instances, False)

    def _query_datacenter(self, token: str) -> Steps[None]:
        """Make a version from the last response of the other datacenter, and send the next blocking query."""
        response, self._response = self._response, None
        options = QueryOptions(allow_stale=True, min_query_index=response.index if response else 0)
        request, context = replace(self._key[0], options=options), FromAgent(token=token, source=SUBSCRIPTION_SOURCE)
        query: Deferred[Any] = maybeDeferred(self.subscriptions.door.call, _HEALTH.name, request, context)
        self._stop_waiting = query.cancel
        if self._key[2]:
            query.addErrback(self._hide_refusal, REFUSED_SECONDS if response is _NO_INSTANCES else 0)
        query.addCallbacks(self._on_change, self._on_failure)
        if response is not None:
            yield from self._change_version(response.index, response.value, response.hidden)

    def _hide_refusal(self, reason: Failure, seconds: float) -> Failure | Deferred[_Response]:
        """Turn a missing permission into no instances, as L{_readable_version} does. An unknown token stays refused."""
        if PermissionDenied.text not in str(reason.value):
            return reason
        return deferLater(self._server.clock, seconds, lambda: _NO_INSTANCES)

    def _on_change(self, response: _Response | None = None) -> None:
        self._stop_waiting, self._response = None, response
        self._start_work()

    def _on_failure(self, reason: Failure) -> None:
        if self._is_open:
            self._stop_waiting = None
            self._fail(reason.value or Unavailable())

    def _fail(self, error: BaseException) -> None:
        """End all subscriptions. The clients will subscribe again, here or at another server."""
        self._close()
        if not isinstance(error, TxconsulError) and self._subscribers:
            next(iter(self._subscribers)).stream.fail(error)  # this logs it
            error = TxconsulError()
        self.subscriptions.jobs.run_steps(self._end_calls(error))

    def _end_calls(self, error: BaseException) -> Steps[None]:
        for subscriber in [*self._subscribers]:
            subscriber.fail(error)
            yield

    # ---- the subscribers ----

    def _start_work(self) -> None:
        if not self._is_working:
            self._is_working = True
            self.subscriptions.jobs.run_steps(self._work())

    def _work(self) -> Steps[None]:
        """Handle changes and subscribers until none is left. Only this changes the version."""
        try:
            is_wanted = self._version.index or (yield from self._has_valid_token())
            while is_wanted and self._is_open and (self._stop_waiting is None or (self._due and self._version.index)):
                if self._stop_waiting is None:
                    token = self._key[1]
                    yield from self._read_state() if token is None else self._query_datacenter(token)
                if not self._version.index:
                    continue
                due_subscribers, self._due = self._due, []
                for subscriber in due_subscribers:
                    subscriber.is_due = False
                    if subscriber.is_idle and subscriber in self._subscribers and self._is_open:
                        yield from self._send_messages(subscriber)
                        yield
        except Exception as error:
            self._fail(error)
        self._is_working = False

    def _change_version(self, index: int, instances: Sequence[CheckServiceNode], is_filtered: bool) -> Steps[None]:
        """Make a version of the instances, and update each subscriber."""
        previous = self._version
        if index < previous.index:
            raise Reset()
        try:
            version = yield from previous.with_instances(index, instances, is_filtered)
        except ValueError as error:
            raise TxconsulError(f"an instance cannot be encoded: {error}") from None
        if version is previous:
            return
        self._version = version
        self._parts = {permissions: part for permissions, part in self._parts.items() if part[0] == previous.number}
        for number, subscriber in enumerate([*self._subscribers], 1):
            self.update(subscriber)
            if number % STEP_ROWS == 0:
                yield

    def _has_valid_token(self) -> Steps[bool]:
        """Whether the service is worth reading. Subscribers with unknown tokens cause no work."""
        while self._due and self._is_open:
            subscriber = self._due.pop()
            subscriber.is_due = False
            if not self._server.status.caught_up or self._authorize(subscriber) is not None:
                self.update(subscriber)
                return True
            yield
        return False

    def _authorize(self, subscriber: _Subscriber) -> Authorizer | None:
        """Return the present permissions; None if the call was ended, or is updated when they are known."""
        try:
            return subscriber.token.resolve(self._server) if self.is_local else ALLOW_ALL
        except TokenUnresolved as error:
            error.known.addCallbacks(lambda _: self.update(subscriber), lambda failure: subscriber.fail(failure.value))
        except TxconsulError as error:
            subscriber.fail(error)
        return None

    def _send_messages(self, subscriber: _Subscriber) -> Steps[None]:
        authorizer = self._authorize(subscriber)
        if authorizer is None:
            return
        try:
            version = yield from self._readable_version(subscriber, authorizer)
            is_filtered = version.is_filtered and (authorizer.for_agent().reports_filtered or not self.is_local)
            yield from subscriber.send(version, is_filtered)
        except PermissionDenied as error:
            subscriber.fail(error)
        except ValueError as error:
            subscriber.fail(TxconsulError(f"an instance cannot be encoded: {error}"))

    def _readable_version(self, subscriber: _Subscriber, authorizer: Authorizer) -> Steps[Version]:
        """
        Return the instances that a token may read. Most tokens may read all, and share the version itself.

        @raise PermissionDenied: as for a query of the service. Consul's agents get no instances instead: after a
            refusal, their Envoys would wait for the endpoints before they serve anything.
        """
        request, version = self._key[0], self._version
        if request.peer_name:
            authorizer = authorizer.for_imported()
        if authorizer.reads_all:
            return version
        if request.connect and not authorizer.may("read", "service", request.service_name):
            if subscriber.digest is None:
                return Version(version.index)
            raise PermissionDenied()
        reads_nodes = subscriber.token.reads_nodes and not request.peer_name
        if reads_nodes and all(authorizer.may("read", "service", name) for name in version.names):
            return version
        part = self._parts.get(authorizer.decision)
        if part is None or part[0] != version.number:
            if len(self._parts) > 2 * len(self._subscribers):  # most are of tokens that have left
                self._parts.clear()
            part = (version.number, (yield from version.readable_part(authorizer, part)))
            self._parts[authorizer.decision] = part
        return part[1]


class _Subscriber:
    """
    One subscriber of a service; see L{txconsul.net.grpc.server.ResponseSource}.

    @ivar digest: from the request; None if the client is not a txconsul agent.
    @ivar is_due: it waits for its service's work.
    """

    def __init__(self, service: _Service, token: _Token, stream: ServerCall, request: Any) -> None:
        self.service = service
        self.token = token
        self.stream = stream
        self.digest: int | None = request.Digest if request.HasField("Digest") else None
        self.is_due = False
        self._index: int = request.Index
        self._is_packed: bool = request.Packed
        self._is_compressed: bool = request.Compressed
        self._sent = NOTHING
        self._messages: Iterator[bytes] | None = None
        self._is_behind = False

    @property
    def is_idle(self) -> bool:
        """Whether the connection has taken all messages. If not, the subscriber is updated after the last one."""
        return self._messages is None

    def send(self, version: Version, is_filtered: bool) -> Steps[None]:
        """Send the events that turn the instances which the subscriber has into those of C{version}."""
        client_version, summary = self._sent, None
        if client_version is version:
            return
        if self.digest is not None:
            summary = events.InstancesSummary(version.digest, is_filtered, self.service.is_local)
        if client_version is NOTHING and (self.digest == version.digest if summary else self._index == version.index):
            client_version = version  # the client has these instances already
        reset_events = [events.NEW_SNAPSHOT] if client_version is NOTHING and self._index else []
        messages = yield from version.messages(client_version, summary, self._is_packed, self._is_compressed)
        self._messages = chain(reset_events, messages)
        self._sent = version
        self.stream.wake()
        self._is_behind = self._messages is not None

    def fail(self, error: BaseException) -> None:
        """
        End the call. Consul's agents go on serving their instances after any error but a reset. So they get that first
        if the token is refused, and the refusal when they subscribe again.
        """
        must_forget = self.digest is None and self._sent is not NOTHING and isinstance(error, PermissionDenied)
        self.stream.fail(Reset() if must_forget else error)

    def next(self) -> bytes | None:
        if self._messages is None:
            return None
        message = next(self._messages, None)
        if message is None:
            self._messages = None
            if self._is_behind:
                self._is_behind = False
                self.service.update(self)
        return message

    def stop(self) -> None:
        self.service.subscriptions.remove(self)
