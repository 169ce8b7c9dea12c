"""
C{/v1/operator/keyring}: the gossip keys of all pools, and in a secured cluster their rotation.

Source: Consul's documentation of the keyring HTTP API.
"""

from __future__ import annotations

from collections.abc import Sequence

from txconsul.api.http.actions import API, IGNORED, Action, RouteCall
from txconsul.api.http.request_target import RequestTarget
from txconsul.api.http.responses import json_value
from txconsul.api.http.route_definition import Route, calls, datacenter, read_body, render_nothing
from txconsul.api.methods.operator import keyring
from txconsul.api.methods.secure import gossip_keys
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import BadRequest, InvalidRequest, several
from txconsul.language.go.strconv import atoi, parse_bool
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.operator.keyring import KeyBody, KeyringRequest, KeyringResponse, KeyringResponses
from txconsul.records.secure.gossip import KeyRotationRequest

#: The most members that may relay a copy of a response, as in Consul.
RELAY_FACTOR_MAX = 5


def _keyring_action(operation: str) -> Action:
    """The action for a keyring operation: C{list}, C{install}, C{use} or C{remove}."""

    def build(api: API, call: RouteCall, request: Request) -> KeyringRequest:
        body = KeyBody() if operation == "list" else read_body(KeyBody, request.body)
        if not 0 <= body.relay_factor < 1 << 8:
            raise BadRequest(
                f"Request decode failed: json: cannot unmarshal number {body.relay_factor} into RelayFactor"
            )
        factor = _parse_relay_factor(call.target)
        local_only = _parse_local_only(call.target, operation)
        return KeyringRequest(
            datacenter=datacenter(api, call.target) if local_only else "",  # otherwise it is for all datacenters
            operation=operation,
            key=body.key,
            relay_factor=body.relay_factor if factor is None else factor,
            local_only=local_only,
            token=call.context.token,
        )

    return calls(
        keyring.keyring_operation, build, _render_keys if operation == "list" else _render_change, None, IGNORED
    )


def _parse_relay_factor(target: RequestTarget) -> int | None:
    """@raise BadRequest: it is not a number, or out of range."""
    parameter = target.get("relay-factor")
    if not parameter:
        return None
    try:
        factor = atoi(parameter)
    except ValueError as error:
        raise BadRequest(f"Error parsing relay factor: {error}") from None
    if not 0 <= factor <= RELAY_FACTOR_MAX:
        raise BadRequest(f"Invalid relay-factor: Relay factor must be in range: [0, {RELAY_FACTOR_MAX}]")
    return factor


def _parse_local_only(target: RequestTarget, operation: str = "list") -> bool:
    """@raise BadRequest: it is not a boolean, or is used for a change of keys."""
    parameter = target.get("local-only")
    if not parameter:
        return False
    try:
        local = parse_bool(parameter)
    except ValueError as error:
        raise BadRequest(f"Error parsing local-only: {error}") from None
    if local and operation != "list":
        raise BadRequest("Invalid use of local-only: local-only can only be set for list requests")
    return local


def _raise_pool_errors(responses: Sequence[KeyringResponse]) -> None:
    """@raise InvalidRequest: a pool reported errors; the text has the messages of its members."""
    problems: list[str] = []
    for response in responses:
        if response.error:
            pool = "WAN" if response.wan else f"{response.datacenter} (LAN)"
            if response.segment:
                pool += f" [segment: {response.segment}]"
            problems.append(f"{pool} error: {response.error}")
            problems += [f"{member}: {message}" for member, message in sorted((response.messages or {}).items())]
    if problems:
        raise InvalidRequest(several(problems))


def _render_keys(api: API, call: RouteCall, result: ReadResponse[KeyringResponses]) -> HTTPResponse:
    responses = result.value.responses or ()
    _raise_pool_errors(responses)
    return json_value(api.settings, responses, call.pretty)


def _render_change(api: API, call: RouteCall, result: ReadResponse[KeyringResponses]) -> HTTPResponse:
    _raise_pool_errors(result.value.responses or ())
    return render_nothing(api, call, result)


def _rotation_request(api: API, call: RouteCall, request: Request) -> KeyRotationRequest:
    return KeyRotationRequest(datacenter=datacenter(api, call.target), local_only=_parse_local_only(call.target))


ROUTES = [
    Route(
        b"/v1/operator/keyring/rotation",
        {
            "GET": calls(gossip_keys.gossip_key_rotation, _rotation_request, tenancy=IGNORED),
            "PUT": calls(gossip_keys.rotate_gossip_keys, _rotation_request, tenancy=IGNORED),
        },
    ),
    Route(
        b"/v1/operator/keyring",
        {
            "GET": _keyring_action("list"),
            "POST": _keyring_action("install"),
            "PUT": _keyring_action("use"),
            "DELETE": _keyring_action("remove"),
        },
    ),
]
