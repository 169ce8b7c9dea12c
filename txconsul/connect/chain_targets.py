"""
Resolves the ends of discovery chains: the instances for requests, and how to connect to them.

Source: Consul's documentation of service resolvers. The error messages are Consul's.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import replace

from txconsul.connect.chain_config_entries import PROXY_DEFAULTS, Entries
from txconsul.errors import InvalidRequest
from txconsul.language.duration import SECOND
from txconsul.language.go.quote import quote
from txconsul.records.catalog.services import MeshGatewayConfig, TransparentProxyConfig
from txconsul.records.config_entry.base import ConfigEntry, as_kind
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry, ServiceResolverSubset
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.mesh.discovery_chain import (
    DiscoveryFailover,
    DiscoveryGraphNode,
    DiscoveryResolver,
    DiscoveryTarget,
)

_CONNECT_TIMEOUT = 5 * SECOND


class ChainTarget(NamedTuple):
    """A group of instances."""

    service: str
    subset: str = ""
    datacenter: str = ""
    peer: str = ""

    @property
    def id(self) -> str:
        """The target's id, in Consul's form."""
        if self.peer:
            return f"{self.service}.default.default.external.{self.peer}"
        subset = f"{self.subset}." if self.subset else ""
        return f"{subset}{self.service}.default.default.{self.datacenter}"

    @property
    def sni(self) -> str:
        """The first part of its server name for TLS."""
        subset = f"{self.subset}." if self.subset else ""
        return f"{subset}{self.service}.default.{self.datacenter}"


class ChainParameters(NamedTuple):
    """
    The parameters of a chain in addition to config entries.

    @ivar datacenter: of the proxy.
    @ivar trust_domain: of the mesh.
    @ivar protocol, connect_timeout, mesh_gateway: override the config entries; in ns, and the mode of mesh gateways.
    @ivar is_validation: whether the chain decides which entries are refused. All servers must refuse the same ones, so
        a local resolver's redirect and default subset then apply to a peer's service of the same name, as in Consul.
    """

    datacenter: str = "dc1"
    trust_domain: str = ""
    protocol: str = ""
    connect_timeout: int = 0
    mesh_gateway: str = ""
    is_validation: bool = False


#: Chains are validated for a datacenter with this name, because the rules are the same in all.
ANYWHERE = ChainParameters(is_validation=True)


def missing_protocol_hint(read: Callable[[str, str], ConfigEntry | None], service: str) -> str:
    """Return a hint for an error if C{service-defaults} without a protocol make a service TCP; else an empty text."""
    own = as_kind(read(ServiceConfigEntry.KIND, service), ServiceConfigEntry)
    common = as_kind(read(*PROXY_DEFAULTS), ProxyConfigEntry) if own and not own.protocol else None
    if common is None or common.protocol.lower() in ("", "tcp"):
        return ""
    return (
        f'. The service-defaults of {quote(service)} have no Protocol, which means "tcp" in spite of proxy-defaults.'
        f" Add Protocol = {quote(common.protocol)}"
    )


class ChainTargets:
    """
    Collects the ends of one chain.

    @ivar protocol: the common protocol of the services so far.
    @ivar protocol_sources: the kinds of the entries that it is taken from.
    @ivar protocol_hint: for the end of an error, if a service has lost the protocol of C{proxy-defaults}.
    @ivar nodes: the resolver nodes by key.
    @ivar targets: the targets by id.
    @ivar customized: the names of the fields of the L{ChainParameters} that had an effect.
    """

    def __init__(self, chain: str, entries: Entries, setting: ChainParameters) -> None:
        """@param chain: its name, for errors."""
        self.protocol = self.protocol_hint = ""
        self.protocol_sources: set[str] = set()
        self.nodes: dict[str, DiscoveryGraphNode] = {}
        self.targets: dict[str, DiscoveryTarget] = {}
        self.customized: set[str] = set()
        self._peered: dict[tuple[str, str], ChainTarget] = {}
        self._chain = chain
        self._entries = entries
        self._setting = setting
        self._defaults = as_kind(entries.get(PROXY_DEFAULTS), ProxyConfigEntry) or ProxyConfigEntry()

    def _entry[E: ConfigEntry](self, kind: type[E], name: str) -> E | None:
        return as_kind(self._entries.get((kind.KIND, name)), kind)

    def _stays_at_peer(self, place: ChainTarget) -> bool:
        """Return whether a target is a peer's, to which no local redirect or default subset applies."""
        return bool(place.peer) and not self._setting.is_validation

    def record_protocol(self, service: str) -> None:
        """
        Record the protocol of one of the chain's services.

        @raise InvalidRequest: it differs from the others.
        """
        defaults = self._entry(ServiceConfigEntry, service) or self._defaults
        self.protocol_sources.add(defaults.KIND)
        protocol = defaults.protocol.lower() or "tcp"
        self.protocol_hint = self.protocol_hint or missing_protocol_hint(lambda *key: self._entries.get(key), service)
        if self.protocol and protocol != self.protocol:
            raise InvalidRequest(
                f"discovery chain {quote(self._chain)} uses inconsistent protocols;"
                f" service {quote(service)} has {quote(protocol)} which is not {quote(self.protocol)}"
                + self.protocol_hint
            )
        self.protocol = protocol

    def resolver_node(self, service: str, subset: str = "") -> str:
        """
        Return the key of the resolver node for a service, after redirects.

        @raise InvalidRequest: it cannot be resolved.
        """
        place, resolver = self._follow_redirects(ChainTarget(service, subset, self._setting.datacenter))
        key = f"resolver:{place.id}"
        if resolver is not None:
            chain_resolver = self._add_target(place, resolver)
            node = DiscoveryGraphNode(
                type="resolver", name=place.id, resolver=chain_resolver, load_balancer=resolver.load_balancer
            )
            self.nodes[key] = node  # so that a target that fails over to this one finds it
            failover = self._failover(place, resolver)
            if failover is not None:
                self.nodes[key] = replace(node, resolver=replace(chain_resolver, failover=failover))
        return key

    def _follow_redirects(self, place: ChainTarget) -> tuple[ChainTarget, ServiceResolverConfigEntry | None]:
        """
        Follow the redirects of service resolvers, starting at the target C{place}.
        @return: the final target and its resolver; the resolver is None if the target already has a node.
        """
        order: list[str] = []
        while f"resolver:{place.id}" not in self.nodes:
            if not place.peer:
                self.record_protocol(place.service)
            resolver = self._entry(ServiceResolverConfigEntry, place.service)
            if resolver is None:
                return place, ServiceResolverConfigEntry(name=place.service)
            if self._stays_at_peer(place):
                return place, resolver
            order.append(place.id)
            if place.id in order[:-1]:
                raise InvalidRequest(f"detected circular resolver redirect: [{' -> '.join(order)}]")
            target = self._redirect(place, resolver)
            if target == place:
                return place, resolver
            place = target
        return place, None

    def _redirect(self, place: ChainTarget, resolver: ServiceResolverConfigEntry) -> ChainTarget:
        """Return the target after the resolver's redirect or default subset; C{place} itself if neither applies."""
        to = resolver.redirect
        if to is not None:
            target = self._rewrite(place, to.service, to.service_subset, to.datacenter, to.peer)
            if target != place:
                return target
        if not place.subset and resolver.default_subset:
            return self._rewrite(place, subset=resolver.default_subset)
        return place

    def _rewrite(
        self, place: ChainTarget, service: str = "", subset: str = "", datacenter: str = "", peer: str = ""
    ) -> ChainTarget:
        """Return the target C{place} with the given parts replaced. A change of service drops the old subset."""
        other = service and service != place.service
        service, subset = service or place.service, subset or ("" if other else place.subset)
        if peer:  # an imported service has no subsets, but Consul validates the previous one
            subset = subset if self._setting.is_validation else ""
            return self._peered.setdefault((service, peer), ChainTarget(service, subset, peer=peer))
        return ChainTarget(service, subset, datacenter or place.datacenter or self._setting.datacenter)

    def _failover(self, place: ChainTarget, resolver: ServiceResolverConfigEntry) -> DiscoveryFailover | None:
        """
        Add a target's failover targets to the chain, and return them in order. They have no failover of their own.
        """
        rules = resolver.failover or {}
        rule = rules.get(place.subset, rules.get("*"))
        if rule is None:
            return None
        service, subset = rule.service, rule.service_subset
        if rule.datacenters:
            candidates = [self._rewrite(place, service, subset, datacenter) for datacenter in rule.datacenters]
        elif rule.targets:
            candidates = [
                self._rewrite(place, to.service, to.service_subset, to.datacenter, to.peer) for to in rule.targets
            ]
        else:
            candidates = [self._rewrite(place, service, subset)]
        targets = []
        for other in candidates:
            if other == place:
                continue
            try:
                other, its_resolver = self._follow_redirects(other)
                if its_resolver is not None:
                    self._add_target(other, its_resolver)
            except InvalidRequest:
                if self._stays_at_peer(place):  # validation may have checked the default subset's rule instead
                    continue
                raise
            targets.append(other.id)
        return (
            DiscoveryFailover(policy=rule.policy or self._defaults.failover_policy, targets=tuple(targets))
            if targets
            else None
        )

    def _add_target(self, place: ChainTarget, resolver: ServiceResolverConfigEntry) -> DiscoveryResolver:
        """Add the target C{place} to C{self.targets}, and return the resolver record that points to it."""
        subset = ServiceResolverSubset()
        if place.subset:
            if not resolver.has_subset(place.subset):
                raise InvalidRequest(
                    f"service {quote(place.service)} does not have a subset named {quote(place.subset)}"
                )
            subset = (resolver.subsets or {})[place.subset]
        timeout = self._apply_override("connect_timeout", max(resolver.connect_timeout, 0) or _CONNECT_TIMEOUT)
        name = "" if place.peer else f"{place.sni}.internal.{self._setting.trust_domain}"
        defaults = self._entry(ServiceConfigEntry, place.service) or ServiceConfigEntry()
        sni, mode, directly = defaults.external_sni, "", False
        if sni:
            if not self._stays_at_peer(place):
                _check_external(place.service, resolver)
        else:
            proxy_defaults = self._defaults
            mode = self._apply_override("mesh_gateway", defaults.mesh_gateway.mode or proxy_defaults.mesh_gateway.mode)
            directly = defaults.transparent_proxy.dialed_directly or proxy_defaults.transparent_proxy.dialed_directly
        self.targets[place.id] = DiscoveryTarget(
            id=place.id,
            service=place.service,
            service_subset=place.subset,
            datacenter=place.datacenter,
            peer=place.peer,
            connect_timeout=timeout,
            subset=subset,
            external=bool(sni),
            sni=sni or name,
            name=name,
            mesh_gateway=MeshGatewayConfig(mode=mode),
            transparent_proxy=TransparentProxyConfig(dialed_directly=directly),
            prioritize_by_locality=None
            if place.peer
            else resolver.prioritize_by_locality or self._defaults.prioritize_by_locality,
        )
        return DiscoveryResolver(
            default=resolver.is_empty,
            target=place.id,
            connect_timeout=timeout,
            request_timeout=resolver.request_timeout,
        )

    def _apply_override[T](self, what: str, configured: T) -> T:
        """Return the proxy's override of a setting if it has one, else the value from the config entries."""
        other: T = getattr(self._setting, what)
        if not other or other == configured:
            return configured
        self.customized.add(what)
        return other


def _check_external(service: str, resolver: ServiceResolverConfigEntry) -> None:
    """@raise InvalidRequest: subsets or redirects are defined for a service outside the mesh."""
    for what, value in (
        ("redirects", resolver.redirect),
        ("subsets", resolver.subsets),
        ("failover", resolver.failover),
    ):
        if value:
            raise InvalidRequest(
                f"service {quote(service)} has an external SNI set; cannot define {what} for external services"
            )
