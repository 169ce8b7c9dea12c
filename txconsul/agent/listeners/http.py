"""Create the settings of the HTTP API from the agent's configuration."""

from __future__ import annotations

from ipaddress import ip_network

from txconsul.agent.listeners.ui_metrics_proxy import metrics_fetcher
from txconsul.api.http.request_target import ReadDefaults
from txconsul.api.http.route_definition import Route
from txconsul.api.http.route_table import ROUTES, ROUTES_WITH_ACL
from txconsul.api.http.settings import HTTPSettings
from txconsul.api.ui.files import disabled_routes, web_routes
from txconsul.api.ui.metrics_proxy import NO_METRICS, metrics_route
from txconsul.basics.credentials import without_password
from txconsul.configuration.addresses import is_wildcard
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.interfaces import INetwork
from txconsul.language.duration import SECOND
from txconsul.language.host_port import join_address
from txconsul.storage.disk_thread import Worker
from txconsul.storage.limited_worker import LimitedWorker


def http_settings(configuration: AgentConfiguration) -> HTTPSettings:
    """Return the settings of the HTTP API."""
    return HTTPSettings(
        node_name=configuration.node_name,
        datacenter=configuration.datacenter,
        response_headers=configuration.http.response_headers,
        blocked=configuration.http.block_endpoints,
        write_networks=[ip_network(network, strict=False) for network in configuration.http.allow_write_from],
        default_policy=configuration.acl.default_policy,
        translate_wan_addrs=configuration.translate_wan_addrs,
        read_defaults=ReadDefaults(
            int(configuration.discovery_max_stale * SECOND),
            configuration.http.use_cache,
            configuration.use_streaming_backend,
        ),
        kv_max_value_size=configuration.limits.kv_max_value_size,
        txn_max_req_len=configuration.limits.txn_max_req_len,
        txn_max_ops=configuration.limits.txn_max_ops,
        body_bytes_max=configuration.limits.http_max_request_body_size,
        always_pretty=configuration.dev_mode,
        keep_unprintable=configuration.disable_http_unprintable_char_filter,
        prometheus=configuration.telemetry.prometheus_retention_time > 0,
        coordinates=not configuration.disable_coordinates,
        is_server=configuration.server,
        domains=[domain for domain in (configuration.domain, configuration.alt_domain) if domain],
        allowed_hosts=configuration.http.allowed_hosts,
        has_acls=configuration.acl.enabled,
    )


def ui_url(configuration: AgentConfiguration) -> str:
    """Return an address at which a browser on this machine finds the web UI; empty if there is none."""
    for scheme, addresses in (("http", configuration.http_addresses), ("https", configuration.https_addresses)):
        for address in addresses:
            if configuration.ui.is_served and address.host and address.port:
                host = "localhost" if is_wildcard(address.host) else address.host
                return f"{scheme}://{join_address(host, address.port)}{configuration.ui.content_path}"
    return ""


def http_routes(configuration: AgentConfiguration, network: INetwork, worker: Worker) -> list[Route]:
    """Return the routes: the API and, if it is enabled, the web UI. @param worker: reads the files of the UI."""
    ui = configuration.ui
    routes = ROUTES_WITH_ACL if configuration.acl.enabled else ROUTES
    if not ui.is_served:
        return [*routes, *disabled_routes(ui.content_path)]
    metrics = NO_METRICS
    if ui.metrics_url:
        headers = {header["name"]: header["value"] for header in ui.metrics_headers}
        metrics = metrics_route(ui.metrics_url, ui.metrics_paths, metrics_fetcher(network, headers))
    options = {
        "metrics": ui.metrics_provider if ui.metrics_url else "",
        # The page needs no token. Without the password in the link, a browser asks for it.
        "dashboard": without_password(ui.dashboard_url_templates.get("service", "")).replace(":***@", "@"),
        "accessControl": configuration.acl.enabled,
        "secured": configuration.is_secured,
        "primaryDatacenter": configuration.primary_datacenter,
        "agent": {"node": configuration.node_name, "dc": configuration.datacenter},
    }
    return [
        *routes,
        metrics,
        *web_routes(ui.content_path, ui.dir, configuration.datacenter, options, LimitedWorker(worker).run),
    ]
