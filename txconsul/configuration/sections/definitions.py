"""
The schemas of services, checks and localities in configuration files. They follow from the records.

Source: Consul's "Services configuration reference" and "Health check configuration reference".
"""

from __future__ import annotations

from txconsul.configuration.definitions.conversion import key_of
from txconsul.configuration.value_types import (
    BOOL,
    DURATION,
    INT,
    OPAQUE,
    OPAQUES,
    STRING,
    STRINGS,
    BlockKind,
    BlockList,
    BlockMap,
    Map,
    ValueKind,
)
from txconsul.records.agent import CheckDefinition
from txconsul.records.base import Record
from txconsul.records.catalog import services
from txconsul.records.catalog.enterprise_fields import AI, DESTINATION_PORT, LOCAL_SERVICE_PORTS
from txconsul.records.field_declarations import Kind, Shape, fields_of

#: The fields that a file cannot set.
_WITHOUT_KEY: dict[type[Record], tuple[str, ...]] = {
    CheckDefinition: ("check_id", "proxy_grpc", "proxy_http"),
    services.ConnectProxyConfig: ("access_logs", "envoy_extensions", "mutual_tls_mode"),
    services.ExposePath: ("parsed_from_check",),
    services.ServiceConnect: ("peer_meta",),
    services.Upstream: ("centrally_configured", "ingress_hosts"),
}
_SCALARS: dict[type, ValueKind] = {bool: BOOL, int: INT, str: STRING}
#: The blocks that are not just the keys of their record.
_BLOCKS: dict[type[Record], BlockKind] = {}


def _keys(record: type[Record]) -> dict[str, ValueKind]:
    return {
        key_of(record, field.attribute): DURATION if field.duration_input else _kind(field.shape)
        for field in fields_of(record)
        if field.attribute not in _WITHOUT_KEY.get(record, ())
    }


def _kind(shape: Shape) -> ValueKind:
    if shape.kind is Kind.SCALAR:
        return _SCALARS[shape.of]
    if shape.kind is Kind.RECORD:
        return _BLOCKS.get(shape.of) or BlockKind(_keys(shape.of))
    if shape.of.kind is Kind.ANY:
        return OPAQUE
    item = _kind(shape.of)
    if isinstance(item, BlockKind):
        return BlockList(item) if shape.kind is Kind.LIST else BlockMap(item)
    assert shape.kind is Kind.MAP or item is STRING, "files have no other lists of values"
    return STRINGS if shape.kind is Kind.LIST else Map(item)


LOCALITY = _BLOCKS[services.Locality] = BlockKind(_keys(services.Locality), whole=True)
CHECK = _BLOCKS[services.CheckType] = BlockKind(
    _keys(CheckDefinition),
    aliases={
        "serviceid": "service_id",
        "scriptargs": "args",
        "dockercontainerid": "docker_container_id",
        "tlsskipverify": "tls_skip_verify",
        "deregistercriticalserviceafter": "deregister_critical_service_after",
    },
    whole=True,
)
_BLOCKS[services.ExposeConfig] = BlockKind(_keys(services.ExposeConfig) | {"port": INT})
_BLOCKS[services.Upstream] = BlockKind(_keys(services.Upstream) | {DESTINATION_PORT.key: STRING})
_BLOCKS[services.ConnectProxyConfig] = BlockKind(
    _keys(services.ConnectProxyConfig) | {LOCAL_SERVICE_PORTS.key: OPAQUES}
)
# A sidecar is a service within a service, to any depth: the description must contain itself.
_SERVICE_KEYS: dict[str, ValueKind] = {}
SERVICE = _BLOCKS[services.ServiceDefinition] = BlockKind(_SERVICE_KEYS, whole=True)
_SERVICE_KEYS |= _keys(services.ServiceDefinition) | {AI.key: OPAQUE}
