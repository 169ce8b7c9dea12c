"""
C{/v1/session/}: sessions.

Source: Consul's documentation of the session HTTP API.
"""

from __future__ import annotations

import msgspec

from txconsul.api.http.actions import API, RouteCall
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.responses import json_value
from txconsul.api.http.route_definition import (
    Route,
    calls,
    datacenter,
    decode_path,
    of_node,
    options_of,
    prepared_record,
    reads,
    render_id,
    render_true,
    required_name,
)
from txconsul.api.methods.kv import sessions
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import BadRequest, NotFound
from txconsul.language.duration import SECOND, BadDuration, check_nanoseconds, parse_duration
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.codec import json
from txconsul.records.health import SERF_HEALTH
from txconsul.records.kv.sessions import Session, SessionRequest, SessionSpecificRequest

LOCK_DELAY_DEFAULT = 15 * SECOND
#: A lock delay below this, number or not, is taken for seconds, otherwise for nanoseconds.
LOCK_DELAY_SECONDS_BELOW = 1000


def _create_request(api: API, call: RouteCall, request: Request) -> SessionRequest:
    session = Session(
        node=api.settings.node_name,
        node_checks=(SERF_HEALTH,),
        checks=(SERF_HEALTH,),
        lock_delay=LOCK_DELAY_DEFAULT,
        behavior="release",
    )
    if request.body:
        try:
            session = _read_session(session, json.parse(request.body))
        except (json.BadJSON, BadDuration) as error:
            raise BadRequest(f"Request decode failed: {error}") from None
    return SessionRequest(datacenter=datacenter(api, call.target), op="create", session=_merge_node_checks(session))


def _read_session(defaults: Session, body: object) -> Session:
    """Build a session from JSON. Missing or null fields stay as in C{defaults}, but null lists become empty."""
    if body is None:
        return defaults
    if not isinstance(body, dict):
        raise json.BadJSON("json: cannot unmarshal a value that is no object into a session")
    fields = {name.lower(): value for name, value in body.items()}
    delay = fields.pop("lockdelay", None)
    session = json.from_json(Session, fields)
    changes: dict[str, object] = {}
    for attribute, name in _FIELDS.items():
        if fields.get(name) is not None:
            changes[attribute] = getattr(session, attribute)
        elif name in fields and attribute in ("checks", "node_checks", "service_checks"):
            changes[attribute] = None
    if delay is not None:
        changes["lock_delay"] = _lock_delay(delay)
    return defaults if not changes else msgspec.structs.replace(defaults, **changes)


def _lock_delay(parsed: object) -> int:
    """
    A lock delay in nanoseconds. It is given as a Go duration, a small number of seconds, or nanoseconds; anything else
    counts as none, as in Consul.

    @raise BadDuration: it is not a duration.
    """
    delay = 0
    if isinstance(parsed, str):
        delay = parse_duration(parsed)
    elif isinstance(parsed, int | float) and not isinstance(parsed, bool):
        # Go makes a 64-bit integer of the number, and the lowest one of whatever does not fit
        delay = int(parsed) if -_INT_END <= parsed < _INT_END else -_INT_END
        if delay >= LOCK_DELAY_SECONDS_BELOW:
            check_nanoseconds(delay)
    if delay < LOCK_DELAY_SECONDS_BELOW:
        delay = (delay * SECOND + _INT_END) % (2 * _INT_END) - _INT_END  # which may overflow
    return delay


_INT_END = 2**63

_FIELDS = {
    "name": "name",
    "node": "node",
    "checks": "checks",
    "node_checks": "nodechecks",
    "service_checks": "servicechecks",
    "behavior": "behavior",
    "ttl": "ttl",
}


def _merge_node_checks(session: Session) -> Session:
    """
    Reconcile a new session's C{Checks} and C{NodeChecks}, which both list checks of its node. Either of them replaces
    the default of the other.
    """
    if not session.checks:
        return msgspec.structs.replace(session, node_checks=())
    if session.checks == (SERF_HEALTH,):
        return msgspec.structs.replace(session, checks=None)
    if not session.node_checks:
        return msgspec.structs.replace(session, checks=None)
    return session


def _destroy_request(api: API, call: RouteCall, request: Request) -> SessionRequest:
    return SessionRequest(
        datacenter=datacenter(api, call.target),
        op="destroy",
        session=Session(id=required_name(call.path_suffix, "session")),
    )


def _session_request(api: API, target: RequestTarget, rest: bytes) -> SessionSpecificRequest:
    return SessionSpecificRequest(
        options=options_of(api, target), datacenter=datacenter(api, target), session_id=required_name(rest, "session")
    )


def _list_request(api: API, target: RequestTarget, rest: bytes) -> SessionSpecificRequest:
    return SessionSpecificRequest(options=options_of(api, target), datacenter=datacenter(api, target))


def _render_renewal(api: API, call: RouteCall, result: ReadResponse[object]) -> HTTPResponse:
    if not result.value:
        raise NotFound(f"Session id '{decode_path(call.path_suffix)}' not found")
    return json_value(api.settings, result.value, call.pretty)


ROUTES = [
    Route(b"/v1/session/create", {"PUT": calls(sessions.apply, _create_request, render_id)}),
    Route(b"/v1/session/destroy/", {"PUT": calls(sessions.apply, _destroy_request, render_true)}),
    Route(b"/v1/session/renew/", {"PUT": calls(sessions.renew, prepared_record, _render_renewal, _session_request)}),
    Route(b"/v1/session/info/", {"GET": reads(sessions.get, _session_request, meta_on_error=True)}),
    Route(b"/v1/session/node/", {"GET": reads(sessions.node_sessions, of_node, meta_on_error=True)}),
    Route(b"/v1/session/list", {"GET": reads(sessions.list_, _list_request, meta_on_error=True)}),
]
