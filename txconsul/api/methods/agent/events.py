"""
Event and Internal.EventFire: user events.

An agent creates an event and sends it to a server of the target datacenter, which sends it to all agents there by
gossip. Without a server, an agent with ACLs disabled sends it itself, in its own datacenter. Each agent keeps the last
events that were meant for it, and lists those.

Source: Consul's documentation of the event HTTP API.
"""

from __future__ import annotations

from uuid import UUID

import msgspec
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.door.agent_context import EventBuffer, require_part
from txconsul.door.authorizer import Authorizer
from txconsul.door.blocking_query import AgentQuery, bounded_seconds
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import Rule, server
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import (
    InvalidRequest,
    NoKnownServers,
    NoLeader,
    PermissionDenied,
    RequestRefused,
    ServerUnreachable,
    Unavailable,
)
from txconsul.language.regexp.matching import Allowance, Pattern
from txconsul.language.regexp.syntax import BadRegexp
from txconsul.records.codec.gomsgpack import BadMessage, decode, encode_new_spec
from txconsul.records.event import (
    EVENT_VERSION,
    EventFireRequest,
    EventFireResponse,
    EventListRequest,
    EventPayload,
    FireRequest,
    UserEvent,
)
from txconsul.records.query import Context, QueryOptions

#: Seconds that a blocking query for events waits at most, and by default.
LIST_SECONDS_MAX = 600.0
#: The prefix of user events in gossip.
_USER_EVENT_PREFIX = "consul:event:"
#: A follower may broadcast the event, too.
_ANY_SERVER = QueryOptions(allow_stale=True)


def _event_buffer(server: DoorContext) -> EventBuffer:
    return require_part(server.agent.events, "This server holds no events")


# ---- firing ----


def _validate_event(event: UserEvent) -> None:
    """@raise InvalidRequest: the event is not valid."""
    if not event.name:
        raise InvalidRequest("User event missing name")
    if event.tag_filter and not event.service_filter:
        raise InvalidRequest("Cannot provide tag filter without service filter")
    for kind, pattern in (("node", event.node_filter), ("service", event.service_filter), ("tag", event.tag_filter)):
        try:
            Pattern(pattern, Allowance())
        except BadRegexp as error:
            raise InvalidRequest(f"Invalid {kind} filter: {error}") from None


@server("Event.Fire", FireRequest, Rule.AGENT)
def fire(server: DoorContext, request: FireRequest, authorizer: Authorizer) -> UserEvent | Deferred[UserEvent]:
    """Create a user event, have a server broadcast it, and return it."""
    _validate_event(request.event)
    event = msgspec.structs.replace(request.event, id=_event_buffer(server).new_id(), version=EVENT_VERSION)
    payload = EventPayload(**{name: getattr(event, name) for name in EventPayload.__struct_fields__})
    fire_request = EventFireRequest(
        datacenter=request.to, name=event.name, payload=encode_new_spec(payload), options=_ANY_SERVER
    )

    def on_failure(reason: Failure) -> UserEvent:
        if reason.check(*_NOT_SENT) and _may_broadcast(server, request.to):
            _broadcast(server, fire_request)
            return event
        if not isinstance(reason.value, PermissionDenied):
            reason.raiseException()
        raise _without_details(reason.value)

    try:
        response = server.ask(event_fire.name, fire_request, Context(token=request.token, source="event"))
    except RequestRefused, Unavailable:
        return on_failure(Failure())
    return response.addCallbacks(lambda _: event, on_failure) if isinstance(response, Deferred) else event


#: Errors after which no server has the event.
_NOT_SENT = (NoKnownServers, NoLeader, ServerUnreachable)


def _may_broadcast(server: DoorContext, datacenter: str) -> bool:
    """Whether this agent may send an event itself. With ACLs, only servers can check the token."""
    return (
        server.token_resolver is None
        and server.agent.pools is not None
        and datacenter in ("", server.status.datacenter)
    )


def _without_details(error: PermissionDenied) -> PermissionDenied:
    """The error without the name of the missing permission, as Consul returns it for events."""
    return PermissionDenied() if PermissionDenied.text in str(error) else error


@server("Internal.EventFire", EventFireRequest, Rule.READ, changes=True, reply=EventFireResponse, for_outages=True)
def event_fire(
    server: DoorContext, request: EventFireRequest, authorizer: Authorizer
) -> ReadResponse[EventFireResponse]:
    """Send an event to all agents of the datacenter."""
    authorizer.require("write", "event", request.name)
    if request.payload:  # agents use the name in the payload
        try:
            authorizer.require("write", "event", decode(EventPayload, request.payload).name)
        except BadMessage as error:
            raise InvalidRequest(f"Invalid event: {error}") from None
    _broadcast(server, request)
    return server.read_response(0, EventFireResponse())


def _broadcast(server: DoorContext, request: EventFireRequest) -> None:
    """@raise InvalidRequest: the event is too long for gossip."""
    pools = require_part(server.agent.pools, "This server belongs to no gossip pool")
    try:
        pools.lan.fire(_USER_EVENT_PREFIX + request.name, request.payload or b"", coalesce=False)
    except RequestRefused as error:
        raise InvalidRequest(f"error broadcasting event: {error}") from None


# ---- listing ----


def event_index(id: str) -> int:
    """
    The index of a list of events: the XOR of both halves of the last event's UUID. It does not grow.

    >>> event_index("00000000-0000-0003-0000-000000000005")
    6
    """
    number = UUID(id).int
    return (number >> 64) ^ (number & (1 << 64) - 1)


def _readable_events(
    server: DoorContext, request: EventListRequest, authorizer: Authorizer
) -> ReadResponse[list[UserEvent]]:
    """The events that the token may read; without any, the index is 1."""
    authorizer = authorizer.for_response()
    events = authorizer.filter_readable(
        _event_buffer(server).recent(request.name),
        lambda authorizer, event: authorizer.may("read", "event", event.name),
    )
    return ReadResponse(event_index(events[-1].id) if events else 1, events, hidden=authorizer.hidden)


@server("Event.List", EventListRequest, Rule.AGENT)
def list_(
    server: DoorContext, request: EventListRequest, authorizer: Authorizer
) -> ReadResponse[list[UserEvent]] | Deferred[ReadResponse[list[UserEvent]]]:
    """The agent's recent user events, the oldest first. It blocks while the index is that of the request."""
    response, last_index = _readable_events(server, request, authorizer), request.options.min_query_index
    if not last_index or response.index != last_index or server.closing:
        return response
    return AgentQuery(
        server,
        bounded_seconds(request.options.max_query_time, LIST_SECONDS_MAX, LIST_SECONDS_MAX),
        _event_buffer(server).watch,
        lambda: _readable_events(server, request, server.current(authorizer)),
        lambda response: response.index != last_index,
        authorizer.secret,
    ).done
