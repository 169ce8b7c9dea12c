"""
Summaries of services, computed from their instances.

The checks of a service's proxies count as its own. A service with a proxy is included even if it is not registered
itself.

Source: Consul's internal UI endpoints.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct

from txconsul.basics.steps import Steps
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import CRITICAL, PASSING, WARNING
from txconsul.records.ui import GatewayConfig, ServiceListing, ServiceSummary

#: The key in an instance's metadata for the program that registered it.
_EXTERNAL_SOURCE = "external-source"
#: Checks that are added up in one step. An instance counts as ten more.
STEP_CHECKS = 1000


class ServiceTotals(Struct, gc=False):
    """
    The collected data of one service.

    A list of all services has tens of thousands of these. They use dicts instead of sets, because the garbage collector
    skips a dict of strings.
    """

    name: str
    kind: str = ""
    peer: str = ""
    count: int = 0
    has_proxy: bool = False
    transparent_proxies: int = 0
    _opaque_proxies: int = 0
    _datacenter: str = ""
    _native: bool = False
    _checks: dict[tuple[str, str], str] = {}
    _nodes: dict[str, None] = {}
    _sources: dict[str, None] = {}
    _tags: dict[str, None] = {}

    @property
    def size(self) -> int:
        """The number of its checks and nodes."""
        return len(self._checks) + len(self._nodes)

    def add(self, instance: CheckServiceNode) -> None:
        """Add an instance."""
        node, service = instance.node, instance.service
        assert node is not None and service is not None
        self.kind = service.kind
        self._datacenter = node.datacenter
        self.count += 1
        self._nodes[node.node] = None
        self._native = self._native or service.connect.native
        for tag in service.tags or ():
            self._tags[tag] = None
        if service.meta and (source := service.meta.get(_EXTERNAL_SOURCE)):
            self._sources[source] = None
        self._add_checks(instance)

    def add_proxy(self, instance: CheckServiceNode, service: NodeService) -> None:
        """Add an instance of its proxy."""
        self.has_proxy = True
        if service.proxy.mode == "transparent":
            self.transparent_proxies += 1
        else:
            self._opaque_proxies += 1
        self._add_checks(instance)

    def _add_checks(self, instance: CheckServiceNode) -> None:
        assert instance.node is not None
        node, self.peer = instance.node.node, instance.node.peer_name
        for check in instance.checks or ():
            self._checks[node, check.check_id] = check.status

    def summary(self, kind: type[ServiceSummary] = ServiceSummary, **more: object) -> ServiceSummary:
        """
        Return the summary.

        @param kind: the record class.
        @param more: additional fields of that record.
        """
        statuses = [*self._checks.values()]
        return kind(
            checks_critical=statuses.count(CRITICAL),
            checks_passing=statuses.count(PASSING),
            checks_warning=statuses.count(WARNING),
            connect_native=self._native,
            datacenter=self._datacenter,
            external_sources=tuple(self._sources) or None,
            instance_count=self.count,
            kind=self.kind,
            name=self.name,
            nodes=tuple(sorted(self._nodes)) or None,
            tags=tuple(sorted(self._tags)) or None,
            transparent_proxy=bool(self.transparent_proxies and not self._opaque_proxies),
            **more,  # type: ignore[arg-type]
        )


class Summaries:
    """
    Collects the data of services from instances.

    @ivar by_name: the data of each service.
    """

    def __init__(self) -> None:
        self.by_name: dict[str, ServiceTotals] = {}

    def add(self, instances: Iterable[CheckServiceNode]) -> None:
        """Add instances."""
        for instance in instances:
            service = instance.service
            assert service is not None
            self._totals_of(service.service).add(instance)
            if service.kind == "connect-proxy":
                self._totals_of(service.proxy.destination_service_name).add_proxy(instance, service)

    def add_in_steps(self, instances: Iterable[CheckServiceNode]) -> Steps[None]:
        """Add instances in steps. Each instance has all checks of its node, which may be thousands."""
        count = 0
        for instance in instances:
            self.add((instance,))
            count += 10 + len(instance.checks or ())
            if count >= STEP_CHECKS:
                count = 0
                yield

    def _totals_of(self, name: str) -> ServiceTotals:
        there = self.by_name.get(name)
        if there is None:
            there = self.by_name[name] = ServiceTotals(name)
        return there


def summarize(instances: Iterable[CheckServiceNode]) -> dict[str, ServiceTotals]:
    """Collect the data of each service from these instances, by name."""
    summaries = Summaries()
    summaries.add(instances)
    return summaries.by_name


def listing_summary(totals: ServiceTotals, is_linked: bool = False, behind: int = 0) -> ServiceSummary:
    """
    The summary of a service for the UI's list of all services.

    @param is_linked: whether it has gateways.
    @param behind: the number of services of this gateway.
    """
    return totals.summary(
        ServiceListing,
        connected_with_gateway=is_linked and totals.count > 0,
        connected_with_proxy=totals.has_proxy,
        gateway_config=GatewayConfig(associated_service_count=behind),
        peer_name=totals.peer,
    )
