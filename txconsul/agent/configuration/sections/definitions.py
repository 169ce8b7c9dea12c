"""
The schemas of services, checks and localities in configuration files.

Source: Consul's "Services configuration reference" and "Health check configuration reference".
"""

from __future__ import annotations

from txconsul.agent.configuration.value_types import (
    BOOL,
    DURATION,
    INT,
    OPAQUE,
    STRING,
    STRING_LISTS,
    STRING_MAP,
    STRINGS,
    BlockKind,
    BlockList,
    BlockMap,
    ValueKind,
)


def _keys(kind: ValueKind, words: str) -> dict[str, ValueKind]:
    return dict.fromkeys(words.split(), kind)


LOCALITY = BlockKind(_keys(STRING, "region zone"), whole=True)

CHECK = BlockKind(
    _keys(
        STRING,
        "id name notes service_id token status http method body tcp udp docker_container_id shell grpc tls_server_name"
        " alias_node alias_service h2ping os_service plugin",
    )
    | _keys(BOOL, "disable_redirects tcp_use_tls grpc_use_tls tls_skip_verify h2ping_use_tls")
    | _keys(INT, "output_max_size success_before_passing failures_before_warning failures_before_critical")
    | _keys(DURATION, "interval timeout ttl deregister_critical_service_after")
    | {"args": STRINGS, "header": STRING_LISTS, "plugin_options": STRING_MAP},
    aliases={
        "serviceid": "service_id",
        "scriptargs": "args",
        "dockercontainerid": "docker_container_id",
        "tlsskipverify": "tls_skip_verify",
        "deregistercriticalserviceafter": "deregister_critical_service_after",
    },
    whole=True,
)

_MESH_GATEWAY = BlockKind({"mode": STRING})
_UPSTREAM = BlockKind(
    _keys(
        STRING,
        "destination_type destination_namespace destination_partition destination_peer destination_name datacenter"
        " local_bind_address local_bind_socket_path local_bind_socket_mode",
    )
    | {"local_bind_port": INT, "config": OPAQUE, "mesh_gateway": _MESH_GATEWAY}
)
_PROXY = BlockKind(
    _keys(
        STRING, "destination_service_name destination_service_id local_service_address local_service_socket_path mode"
    )
    | {
        "local_service_port": INT,
        "transparent_proxy": BlockKind({"outbound_listener_port": INT, "dialed_directly": BOOL}),
        "config": OPAQUE,
        "upstreams": BlockList(_UPSTREAM),
        "mesh_gateway": _MESH_GATEWAY,
        "expose": BlockKind(
            {
                "checks": BOOL,
                "port": INT,
                "paths": BlockList(
                    BlockKind(_keys(INT, "listener_port local_path_port") | _keys(STRING, "path protocol"))
                ),
            }
        ),
    }
)
_SERVICE_FIELDS: dict[str, ValueKind] = (
    _keys(STRING, "kind id name address socket_path token")
    | _keys(STRINGS, "tags")
    | {
        "tagged_addresses": BlockMap(BlockKind({"address": STRING, "port": INT})),
        "meta": STRING_MAP,
        "port": INT,
        "ports": BlockList(BlockKind({"name": STRING, "port": INT, "default": BOOL})),
        "check": CHECK,
        "checks": BlockList(CHECK),
        "weights": BlockKind(_keys(INT, "passing warning")),
        "enable_tag_override": BOOL,
        "proxy": _PROXY,
        "locality": LOCALITY,
    }
)
SERVICE = BlockKind(_SERVICE_FIELDS, whole=True)
# A sidecar is a service within a service, to any depth: the description must contain itself.
_SERVICE_FIELDS["connect"] = BlockKind({"native": BOOL, "sidecar_service": SERVICE})
