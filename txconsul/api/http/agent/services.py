"""
C{/v1/agent/}: the services and checks of the agent.

Source: Consul's documentation of the agent HTTP API, services and checks.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

import msgspec
from twisted.internet.defer import Deferred

from txconsul.api.http.actions import API, IGNORED, Action, Build, Prepare, Render, RouteCall
from txconsul.api.http.field_aliases import service_definition, standalone_check
from txconsul.api.http.request_dispatch import own_token
from txconsul.api.http.request_target import RequestTarget, read_wait
from txconsul.api.http.responses import JSON, bytes_response, filtered_head, json_value
from txconsul.api.http.route_definition import (
    Route,
    calls,
    decode_path,
    read_body,
    render_nothing,
    render_value,
    required_name,
    respond,
)
from txconsul.api.http.write_warnings import warning_head
from txconsul.api.methods.agent import control, services
from txconsul.api.methods.agent.services import LocalServiceHealth
from txconsul.door.method_registry import AgentResponse, Method
from txconsul.errors import BadRequest, Conflict, InvalidRequest
from txconsul.language.go.strconv import parse_bool
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records import agent as records
from txconsul.records.base import Record
from txconsul.records.catalog.services import ServiceDefinition
from txconsul.records.catalog.sidecar_warning import sidecar_warning
from txconsul.records.codec.json import BadJSON, parse
from txconsul.records.health import CRITICAL, PASSING, WARNING, HealthCheck
from txconsul.records.query import QueryOptions

# ---- registrations ----


def _register_service(api: API, call: RouteCall, request: Request) -> records.RegisterServiceRequest:
    definition = read_body(ServiceDefinition, request.body, change=service_definition)
    replace = call.target.query.get("replace-existing-checks", ["false"])
    return records.RegisterServiceRequest(
        definition=definition, replace_existing_checks=replace[0] in ("", "true"), token=own_token(request)
    )


def _serve_registration(api: API, call: RouteCall, request: Request) -> object:
    """Register a service, and respond with the warning about its sidecar if there is one."""
    record = _register_service(api, call, request)
    if warning := sidecar_warning(record.definition):
        return respond(api, call, services.register_service, record, lambda *_: _render_warnings(api, call, [warning]))
    return api.door.call(services.register_service.name, record, call.context)


def _register_check(api: API, call: RouteCall, request: Request) -> records.RegisterCheckRequest:
    definition = read_body(records.CheckDefinition, request.body, change=standalone_check)
    return records.RegisterCheckRequest(definition=definition, token=own_token(request))


# ---- other requests ----


def _list_request(api: API, target: RequestTarget, rest: bytes) -> records.LocalRequest:
    _check_expected_agent(api, target, rest)
    return records.LocalRequest(options=QueryOptions(filter=target.get("filter")))


def _service_request(api: API, target: RequestTarget, rest: bytes) -> records.LocalRequest:
    wait, index = read_wait(target)
    return records.LocalRequest(
        options=QueryOptions(max_query_time=wait, min_query_index=index), id=decode_path(rest), hash=target.get("hash")
    )


def _request_by_id(api: API, call: RouteCall, request: Request) -> records.LocalRequest:
    return records.LocalRequest(id=decode_path(call.path_suffix))


def _status_request_builder(status: str) -> Callable[[API, RouteCall, Request], records.UpdateCheckRequest]:
    def build(api: API, call: RouteCall, request: Request) -> records.UpdateCheckRequest:
        output = call.target.get("note") or _output_from_body(request.body)
        return records.UpdateCheckRequest(check_id=decode_path(call.path_suffix), status=status, output=output)

    return build


def _output_from_body(body: bytes) -> str:
    """
    The output of a TTL check from the body, if there is no C{?note}. Consul ignores bodies here. Of a JSON object, only
    C{Output} counts, as for C{check/update}: some clients send an empty object with every request.

    @raise BadRequest: C{Output} is not a string.
    """
    output = body.decode("utf-8", "replace").strip()
    if not output.startswith("{"):
        return "" if output == "null" else output
    try:
        parse(body)
    except BadJSON:
        return output
    return read_body(records.CheckUpdate, body, change=_only_output).output


def _only_output(body: object) -> object:
    assert isinstance(body, dict)
    return {name: value for name, value in body.items() if name.lower() == "output"}


def _update_request(api: API, call: RouteCall, request: Request) -> records.UpdateCheckRequest:
    body = read_body(records.CheckUpdate, request.body)
    if body.status not in (PASSING, WARNING, CRITICAL):
        raise BadRequest(f"Invalid check status: '{body.status}'")
    return records.UpdateCheckRequest(check_id=decode_path(call.path_suffix), status=body.status, output=body.output)


def _parse_enable(target: RequestTarget) -> bool:
    if "enable" not in target.query:
        raise BadRequest("Missing value for enable")
    parameter = target.get("enable")
    try:
        return parse_bool(parameter)
    except ValueError:
        raise BadRequest(f'Invalid value for enable: "{parameter}"') from None


def _service_maintenance_request(api: API, call: RouteCall, request: Request) -> records.MaintenanceRequest:
    required_name(call.path_suffix, "service ID")
    return _maintenance_request(api, call, request)


def _maintenance_request(api: API, call: RouteCall, request: Request) -> records.MaintenanceRequest:
    return records.MaintenanceRequest(
        service_id=decode_path(call.path_suffix),
        enable=_parse_enable(call.target),
        reason=call.target.get("reason"),
        token=own_token(request),
    )


# ---- responses ----


def _render_checks(api: API, call: RouteCall, result: AgentResponse) -> HTTPResponse:
    """Render the agent's checks, with an empty list instead of null for C{ServiceTags}."""
    body = {
        id: msgspec.structs.replace(check, service_tags=()) if check.service_tags is None else check
        for id, check in result.value.items()
    }
    return json_value(api.settings, body, call.pretty, filtered_head(result))


def _render_service(api: API, call: RouteCall, service: records.AgentServiceResponse) -> HTTPResponse:
    head = f"X-Consul-Contenthash: {service.content_hash}\r\n".encode()
    return json_value(api.settings, service, call.pretty, head)


#: The agent does not return definitions of checks here: all fields are empty.
_NO_DEFINITION = {
    "HTTP": "",
    "Header": None,
    "Method": "",
    "Body": "",
    "TLSServerName": "",
    "TLSSkipVerify": False,
    "TCP": "",
    "TCPUseTLS": False,
    "UDP": "",
    "GRPC": "",
    "OSService": "",
    "GRPCUseTLS": False,
    "Interval": "0s",
    "Timeout": "0s",
    "DeregisterCriticalServiceAfter": "0s",
}


def _check_json(check: HealthCheck) -> dict[str, object]:
    return {
        "Node": check.node,
        "CheckID": check.check_id,
        "Name": check.name,
        "Status": check.status,
        "Notes": check.notes,
        "Output": check.output,
        "ServiceID": check.service_id,
        "ServiceName": check.service_name,
        "ServiceTags": check.service_tags,
        "Type": "",
        "ExposedPort": 0,
        "Definition": _NO_DEFINITION,
        "CreateIndex": 0,
        "ModifyIndex": 0,
    }


_STATUSES = {PASSING: 200, WARNING: 429}
_UNHEALTHY = 503
_NO_SERVICE = 404


def _health_action(
    method: Method[records.LocalRequest, LocalServiceHealth], missing: str, single: bool
) -> dict[str, Action]:
    """Return the GET action for a local service's health, which is in the status, and in the body as JSON or a word."""

    def serve(api: API, call: RouteCall, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
        if not call.path_suffix:
            raise InvalidRequest(missing)
        record = records.LocalRequest(id=decode_path(call.path_suffix))
        as_text = call.target.get("format") == "text" or (request.header(b"accept") or b"").startswith(b"text/plain")

        def render(api: API, call: RouteCall, verdict: LocalServiceHealth) -> HTTPResponse:
            status = _STATUSES.get(verdict.status, _UNHEALTHY) if verdict.found else _NO_SERVICE
            reason = verdict.status.encode("utf-8", "replace").translate(None, b"\r\n")
            head = b"X-Consul-Reason: %b\r\n" % reason
            if as_text:
                data = verdict.status.encode("utf-8", "replace")
                return HTTPResponse(status, api.settings.common_head + head + b"Content-Type: text/plain\r\n", data)
            summaries = [
                {
                    "AggregatedStatus": instance.aggregated_status,
                    "Service": instance.service,
                    "Checks": None if instance.checks is None else [_check_json(check) for check in instance.checks],
                }
                for instance in verdict.health
            ]
            response = json_value(api.settings, summaries[0] if single else summaries, call.pretty, head)
            response.status = status
            return response

        return respond(api, call, method, record, render)

    return {"GET": Action(serve)}


def _puts[R: Record](method: Method[R, object], build: Build[R]) -> dict[str, Action]:
    return {"PUT": calls(method, build, render_nothing, _check_expected_agent)}


def _render_reload(api: API, call: RouteCall, result: services.Reloaded) -> HTTPResponse:
    """Put the settings that need a restart and the warnings into headers. The body is empty, as in Consul."""
    keys = result.needs_restart
    head = f"X-Consul-Needs-Restart: {', '.join(keys)}\r\n".encode() if keys else b""
    return bytes_response(api.settings, b"", head + warning_head(result.warnings) + JSON)


def _render_warnings(api: API, call: RouteCall, warnings: Sequence[str]) -> HTTPResponse:
    return bytes_response(api.settings, b"", warning_head(warnings) + JSON if warnings else JSON)


def _check_expected_agent(api: API, target: RequestTarget, path_suffix: bytes) -> None:
    """Refuse a request that is meant for another agent: a load balancer may send the web UI's requests to any."""
    expected = target.get("expect-agent")
    if expected and expected != f"{api.settings.node_name}.{api.settings.datacenter}":
        raise Conflict("Nothing was changed: the request reached another agent than the one that it is meant for")


def _gets[R: Record, V](method: Method[R, V], prepare: Prepare[R], render: Render[V]) -> dict[str, Action]:
    return {"GET": calls(method, lambda api, call, request: call.prepared, render, prepare)}


def _token_request(api: API, call: RouteCall, request: Request) -> records.TokenRequest:
    """The request to set an agent token. Unlike in Consul, the body is decoded before permissions are checked."""
    return records.TokenRequest(
        name=decode_path(call.path_suffix), token=read_body(records.TokenRequest, request.body).token
    )


ROUTES = [
    Route(b"/v1/agent/token/", {"PUT": calls(control.token, _token_request, _render_warnings, tenancy=IGNORED)}),
    Route(b"/v1/agent/reload", {"PUT": calls(services.reload, _request_by_id, _render_reload, _check_expected_agent)}),
    Route(b"/v1/agent/services", _gets(services.services, _list_request, render_value)),
    Route(b"/v1/agent/checks", _gets(services.checks, _list_request, _render_checks)),
    Route(b"/v1/agent/service/", _gets(services.service, _service_request, _render_service)),
    Route(b"/v1/agent/health/service/id/", _health_action(services.service_health, "Missing serviceID", True)),
    Route(b"/v1/agent/health/service/name/", _health_action(services.services_health, "Missing service Name", False)),
    Route(
        b"/v1/agent/service/register",
        {"PUT": Action(_serve_registration, _check_expected_agent, render=render_nothing)},
    ),
    Route(b"/v1/agent/service/deregister/", _puts(services.deregister_service, _request_by_id)),
    Route(b"/v1/agent/service/maintenance/", _puts(services.maintenance, _service_maintenance_request)),
    Route(b"/v1/agent/maintenance", _puts(services.maintenance, _maintenance_request)),
    Route(b"/v1/agent/check/register", _puts(services.register_check, _register_check)),
    Route(b"/v1/agent/check/deregister/", _puts(services.deregister_check, _request_by_id)),
    Route(b"/v1/agent/check/pass/", _puts(services.update_check, _status_request_builder(PASSING))),
    Route(b"/v1/agent/check/warn/", _puts(services.update_check, _status_request_builder(WARNING))),
    Route(b"/v1/agent/check/fail/", _puts(services.update_check, _status_request_builder(CRITICAL))),
    Route(b"/v1/agent/check/update/", _puts(services.update_check, _update_request)),
]
