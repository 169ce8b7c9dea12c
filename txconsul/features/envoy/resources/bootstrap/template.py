"""
A bootstrap configuration from the user's Go template, C{envoy_bootstrap_json_tpl}.

C{.AgentTLS} is true or false, and C{.AdminAccessLogConfig} is a list of JSON objects. The fields whose names end with
C{JSON} have JSON objects, separated by commas. All other fields are text, escaped for a JSON string.

Source: the fields of Consul's C{BootstrapTplArgs}, to which its documentation refers.
"""

from __future__ import annotations

import json

from txconsul.connect.proxies.errors import BadSetting
from txconsul.features.envoy.resources.bootstrap.options import AGENT_CLUSTER, TEMPLATE, BootstrapOptions, Message
from txconsul.features.envoy.resources.bootstrap.parts import Parts
from txconsul.language.go.printf import plain
from txconsul.language.template.evaluation import Caller, render
from txconsul.language.template.functions import BadTemplate


def render_template(template: str, options: BootstrapOptions, parts: Parts) -> Message:
    """@raise BadSetting: the template is invalid, or its result is no JSON object."""
    try:
        text = render(template, Caller({}, _field, plain), _arguments(options, parts))
    except BadTemplate as error:
        raise BadSetting(f"{TEMPLATE}: {error}") from None
    try:
        document = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise BadSetting(f"{TEMPLATE}: the result is invalid JSON: {error}") from None
    if not isinstance(document, dict):
        raise BadSetting(f"{TEMPLATE}: the result is no JSON object")
    return document


def _field(holder: object, name: str, arguments: list[object]) -> object:
    if not isinstance(holder, dict) or name not in holder:
        raise BadTemplate(f"can't evaluate field {name}")
    if arguments:
        raise BadTemplate(f"{name} has arguments but cannot be invoked as function")
    return holder[name]


def _arguments(options: BootstrapOptions, parts: Parts) -> dict[str, object]:
    agent, prometheus = options.agent, options.prometheus
    is_socket = agent.port is None
    grpc = _escaped(
        AgentAddress="" if is_socket else agent.host,
        AgentPort=agent.port,
        AgentSocket=agent.host if is_socket else "",
    ) | {"AgentTLS": bool(options.authority)}
    strings = _escaped(
        ProxyID=options.proxy_id,
        ProxyCluster=options.service,
        ProxySourceService=options.service,
        NodeName=options.node_name,
        Datacenter=options.datacenter,
        Namespace="",
        Partition="",
        Token=options.token,
        AgentCAPEM=options.authority,
        LocalAgentClusterName=AGENT_CLUSTER,
        AdminBindAddress=options.admin.host,
        AdminBindPort=options.admin.port,
        AdminAccessLogPath=options.admin_log_path or "/dev/null",
        StatsFlushInterval=parts.flush_interval,
        PrometheusBackendPort=prometheus.backend_port or "",
        PrometheusScrapePath=prometheus.scrape_path,
        PrometheusCAFile=prometheus.ca_file,
        PrometheusCAPath=prometheus.ca_path,
        PrometheusCertFile=prometheus.cert_file,
        PrometheusKeyFile=prometheus.key_file,
    )
    messages = {
        "StaticClustersJSON": parts.clusters,
        "StaticListenersJSON": parts.listeners,
        "StaticSecretsJSON": parts.secrets,
        "StatsSinksJSON": parts.stats_sinks,
        "StatsConfigJSON": [parts.stats_config],
        "TracingConfigJSON": [] if parts.tracing is None else [parts.tracing],
    }
    return {
        **strings,
        **grpc,
        **{name: ",\n".join(map(json.dumps, objects)) for name, objects in messages.items()},
        "GRPC": grpc,
        "AdminAccessLogConfig": [json.dumps(logger) for logger in parts.admin_access_logs],
    }


def _escaped(**values: str | int | None) -> dict[str, object]:
    """Templates put these values between quotation marks, where they must stay one string."""
    return {name: "" if value is None else json.dumps(str(value))[1:-1] for name, value in values.items()}
