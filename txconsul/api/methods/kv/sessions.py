"""
Session: create, renew and destroy sessions.

Source: Consul's documentation of the session HTTP API.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from txconsul.api.methods.acl import filters as acl_filters
from txconsul.api.methods.acl.write_permissions import WritePermissions
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import NoCommit, Rows, Rule, read, server, write
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import InvalidRequest, NotYetWritten
from txconsul.language.duration import HOUR, SECOND, BadDuration, format_duration, parse_duration
from txconsul.records.catalog.requests import NodeSpecificRequest
from txconsul.records.command import Command
from txconsul.records.kv.sessions import Session, SessionRequest, SessionSpecificRequest
from txconsul.state.db.watches import node_sessions as node_sessions_key
from txconsul.state.db.watches import session as session_key
from txconsul.state.db.watches import table

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.door.server_context import ServerContext
    from txconsul.state.store import Store

#: The longest TTL, in ns: a day, as in Consul.
TTL_MAX = 24 * HOUR
#: The default of C{session_ttl_min}, in ns.
SESSION_TTL_MIN = 10 * SECOND

_BEHAVIORS = ("release", "delete")


@read(
    "Session.Get",
    SessionSpecificRequest,
    lambda request: (session_key(request.session_id or request.session),),
    absent=lambda sessions: not sessions,
    reply=Rows("Sessions", Session),
)
def get(store: Store, request: SessionSpecificRequest, authorizer: Authorizer) -> tuple[int, list[Session]]:
    """One session, in a list; an empty list where there is none."""
    index, session = store.sessions.get(request.session_id or request.session)
    return index, [] if session is None else authorizer.filter_readable([session], acl_filters.session)


@read("Session.List", SessionSpecificRequest, lambda request: (table("sessions"),), reply=Rows("Sessions", Session))
def list_(store: Store, request: SessionSpecificRequest, authorizer: Authorizer) -> long_reads.Rows[list[Session]]:
    """All sessions."""
    index, sessions = store.sessions.list()
    return index, (yield from long_reads.filter_readable(authorizer, sessions, acl_filters.session))


@read(
    "Session.NodeSessions",
    NodeSpecificRequest,
    lambda request: (node_sessions_key(request.node),),
    reply=Rows("Sessions", Session),
)
def node_sessions(store: Store, request: NodeSpecificRequest, authorizer: Authorizer) -> long_reads.Rows[list[Session]]:
    """The sessions of one node."""
    index, sessions = store.sessions.of_node(request.node)
    return index, (yield from long_reads.filter_readable(authorizer, sessions, acl_filters.session))


def _set_timer(request: SessionRequest, result: object, leader: LeaderContext) -> str:
    """Start or stop the TTL timer after a session is created or destroyed, and return the session's ID."""
    if request.op == "create":
        leader.timers.renew(msgspec.structs.replace(request.session, id=result))
        return str(result)
    leader.timers.forget(request.session.id)
    return request.session.id


def _expect_session(request: SessionRequest, leader: LeaderContext) -> None:
    """Let a session expire also if it is created after its client has got an error."""
    if request.op == "create":
        leader.timers.expect(request.session)


@write(
    "Session.Apply",
    SessionRequest,
    Command.SESSION,
    after=_set_timer,
    undecided=_expect_session,
    refusal="apply failed",
    timer="session.apply",
)
def apply(
    store: Store, request: SessionRequest, authorizer: Authorizer, leader: LeaderContext
) -> SessionRequest | NoCommit:
    """Create a session and return its ID, or destroy one."""
    session = request.session
    if request.op == "destroy":
        if not session.id:
            raise InvalidRequest("Must provide ID")
        _, existing = store.sessions.get(session.id)
        if existing is None:
            return NoCommit("")
        authorizer.require("write", "session", existing.node)
    elif request.op == "create":
        if not session.node:
            raise InvalidRequest("Must provide Node")
        WritePermissions(store, leader.pending, authorizer).require_new_session(session.node)
    else:
        raise InvalidRequest(f'Invalid session operation "{request.op}"')
    behavior = session.behavior or "release"
    if behavior not in _BEHAVIORS:
        raise InvalidRequest(f"Invalid Behavior setting '{behavior}'")
    _validate_ttl(session.ttl, leader.session_ttl_min)
    if request.op == "create":
        new_id = leader.fresh_id(lambda id: store.sessions.get(id)[1] is not None)
        session = msgspec.structs.replace(session, behavior=behavior, id=new_id)
    return SessionRequest(datacenter=request.datacenter, op=request.op, session=session)


class BelowRaisedMinimum(InvalidRequest):
    """A TTL is refused only because C{session_ttl_min} is above its default."""

    is_fault = True


def _validate_ttl(duration: str, shortest: int) -> None:
    if not duration:
        return
    try:
        ttl = parse_duration(duration)
    except BadDuration as error:
        raise InvalidRequest(f"Session TTL '{duration}' invalid: {error}") from None
    if ttl != 0 and not shortest <= ttl <= TTL_MAX:
        raise (BelowRaisedMinimum if SESSION_TTL_MIN <= ttl <= TTL_MAX else InvalidRequest)(
            f"Invalid Session TTL '{ttl}', must be between [{format_duration(shortest)}={format_duration(TTL_MAX)}]"
        )


@server(
    "Session.Renew",
    SessionSpecificRequest,
    Rule.WRITE,
    needs_lease=True,
    timer="session.renew",
    reply=Rows("Sessions", Session),
)
def renew(
    server: ServerContext, request: SessionSpecificRequest, authorizer: Authorizer
) -> ReadResponse[list[Session]]:
    """Restart the TTL of a session. Returns the session, in a list, or an empty list."""
    index, session = server.store.sessions.get(request.session_id or request.session)
    if session is None:
        return server.read_response(index, [])
    authorizer.require("write", "session", session.node)
    if server.leader.timers.is_expiring(session.id):
        raise NotYetWritten("the session has expired, and is being destroyed")
    server.leader.timers.renew(session)
    return server.read_response(index, [session])
