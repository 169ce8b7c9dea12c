"""C{/v1/txconsul/datacenter/confirm-primary}: ends the pause of replication. Consul has no such path."""

from __future__ import annotations

from txconsul.api.http.actions import API, IGNORED, RouteCall
from txconsul.api.http.route_definition import Route, calls, datacenter
from txconsul.api.methods.operator.replication_sources import confirm_source
from txconsul.net.http_server.request import Request
from txconsul.records.operator.replication_sources import ConfirmSourceRequest


def _confirm_request(api: API, call: RouteCall, request: Request) -> ConfirmSourceRequest:
    target = call.target
    return ConfirmSourceRequest(
        datacenter=datacenter(api, target), source=target.get("source").lower(), dry_run=target.has("dry-run")
    )


ROUTES = [
    Route(b"/v1/txconsul/datacenter/confirm-primary", {"PUT": calls(confirm_source, _confirm_request, tenancy=IGNORED)})
]
