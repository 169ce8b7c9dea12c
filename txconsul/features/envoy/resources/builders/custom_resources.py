"""
Listeners, clusters and tracing from the user's JSON: the C{envoy_..._json} settings, which Consul calls escape hatches.

An invalid listener stays closed, since it may restrict access. Any other invalid setting is ignored.

Source: Consul's documentation of Envoy's escape-hatch overrides.
"""

from __future__ import annotations

from msgspec.structs import replace

from txconsul.connect.proxies.envoy_protobuf import CLUSTER, LISTENER, Message
from txconsul.connect.proxies.errors import BadSetting
from txconsul.features.envoy.resources.builders.filters import REMOVE_HEADER
from txconsul.features.envoy.resources.builders.inbound import Inbound, inbound_filter_chain
from txconsul.features.envoy.resources.builders.listeners import with_mark_in_metadata
from txconsul.features.envoy.resources.builders.secrets import UpstreamTLS, upstream_tls
from txconsul.features.envoy.resources.called_clusters import clusters_named_in
from txconsul.features.envoy.resources.envoy_json import parse_json
from txconsul.features.envoy.resources.output import Output
from txconsul.features.envoy.resources.resource_changes import HTTP_MANAGER, config_of, with_config, with_http_filters

#: The cluster of a sidecar's service, and the setting that replaces it.
LOCAL, LOCAL_CLUSTER = "local_app", "Config.envoy_local_cluster_json"
PUBLIC_LISTENER = "Config.envoy_public_listener_json"
#: The generated HTTP filters that have nothing to do with access.
_NOT_INJECTED = {
    f"envoy.filters.http.{name}" for name in ("router", "grpc_stats", "grpc_http1_bridge", "header_to_metadata")
}
#: The settings without which a request could evade intentions about paths and headers.
_NORMALIZATION = ("normalize_path", "merge_slashes", "path_with_escaped_slashes_action", "common_http_protocol_options")
#: The settings for the header by which intentions recognize the services of peers.
_CLIENT_CERTIFICATE = ("forward_client_cert_details", "set_current_client_cert_details")
#: The modes in which the service never sees what a caller has put into this header.
_REMOVES_HEADER, _REPLACES_HEADER = (None, "SANITIZE"), ("SANITIZE_SET",)


def parse_setting(out: Output, setting: str, message: str, text: object) -> Message | None:
    """Return the message of a setting that does not restrict access; None if it is not set or invalid."""
    try:
        return None if text is None else parse_json(out.options.envoy_api, message, text)
    except BadSetting as error:
        out.problem(f"{setting} is ignored: {error}")
        return None


def add_custom_cluster(out: Output, cluster: Message, default_name: str, tls: UpstreamTLS | None = None) -> str | None:
    """
    Add the user's cluster.

    @param tls: replaces its transport socket.
    @return: the name under which it asks for endpoints; None if it does not.
    """
    name: str = cluster.get("name") or default_name
    out.add(CLUSTER, {**cluster, "name": name, **({"transport_socket": upstream_tls(out, tls)} if tls else {})})
    source = cluster.get("eds_cluster_config")
    return None if source is None else source.get("service_name") or name


def add_custom_listener(out: Output, name: str, setting: str, text: object, inbound: Inbound | None = None) -> None:
    """
    Add the user's listener.

    @param name: for the log, and for a listener without one.
    @param inbound: for the public listener. Then each filter chain gets mutual TLS and the intentions.
    """
    try:
        listener = parse_json(out.options.envoy_api, "Listener", text)
    except BadSetting as error:
        out.closed(name, f"{setting}: {error}")
        return
    listener["name"] = listener.get("name") or name
    if inbound is not None:
        out.calls(*clusters_named_in(text))
        listener["filter_chains"] = [_protected(out, inbound, chain) for chain in listener.get("filter_chains", ())]
        if "default_filter_chain" in listener:
            listener["default_filter_chain"] = _protected(out, inbound, listener["default_filter_chain"])
    else:
        listener = with_mark_in_metadata(out, listener)
    out.add(LISTENER, listener, authorizes=inbound is not None)


def _protected(out: Output, inbound: Inbound, chain: Message) -> Message:
    """Add mutual TLS and the intentions to the user's filter chain. Without HTTP, HTTP intentions deny access."""
    own = config_of(chain, HTTP_MANAGER)
    if own is None and inbound.rate_limit:
        out.missing(f"RateLimits do not apply to the filter chains of {PUBLIC_LISTENER} without HTTP")
    inbound = replace(inbound, protocol="tcp") if own is None else inbound
    generated = out.part(_generated_chain, f"the intentions for {inbound.protocol}", inbound)
    if generated is None:
        return {**chain, "filters": []}
    ours = config_of(generated, HTTP_MANAGER)
    chain = {**chain, "filters": [*generated["filters"][:-1], *chain.get("filters", ())]}
    if own is not None and ours is not None:
        first = [one for one in ours["http_filters"] if one["name"] not in _NOT_INJECTED]
        manager = {**{name: ours.get(name) for name in _NORMALIZATION}, **own}
        mode = own.get("forward_client_cert_details")
        if inbound.peers and mode in _REPLACES_HEADER:
            out.problem(f"callers from peers are not recognized: {PUBLIC_LISTENER} has SANITIZE_SET")
        elif inbound.peers:
            manager |= {name: ours.get(name) for name in _CLIENT_CERTIFICATE}
            if mode in _REMOVES_HEADER and REMOVE_HEADER not in first:
                first.append(REMOVE_HEADER)
        chain = with_config(chain, with_http_filters(manager, lambda filters: [*first, *filters]))
        metadata = chain.get("metadata", {})
        namespaces = {**metadata.get("filter_metadata", {}), **generated["metadata"]["filter_metadata"]}
        chain["metadata"] = {**metadata, "filter_metadata": namespaces}
    return {**chain, "transport_socket": generated["transport_socket"]}


def _generated_chain(out: Output, inbound: Inbound) -> Message:
    """Its last filter is not used, so it needs no names."""
    return inbound_filter_chain(out, inbound, "", "", "")
