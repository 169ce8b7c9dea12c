"""
All kinds of config entries.

A new kind needs a row in L{KINDS}, and a record such as this::

    class ExampleConfigEntry(ConfigEntry, frozen=True):
        KIND: ClassVar[str] = "example"
        READ: ClassVar[str] = ""  # which permission reads it, and WRITE, which one changes it

        kind: str = ""
        name: str = ""

        def normalize(self) -> ExampleConfigEntry: ...  # with defaults, as it is stored
        def validate(self) -> None: ...  # raises InvalidRequest

The HTTP API, the command line, RPC, the log, snapshots, and reading JSON and HCL follow from the record. If the entry
refers to other entries, check that in L{txconsul.state.mesh.config_entries}.
C{tests/records/codec/test_config_entry.py} tests all kinds.

What Consul 1.21 lacks is accepted only while all servers know it. Declare that with the mark C{NEWER} on a field,
C{IS_NEWER = True} on a kind, or the method C{newer_values} for new values of an old field.

Source: the constants for kinds in Consul's package structs.
"""

from __future__ import annotations

from txconsul.errors import InvalidRequest
from txconsul.records.config_entry.api_gateway import APIGatewayConfigEntry, BoundAPIGatewayConfigEntry
from txconsul.records.config_entry.api_gateway_routes import HTTPRouteConfigEntry, TCPRouteConfigEntry
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.certificates import FileSystemCertificateConfigEntry, InlineCertificateConfigEntry
from txconsul.records.config_entry.exported_services import ExportedServicesConfigEntry
from txconsul.records.config_entry.ingress_gateway import IngressGatewayConfigEntry
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry
from txconsul.records.config_entry.jwt_provider import JWTProviderConfigEntry
from txconsul.records.config_entry.mesh import MeshConfigEntry
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.rate_limits import GlobalRateLimitConfigEntry, RateLimitIPConfigEntry
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.config_entry.router import ServiceRouterConfigEntry
from txconsul.records.config_entry.sameness_group import SamenessGroupConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.config_entry.splitter import ServiceSplitterConfigEntry
from txconsul.records.config_entry.terminating_gateway import TerminatingGatewayConfigEntry

#: Name -> record. Other kinds are refused, and stop a server that finds them in the log.
KINDS: dict[str, type[ConfigEntry]] = {
    record.KIND: record
    for record in (
        APIGatewayConfigEntry,
        BoundAPIGatewayConfigEntry,
        ExportedServicesConfigEntry,
        FileSystemCertificateConfigEntry,
        GlobalRateLimitConfigEntry,
        HTTPRouteConfigEntry,
        IngressGatewayConfigEntry,
        InlineCertificateConfigEntry,
        JWTProviderConfigEntry,
        MeshConfigEntry,
        ProxyConfigEntry,
        RateLimitIPConfigEntry,
        SamenessGroupConfigEntry,
        ServiceConfigEntry,
        ServiceIntentionsConfigEntry,
        ServiceResolverConfigEntry,
        ServiceRouterConfigEntry,
        ServiceSplitterConfigEntry,
        TCPRouteConfigEntry,
        TerminatingGatewayConfigEntry,
    )
}


def record_of(kind: str) -> type[ConfigEntry]:
    """
    Return the record class for a kind of config entry.

    @raise InvalidRequest: there is no such kind.
    """
    record = KINDS.get(kind)
    if record is None:
        raise InvalidRequest(f"invalid config entry kind: {kind}")
    return record
