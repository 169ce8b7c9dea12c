"""Names the fields of a config entry in the log that are accepted, as by Consul's Community Edition, but never used."""

from __future__ import annotations

from collections.abc import Iterator

from twisted.logger import Logger

from txconsul.language.go.quote import quote
from txconsul.records.config_entry.api_gateway import APIGatewayConfigEntry
from txconsul.records.config_entry.api_gateway_routes import HTTPRouteConfigEntry
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.exported_services import ExportedServicesConfigEntry
from txconsul.records.config_entry.rate_limits import GlobalRateLimitConfigEntry, RateLimitIPConfigEntry
from txconsul.records.config_entry.router import ServiceRouteDestination, ServiceRouterConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.config_entry.splitter import ServiceSplit, ServiceSplitterConfigEntry

_log = Logger("txconsul.config_entry")


def log_unused_fields(entry: ConfigEntry) -> None:
    """@param entry: as it was sent, since normalization removes some of these fields."""
    if names := sorted({name for name, value in _unused_fields(entry) if value not in ("", "default")}):
        _log.warn(
            "Fields of a config entry have no effect kind={kind} name={name}: {fields}",
            kind=entry.KIND,
            name=quote(entry.entry_name),
            fields=", ".join(names),
        )


def _unused_fields(entry: ConfigEntry) -> Iterator[tuple[str, str]]:
    """Yield the path and value of each field of an entry that is accepted but never used."""
    if isinstance(entry, ServiceRouterConfigEntry):
        for route in entry.routes or ():
            yield from _tenancy("Routes.Destination", route.destination or ServiceRouteDestination())
    elif isinstance(entry, ServiceSplitterConfigEntry):
        for split in entry.splits or ():
            yield from _tenancy("Splits", split)
    elif isinstance(entry, GlobalRateLimitConfigEntry) and entry.config and not entry.config.priority:
        yield "Config (it needs Priority = true)", "set"
    elif isinstance(entry, RateLimitIPConfigEntry):
        yield from ((name, "set") for name in entry.fields_without_effect())
    elif isinstance(entry, ExportedServicesConfigEntry):
        for service in entry.services or ():
            yield "Services.Namespace", service.namespace
            yield from (("Services.Consumers.Partition", consumer.partition) for consumer in service.consumers or ())
    elif isinstance(entry, APIGatewayConfigEntry):
        for listener in entry.listeners or ():
            for certificate in listener.tls.certificates or ():
                yield "Listeners.TLS.Certificates.SectionName", certificate.section_name
            if listener.protocol.lower() == "tcp":
                yield "Listeners.MaxRequestHeadersKB", str(listener.max_request_headers_kb or "")
        if entry.ext_authz:
            yield "ExtAuthz.Enabled", "false"  # true is refused
    elif isinstance(entry, HTTPRouteConfigEntry):
        if any(filters.ext_authz for rule in entry.rules or () for filters in rule.all_filters):
            yield "Filters.ExtAuthz.Enabled", "false"
    elif isinstance(entry, ServiceConfigEntry) and entry.upstream_config and entry.upstream_config.defaults:
        yield "UpstreamConfig.Defaults.Peer", entry.upstream_config.defaults.peer


def _tenancy(path: str, target: ServiceRouteDestination | ServiceSplit) -> list[tuple[str, str]]:
    return [(f"{path}.Namespace", target.namespace), (f"{path}.Partition", target.partition)]
