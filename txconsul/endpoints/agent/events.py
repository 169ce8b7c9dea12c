"""
Event and Internal.EventFire: user events.

An agent creates an event and sends it to a server of the wanted datacenter, which sends it to all agents there by
gossip. Without a server, an agent with ACLs disabled sends it itself, in its own datacenter. Each agent keeps the last
events that were meant for it, and lists those.

Source: Consul's documentation of the event HTTP API.
"""

from __future__ import annotations

from uuid import UUID

import msgspec
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.codec.gomsgpack import encode_apart
from txconsul.door.agent_context import EventBuffer, needed
from txconsul.door.authorizer import Authorizer
from txconsul.door.blocking_query import AgentQuery, bounded_seconds
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import ReadResponse, Rule, server
from txconsul.errors import (
    InvalidRequest,
    NoKnownServers,
    NoLeader,
    PermissionDenied,
    RequestRefused,
    Unavailable,
    Unreachable,
)
from txconsul.language.regexp.matching import Allowance, Pattern
from txconsul.language.regexp.syntax import BadRegexp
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
_OF_USERS = "consul:event:"
#: Any server of the datacenter may send it by gossip.
_ANY_SERVER = QueryOptions(allow_stale=True)


def _events(server: DoorContext) -> EventBuffer:
    return needed(server.agent.events, "This server holds no events")


# ---- firing ----


def _check(event: UserEvent) -> None:
    """@raise InvalidRequest: the event is not valid."""
    if not event.name:
        raise InvalidRequest("User event missing name")
    if event.tag_filter and not event.service_filter:
        raise InvalidRequest("Cannot provide tag filter without service filter")
    for what, pattern in (
        ("node", event.node_filter),
        ("service", event.service_filter),
        ("tag", event.tag_filter),
    ):
        try:
            Pattern(pattern, Allowance())
        except BadRegexp as error:
            raise InvalidRequest(f"Invalid {what} filter: {error}") from None


@server("Event.Fire", FireRequest, Rule.AGENT)
def fire(server: DoorContext, request: FireRequest, authorizer: Authorizer) -> UserEvent | Deferred[UserEvent]:
    """Create an event and send it; the event, or a Deferred of it."""
    _check(request.event)
    event = msgspec.structs.replace(request.event, id=_events(server).new_id(), version=EVENT_VERSION)
    payload = EventPayload(**{name: getattr(event, name) for name in EventPayload.__struct_fields__})
    wanted = EventFireRequest(
        datacenter=request.to, name=event.name, payload=encode_apart(payload), options=_ANY_SERVER
    )

    def refused(reason: Failure) -> UserEvent:
        if reason.check(*_NOT_ASKED) and _may_spread(server, request.to):
            _spread(server, wanted)
            return event
        if not isinstance(reason.value, PermissionDenied):
            reason.raiseException()
        raise _plain(reason.value)

    try:
        response = server.ask(event_fire.name, wanted, Context(token=request.token, source="event"))
    except (RequestRefused, Unavailable):
        return refused(Failure())
    return response.addCallbacks(lambda _: event, refused) if isinstance(response, Deferred) else event


#: Errors after which no server has the event.
_NOT_ASKED = (NoKnownServers, NoLeader, Unreachable)


def _may_spread(server: DoorContext, datacenter: str) -> bool:
    """Whether this agent may send an event itself. With ACLs, only servers can check the token."""
    return (
        server.token_resolver is None
        and server.agent.pools is not None
        and datacenter in ("", server.status.datacenter)
    )


def _plain(error: PermissionDenied) -> PermissionDenied:
    """Consul does not say here which permission is missing."""
    return PermissionDenied() if PermissionDenied.text in str(error) else error


@server("Internal.EventFire", EventFireRequest, Rule.READ, changes=True, reply=EventFireResponse)
def event_fire(
    server: DoorContext, request: EventFireRequest, authorizer: Authorizer
) -> ReadResponse[EventFireResponse]:
    """Send an event to all agents of the datacenter."""
    authorizer.require("write", "event", request.name)
    _spread(server, request)
    return server.answer(0, EventFireResponse())


def _spread(server: DoorContext, request: EventFireRequest) -> None:
    """@raise InvalidRequest: the event is too long for gossip."""
    pools = needed(server.agent.pools, "This server belongs to no gossip pool")
    try:
        pools.lan.fire(_OF_USERS + request.name, request.payload or b"", coalesce=False)
    except RequestRefused as error:
        raise InvalidRequest(f"error broadcasting event: {error}") from None


# ---- listing ----


def event_index(id: str) -> int:
    """
    The index of a list of events that ends with one: both halves of its UUID together. It does not grow.

    >>> event_index("00000000-0000-0003-0000-000000000005")
    6
    """
    whole = UUID(id).int
    return (whole >> 64) ^ (whole & (1 << 64) - 1)


def _readable_events(
    server: DoorContext, request: EventListRequest, authorizer: Authorizer
) -> ReadResponse[list[UserEvent]]:
    """The events that the token may read; without any, the index is 1."""
    authorizer = authorizer.for_answer()
    events = authorizer.permitted(
        _events(server).recent(request.name), lambda authorizer, event: authorizer.may("read", "event", event.name)
    )
    return ReadResponse(event_index(events[-1].id) if events else 1, events, hidden=authorizer.hidden)


@server("Event.List", EventListRequest, Rule.AGENT)
def list_(
    server: DoorContext, request: EventListRequest, authorizer: Authorizer
) -> ReadResponse[list[UserEvent]] | Deferred[ReadResponse[list[UserEvent]]]:
    """
    The events that the agent keeps, the oldest first.

    @return: a L{ReadResponse} of a list; or a Deferred of one, if its index would be that of the request.
    """
    answer, seen = _readable_events(server, request, authorizer), request.options.min_query_index
    if not seen or answer.index != seen or server.closing:
        return answer
    return AgentQuery(
        server,
        bounded_seconds(request.options.max_query_time, LIST_SECONDS_MAX, LIST_SECONDS_MAX),
        _events(server).watch,
        lambda: _readable_events(server, request, authorizer),
        lambda answer: answer.index != seen,
    ).done
