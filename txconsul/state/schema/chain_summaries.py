"""
Caches what the validation of config entries needs to know about discovery chains, so that a write compiles only the
chains that it touches.

Consul compiles the chains of all intentions for most writes, and refuses the write if any of them is invalid. A stored
chain can be invalid, for example after a write whose name differs in case. To give the same results, the cache also
knows these. It is derived from the entries alone, so it does not matter when a server fills it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from txconsul.basics.steps import Steps
from txconsul.connect.chain_config_entries import CHAIN_KINDS, DEFAULTS, PROXY_DEFAULTS, Entries, Read
from txconsul.connect.discovery_chain import Chain
from txconsul.errors import InvalidRequest
from txconsul.records.config_entry.base import HTTP_LIKE, ConfigEntry
from txconsul.records.config_entry.exported_services import ExportedServicesConfigEntry
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.state.db.table import Index

INTENTIONS = ServiceIntentionsConfigEntry.KIND
_EXPORTS = ("exported-services", "default")

#: The kind of an entry, and its name in lower case.
EntryKey = tuple[str, str]


class ChainSummary(NamedTuple):
    """
    A valid discovery chain.

    @ivar is_routed: whether it starts with a router or a splitter.
    @ivar export_problem: why it cannot be exported to a peer; empty if it can.
    """

    protocol: str
    is_routed: bool = False
    export_problem: str = ""


class ChainSummaries:
    """
    Follows the table of config entries. Call L{update_in_steps} before reading. Sets of names are in lower case.

    @ivar invalid: the services whose chain does not compile, has the wrong protocol for their intentions, or may be
        exported although it is not exportable.
    @ivar not_exportable: the services whose chain leads to another datacenter or to a peer.
    """

    def __init__(self, rows: Mapping[EntryKey, ConfigEntry]) -> None:
        self.invalid: set[str] = set()
        self.not_exportable: set[str] = set()
        self._rows = rows
        #: Routers, splitters and resolvers, by the services to which they send requests.
        self._by_target: Index[EntryKey, ConfigEntry] = Index(
            lambda key, entry: tuple({name.lower(): None for name in entry.related_services})
        )
        #: By name, then by its spelling. The protocol is empty if it is that of C{proxy-defaults}.
        self._summaries: dict[str, dict[str, ChainSummary]] = {}
        #: Chains in which only some services have C{service-defaults}.
        self._mixed: set[str] = set()
        #: The entries that have changed since the last update.
        self._changed: set[EntryKey] = set()
        self._unverified: set[str] = set()
        self._exported: set[str] = set()

    def move(self, key: EntryKey, before: ConfigEntry | None, after: ConfigEntry | None) -> None:
        if key[0] in CHAIN_KINDS:
            self._by_target.move(key, before, after)
        if key[0] == INTENTIONS:
            self._unverified.add(key[1])
        elif key == _EXPORTS:
            self._exported = {name.lower() for name in exported_names(after)}
            self._unverified |= self.not_exportable
        elif affects_chains(key[0], before, after):
            self._changed.add(key)

    def update_in_steps(self) -> Steps[None]:
        """Catch up with the changes of the table, in steps. The table must not change between them."""
        stale = self.affected_services([name for kind, name in self._changed if kind != PROXY_DEFAULTS[0]])
        if PROXY_DEFAULTS in self._changed:
            stale |= self._mixed
            self._unverified |= self.services_using_default(default_protocol(self._read))
        for name in stale:
            self._summaries.pop(name, None)
        self._mixed -= stale
        self._changed.clear()
        self._unverified |= stale
        while self._unverified:
            self._verify(self._unverified.pop())
            yield

    def _read(self, kind: str, name: str) -> ConfigEntry | None:
        return self._rows.get((kind, name.lower()))

    def _verify(self, name: str) -> None:
        self.invalid.discard(name)
        self.not_exportable.discard(name)
        for kind in (*CHAIN_KINDS, INTENTIONS):
            entry = self._rows.get((kind, name))
            if entry is None:
                continue
            try:
                summary = self.cached_summary(entry.entry_name, self._read) or self._compile(entry.entry_name)
            except InvalidRequest:
                self.invalid.add(name)
                continue
            if summary.export_problem:
                self.not_exportable.add(name)
                if name in self._exported or "*" in self._exported:
                    self.invalid.add(name)
            is_http = summary.protocol in HTTP_LIKE
            if not is_http and isinstance(entry, ServiceIntentionsConfigEntry) and has_permissions(entry):
                self.invalid.add(name)

    def affected_services(self, names: list[str]) -> set[str]:
        """Return these services, and those whose chains may lead to them."""
        touched, todo = {*names}, [*names]
        while todo:
            sources = {source for _, source in self._by_target.keys(todo.pop())} - touched
            touched |= sources
            todo += sources
        return touched

    def mixed_protocol_services(self) -> set[str]:
        """Return the services whose chains must be compiled again for another default protocol."""
        return {*self._mixed}

    def services_using_default(self, protocol: str) -> set[str]:
        """Return the services that may become valid or invalid if this becomes the default protocol."""
        names = self._mixed | self.invalid
        if protocol not in HTTP_LIKE:
            rows = self._rows
            names.update(self._summaries)
            names.update([name for kind, name in rows if kind == INTENTIONS and (DEFAULTS, name) not in rows])
        return names

    def cached_summary(self, service: str, read: Read) -> ChainSummary | None:
        """
        Return the summary of a valid chain; None if the chain must be compiled.

        @param read: the entries. They may differ from the table only in ways that do not touch this chain.
        """
        summary = self._summaries.get(service.lower(), {}).get(service)
        if summary is None:
            return None if not service or has_chain_entries(service, read) else _plain_summary(service, read)
        protocol = summary.protocol or default_protocol(read)
        if summary.is_routed and protocol not in HTTP_LIKE:
            return None
        return ChainSummary(protocol, summary.is_routed, summary.export_problem)

    def _compile(self, service: str) -> ChainSummary:
        """
        Compile a stored chain, and cache its summary.

        @raise InvalidRequest: it is invalid.
        """
        chain, name = Chain(service, self._read), service.lower()
        summary = summary_of(chain)
        if len(chain.protocol_sources) > 1:
            self._mixed.add(name)
        uses_default = DEFAULTS not in chain.protocol_sources
        self._summaries.setdefault(name, {})[service] = summary._replace(protocol="") if uses_default else summary
        return summary


def summary_of(chain: Chain) -> ChainSummary:
    """The summary of a compiled chain."""
    return ChainSummary(chain.protocol, not chain.start.startswith("resolver:"), export_problem(chain.entries))


def _plain_summary(service: str, read: Read) -> ChainSummary:
    defaults = read(DEFAULTS, service)
    return ChainSummary(default_protocol(read) if defaults is None else _protocol(defaults))


def has_chain_entries(service: str, read: Read) -> bool:
    """Whether a service has a router, a splitter or a resolver."""
    return any(read(kind, service) is not None for kind in CHAIN_KINDS)


def default_protocol(read: Read) -> str:
    """The protocol of services without C{service-defaults}."""
    return _protocol(read(*PROXY_DEFAULTS))


def _protocol(defaults: ConfigEntry | None) -> str:
    return (isinstance(defaults, (ProxyConfigEntry, ServiceConfigEntry)) and defaults.protocol.lower()) or "tcp"


def affects_chains(kind: str, before: ConfigEntry | None, after: ConfigEntry | None) -> bool:
    """Whether the change of an entry can change the summary of a chain, or make it invalid."""
    if kind == PROXY_DEFAULTS[0]:
        return _protocol(before) != _protocol(after)
    if isinstance(before, ServiceConfigEntry) and isinstance(after, ServiceConfigEntry):
        return (_protocol(before), before.external_sni) != (_protocol(after), after.external_sni)
    return kind == DEFAULTS or kind in CHAIN_KINDS


def has_permissions(entry: ServiceIntentionsConfigEntry) -> bool:
    """Whether it has rules about the content of requests (L7 permissions)."""
    return entry.name != "*" and any(source.permissions for source in entry.sources or () if source is not None)


def exported_names(entry: ConfigEntry | None) -> set[str]:
    """The names that an C{exported-services} entry, or None, exports to some peer; maybe the wildcard."""
    services = (entry.services or ()) if isinstance(entry, ExportedServicesConfigEntry) else ()
    return {service.name for service in services if any(consumer.peer_name for consumer in service.consumers or ())}


def export_problem(entries: Entries) -> str:
    """What leads to another datacenter or to a peer in the entries of a chain; empty for nothing."""
    for entry in entries.values():
        problem = _resolver_export_problem(entry) if isinstance(entry, ServiceResolverConfigEntry) else ""
        if problem:
            return problem
    return ""


def _resolver_export_problem(resolver: ServiceResolverConfigEntry) -> str:
    redirect = resolver.redirect
    if redirect is not None and redirect.datacenter:
        return "cross-datacenter resolver redirect"
    if redirect is not None and redirect.peer:
        return "cross-peer resolver redirect"
    for rule in (resolver.failover or {}).values():
        if rule.datacenters or any(target.datacenter for target in rule.targets or ()):
            return "cross-datacenter failover"
    return ""
