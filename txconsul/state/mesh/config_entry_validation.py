"""
Checks whether a change of a config entry is consistent with the other entries.

Every server must refuse the same changes, so the rules and their order are Consul's.

Source: Consul's documentation of configuration entries. The error messages are Consul's.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property
from typing import TYPE_CHECKING

from txconsul.basics.steps import finish
from txconsul.connect.chain_config_entries import CHAIN_KINDS, PROXY_DEFAULTS, entries_of_chain
from txconsul.connect.chain_targets import missing_protocol_hint
from txconsul.connect.discovery_chain import Chain
from txconsul.errors import InvalidRequest, several
from txconsul.language.go.quote import quote
from txconsul.records.config_entry.base import HTTP_LIKE, ConfigEntry, as_kind
from txconsul.records.config_entry.ingress_gateway import IngressGatewayConfigEntry
from txconsul.records.config_entry.intentions import IntentionJWTRequirement, ServiceIntentionsConfigEntry
from txconsul.records.config_entry.jwt_provider import JWTProviderConfigEntry
from txconsul.records.config_entry.mesh import MeshConfigEntry
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.mesh.discovery_chain import DiscoveryTarget
from txconsul.state.schema.chain_summaries import (
    INTENTIONS,
    ChainSummary,
    affects_chains,
    default_protocol,
    export_problem,
    exported_names,
    has_chain_entries,
    has_permissions,
    summary_of,
)

if TYPE_CHECKING:
    from txconsul.state.schema.tables import Tables

#: Kinds of gateways that must not have the same name.
_RIVALS = {"ingress-gateway": "terminating-gateway", "terminating-gateway": "ingress-gateway"}
#: Kinds that do not affect any discovery chain.
_OUTSIDE_CHAINS = frozenset({"mesh"})
_DEFAULTS = (ProxyConfigEntry, ServiceConfigEntry)


class EntriesAfterChange:
    """
    The config entries as they would be after a change of one entry.

    @ivar kind: of the changed entry, and its C{name}.
    @ivar before: the present entry, and C{after}, the new one; None for no entry.
    """

    def __init__(self, tables: Tables, entry: ConfigEntry, *, deleted: bool) -> None:
        self._tables = tables
        self.summaries = tables.chain_summaries
        self._rows = tables.config_entries.rows
        self.kind, self.name = entry.KIND, entry.entry_name
        self.before = self.read_before(self.kind, self.name)
        self.after = None if deleted else entry

    def read(self, kind: str, name: str) -> ConfigEntry | None:
        """
        An entry as it would be after the change. As in Consul, a name in another letter case returns the present entry.
        """
        changed = kind == self.kind and name == self.name
        return self.after if changed else self.read_before(kind, name)

    def read_before(self, kind: str, name: str) -> ConfigEntry | None:
        """An entry as it is before the change."""
        return self._rows.get((kind, name.lower()))

    def present[E: ConfigEntry](self, kind: type[E]) -> list[E]:
        """The present entries of a kind."""
        return _of_kind([self._rows[key] for key in self._tables.config_entries_by_kind.keys(kind.KIND)], kind)

    def present_among(self, kind: str, names: set[str]) -> list[ConfigEntry]:
        """The present entries of a kind with one of these names, which are in lower case."""
        rows = self._rows
        return [rows[kind, name] for name in sorted([name for name in names if (kind, name) in rows])]

    @cached_property
    def exported(self) -> set[str]:
        """The names that are exported after the change; see L{exported_names}."""
        return exported_names(self.read("exported-services", "default"))

    def entries_routing_to(self, service: str) -> list[ConfigEntry]:
        """The present entries that route requests to a service."""
        return [self._rows[key] for key in self._tables.config_entries_by_service.keys(service)]


def _of_kind[E: ConfigEntry](entries: Iterable[ConfigEntry], kind: type[E]) -> list[E]:
    return [entry for entry in entries if isinstance(entry, kind)]


def check_change(change: EntriesAfterChange) -> None:
    """@raise InvalidRequest: the change is inconsistent with other entries."""
    after = change.after
    if isinstance(after, _DEFAULTS):
        _check_mutual_tls(change, after.mutual_tls_mode)
    rival = _RIVALS.get(change.kind)
    if rival is not None and change.read_before(rival, change.name) is not None:
        raise InvalidRequest(
            f"cannot create a {quote(change.kind)} config entry with name {quote(change.name)},"
            f" a {quote(rival)} config entry with that name already exists"
        )
    if isinstance(after, ServiceIntentionsConfigEntry):
        _check_providers(change, after)
    if change.kind == "jwt-provider" and after is None and change.before is not None:
        _check_provider_unused(change, change.before.entry_name)
    if change.kind not in _OUTSIDE_CHAINS:
        _check_chains(change)


def _check_mutual_tls(change: EntriesAfterChange, mode: str) -> None:
    before = change.before
    if mode != "permissive" or (isinstance(before, _DEFAULTS) and before.mutual_tls_mode == mode):
        return
    mesh = as_kind(change.read_before("mesh", "mesh"), MeshConfigEntry)
    if mesh is None or not mesh.allow_enabling_permissive_mutual_tls:
        raise InvalidRequest(
            "cannot set MutualTLSMode=permissive"
            " because AllowEnablingPermissiveMutualTLS=false in the mesh config entry"
        )


def _jwt_providers(entry: ServiceIntentionsConfigEntry) -> list[str]:
    """Names of the JWT providers that an entry requires."""
    requirements: list[IntentionJWTRequirement | None] = [entry.jwt]
    for source in entry.sources or ():
        if source is not None and source.permissions:
            requirements += [permission.jwt for permission in source.permissions if permission is not None]
    provider_names = [
        provider.name
        for jwt in requirements
        if jwt is not None
        for provider in jwt.providers or ()
        if provider is not None
    ]
    return list(dict.fromkeys(provider_names))


def _check_providers(change: EntriesAfterChange, entry: ServiceIntentionsConfigEntry) -> None:
    known = {provider.entry_name for provider in change.present(JWTProviderConfigEntry)}
    missing = [name for name in _jwt_providers(entry) if name not in known]
    if missing:
        raise InvalidRequest(
            several([f"Referenced JWT Provider does not exist. Provider Name: {name}" for name in missing])
        )


def _check_provider_unused(change: EntriesAfterChange, provider: str) -> None:
    for entry in change.present(ServiceIntentionsConfigEntry):
        if provider in _jwt_providers(entry):
            raise InvalidRequest(
                "cannot delete jwt provider config entry referenced by an intention."
                f" Provider name: {provider}, intention name: {entry.name}"
            )


# ---- discovery chains ----


def _check_chains(change: EntriesAfterChange) -> None:
    """Check the discovery chains that Consul checks, except those that are valid and that the change does not touch."""
    summaries = change.summaries
    finish(summaries.update_in_steps())
    if change.kind == "exported-services":
        if change.after is not None:
            _check_exports(change)
        return
    after = change.after
    touched = _affected_services(change)
    services: dict[str, None] = {}
    gateways: list[IngressGatewayConfigEntry] = []
    intentions: list[ServiceIntentionsConfigEntry] = []
    if change.kind in (INTENTIONS, "ingress-gateway"):
        if after is None:
            return
        intentions = _of_kind([after], ServiceIntentionsConfigEntry)
        gateways = _of_kind([after], IngressGatewayConfigEntry)
    elif change.kind == "proxy-defaults":
        names = {*summaries.invalid}
        if affects_chains(change.kind, change.before, after):
            names |= summaries.services_using_default(default_protocol(change.read))
        services = {entry.entry_name: None for kind in CHAIN_KINDS for entry in change.present_among(kind, names)}
        gateways = change.present(IngressGatewayConfigEntry)
        intentions = _of_kind(change.present_among(INTENTIONS, names), ServiceIntentionsConfigEntry)
    else:
        names = summaries.invalid | touched | {change.name.lower()}
        intentions = _of_kind(change.present_among(INTENTIONS, names), ServiceIntentionsConfigEntry)
        services[change.name] = None
        for source in change.entries_routing_to(change.name):
            if source.KIND in CHAIN_KINDS:
                services[source.entry_name] = None
            elif isinstance(source, IngressGatewayConfigEntry):
                gateways.append(source)
    for gateway in gateways:
        services |= dict.fromkeys(gateway.related_services)
    # An untouched service without a router, splitter or resolver has a valid chain. There may be thousands.
    with_chains = {entry.name: None for entry in intentions if has_chain_entries(entry.name, change.read)}
    for entry in intentions:
        if (entry.name in with_chains or entry.name.lower() in touched or not entry.name) and has_permissions(entry):
            services[entry.name] = None
    services |= with_chains
    chains = {service: _check_chain(change, service, service.lower() in touched) for service in services}
    for gateway in gateways:
        _check_gateway(gateway, chains, change)
    # intentions without permissions are valid with every protocol, and most have none
    for entry in filter(has_permissions, intentions):
        protocol = (chains.get(entry.name) or _check_chain(change, entry.name, False)).protocol
        if protocol not in HTTP_LIKE:
            raise InvalidRequest(
                f"service {quote(entry.name)} has protocol {quote(protocol)},"
                " which is incompatible with L7 intentions permissions"
            )


def _affected_services(change: EntriesAfterChange) -> set[str]:
    """The services, in lower case, whose cached summaries may not hold after the change."""
    if not affects_chains(change.kind, change.before, change.after):
        return set()
    if change.kind == PROXY_DEFAULTS[0]:
        return change.summaries.mixed_protocol_services()
    return change.summaries.affected_services([change.name.lower()])


def _check_chain(change: EntriesAfterChange, service: str, is_touched: bool) -> ChainSummary:
    summary = None if is_touched else change.summaries.cached_summary(service, change.read)
    chain = None
    if summary is None:
        chain = Chain(service, change.read)
        summary = summary_of(chain)
    if summary.export_problem and _is_exported(change, service):
        raise _export_error(service, summary.export_problem)
    if chain is not None and chain.protocol not in HTTP_LIKE and _is_exported(change, service):
        _check_identities(change, chain)
    return summary


def _check_gateway(
    gateway: IngressGatewayConfigEntry, chains: dict[str, ChainSummary], change: EntriesAfterChange
) -> None:
    is_gateway_written = change.kind == gateway.KIND  # the gateway itself is written
    for listener in gateway.listeners or ():
        for service in listener.services or ():
            if service.name == "*":
                continue
            chain, protocol = chains[service.name], listener.protocol
            is_tolerated = protocol == "tcp" and not chain.is_routed and not is_gateway_written
            if chain.protocol != protocol and not is_tolerated:
                hint = missing_protocol_hint(change.read, service.name) if chain.protocol == "tcp" else ""
                need = hint and f", which the ingress-gateway {quote(gateway.name)} needs"
                raise InvalidRequest(
                    f"service {quote(service.name)} has protocol {quote(chain.protocol)},"
                    f" which does not match defined listener protocol {quote(protocol)}{hint}{need}"
                )


# ---- exported services ----


def _is_exported(change: EntriesAfterChange, service: str) -> bool:
    """Whether a service is exported to some peer after the change."""
    if service != "*" and service in change.exported:
        return True
    if "*" not in change.exported:
        return False
    if service == change.name:
        # as in Consul, the wildcard covers the name of any entry that is written, and of none that is deleted
        return change.after is not None
    entries = [change.read_before(kind, service) for kind in CHAIN_KINDS]
    return any(entry is not None and entry.entry_name == service for entry in entries)


def _check_exports(change: EntriesAfterChange) -> None:
    """@raise InvalidRequest: the chain of an exported service leads to other datacenters or peers."""
    names = change.summaries.invalid | change.summaries.not_exportable
    spellings = {entry.entry_name for kind in CHAIN_KINDS for entry in change.present_among(kind, names)}
    for service in sorted({*spellings, *change.exported, change.name}):
        if service.lower() in names and _is_exported(change, service):
            problem = export_problem(entries_of_chain(service, change.read))
            if problem:
                raise _export_error(service, problem)


def _export_error(service: str, problem: str) -> InvalidRequest:
    return InvalidRequest(f"peer exported service {quote(service)} contains {problem}")


def _check_identities(change: EntriesAfterChange, chain: Chain) -> None:
    """
    @raise InvalidRequest: a service without an HTTP protocol, which peers identify by its certificate, would get a
        target with another certificate.
    """
    present = Chain(chain.service, change.read_before)
    known = {(target.service, target.datacenter, target.peer) for target in _own_targets(present)}
    for target in sorted(_own_targets(chain), key=lambda target: target.id):
        if (target.service, target.datacenter, target.peer) not in known:
            raise InvalidRequest(
                f"peer exported service {quote(chain.service)} uses protocol={quote(chain.protocol)}"
                f" and cannot introduce new discovery chain targets like {quote(target.id)}"
            )


def _own_targets(chain: Chain) -> list[DiscoveryTarget]:
    """The targets of requests, without failover targets."""
    failovers = [node.resolver.failover for node in chain.nodes.values() if node.resolver is not None]
    others = {id for failover in failovers if failover is not None for id in failover.targets or ()}
    return [target for id, target in chain.targets.items() if id not in others]
