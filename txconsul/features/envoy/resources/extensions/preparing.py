"""
Decides which extensions apply to a proxy, and reads their arguments.

An extension that cannot be applied closes its listeners if it is C{Required}, or if it could refuse traffic.

Source: Consul's documentation of Envoy extensions.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from txconsul import CONSUL_VERSION
from txconsul.connect.proxies.envoy_protobuf import prebuilt
from txconsul.connect.proxies.errors import parsed
from txconsul.connect.proxies.proxy_config import ProxySettings, by_lower_name
from txconsul.features.envoy.resources.builders.custom_resources import LOCAL, LOCAL_CLUSTER, parse_setting
from txconsul.features.envoy.resources.builders.routes import UpstreamRouting
from txconsul.features.envoy.resources.called_clusters import clusters_named_in
from txconsul.features.envoy.resources.extensions.access_logging import otel_access_logging
from txconsul.features.envoy.resources.extensions.called_services import CalledServices
from txconsul.features.envoy.resources.extensions.filters import ext_authz, lua, wasm
from txconsul.features.envoy.resources.extensions.property_override import property_override
from txconsul.features.envoy.resources.extensions.versions import satisfies
from txconsul.features.envoy.resources.output import Output
from txconsul.features.envoy.resources.proxy_options import ProxyOptions
from txconsul.features.envoy.resources.resource_changes import (
    INBOUND,
    OUTBOUND,
    CannotApply,
    Extension,
    Extensions,
    FailedExtension,
)
from txconsul.records.catalog.services import EnvoyExtension
from txconsul.records.config_entry.envoy.arguments import AccessLogging, ExtAuthz, Lua, Wasm
from txconsul.records.config_entry.envoy.extensions import LAMBDA, read_arguments
from txconsul.records.config_entry.envoy.property_override import PropertyOverride

SIDECAR, _API_GATEWAY = "connect-proxy", "api-gateway"
#: Extensions that can refuse requests or connections.
FILTERS = frozenset({"builtin/ext-authz", "builtin/lua", "builtin/wasm"})


def customized_options(
    out: Output,
    kind: str,
    extensions: Sequence[EnvoyExtension],
    config: ProxySettings,
    envoy_version: str,
    upstreams: Sequence[UpstreamRouting],
) -> ProxyOptions:
    """The options of a proxy with its tracing and its extensions."""
    tracing = parse_setting(out, "Config.envoy_listener_tracing_json", "Tracing", config.tracing_json)
    out.calls(*clusters_named_in(config.tracing_json))
    prepared = _prepare_all(out, extensions, kind, envoy_version, upstreams)
    local = parse_setting(out, LOCAL_CLUSTER, "Cluster", config.local_cluster_json) if kind == SIDECAR else None
    local_name = (local or {}).get("name") or LOCAL if kind == SIDECAR else ""
    return replace(
        out.options,
        tracing=None if tracing is None else prebuilt("Tracing", tracing),
        extensions=Extensions(ordered=prepared, local_cluster=local_name) if prepared else None,
    )


def _prepare_all(
    out: Output,
    extensions: Sequence[EnvoyExtension],
    kind: str,
    envoy_version: str,
    upstreams: Sequence[UpstreamRouting],
) -> tuple[Extension, ...]:
    """
    Return the extensions for a kind of proxy, and add the clusters that they call.

    @param envoy_version: empty if Envoy has not named it.
    """
    services, prepared = CalledServices(out, upstreams, envoy_version), []
    for extension in extensions:
        raw = by_lower_name(extension.arguments)
        wanted_kind = raw.get("proxytype") or raw.get("proxy_type")
        if kind != (_API_GATEWAY if wanted_kind == _API_GATEWAY else SIDECAR):
            continue
        try:
            if unmet := _unmet_constraint(extension, envoy_version):
                out.missing(f"extension {extension.name} is skipped: {unmet}")
            else:
                services.lacking_variables.clear()
                prepared.append(_prepare(out, extension, services))
                for variable in sorted(services.lacking_variables):
                    out.sent_as_text(extension.name, variable, envoy_version)
        except Exception as error:  # also a fault of ours must not cost the other extensions, or the intentions
            why = " ".join(out.reason(f"extension {extension.name}", error).split())
            chosen = raw.get("listenertype") or raw.get("listener_type") or raw.get("listener") or INBOUND
            is_known = extension.name in FILTERS and kind == SIDECAR and chosen in (INBOUND, OUTBOUND)
            if extension.required or extension.name in FILTERS:
                directions = (str(chosen),) if is_known else (INBOUND, OUTBOUND)
                prepared.append(FailedExtension(name=extension.name, directions=directions, why=why))
            else:
                out.skipped(extension.name, why)
    return tuple(prepared)


def _unmet_constraint(extension: EnvoyExtension, envoy_version: str) -> str:
    if extension.consul_version and not satisfies(CONSUL_VERSION, extension.consul_version):
        return f"ConsulVersion {CONSUL_VERSION} is not {extension.consul_version}"
    if extension.envoy_version and not envoy_version:
        raise CannotApply("it has an EnvoyVersion, but Envoy has not named its version")
    if extension.envoy_version and not satisfies(envoy_version, extension.envoy_version):
        return f"EnvoyVersion {envoy_version} is not {extension.envoy_version}"
    return ""


def _prepare(out: Output, extension: EnvoyExtension, services: CalledServices) -> Extension:
    name = extension.name
    match None if name == LAMBDA else parsed(read_arguments, extension):
        case Lua() as script:
            if (script.proxy_type, script.listener) == (_API_GATEWAY, INBOUND):
                out.missing(f"extension {name} has no effect: the listeners of an API gateway are {OUTBOUND}")
            out.calls(*clusters_named_in(script.script))
            return lua(name, script, is_required=extension.required)
        case ExtAuthz() as authorization:
            return ext_authz(name, authorization, services)
        case Wasm() as module:
            return wasm(name, module, services)
        case AccessLogging() as logging:
            return otel_access_logging(name, logging, services, is_required=extension.required)
        case PropertyOverride() as override:
            return property_override(name, override, services, out.options.envoy_api)
    raise CannotApply("it is not supported")
