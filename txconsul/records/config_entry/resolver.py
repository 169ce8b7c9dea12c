"""
C{service-resolver} entries: the instances to which a service name resolves.

Source: Consul's documentation of service resolvers; Consul's type ServiceResolverConfigEntry.
"""

from __future__ import annotations

import re
from typing import Annotated, ClassVar

from txconsul.basics.steps import Steps, finish
from txconsul.errors import InvalidRequest
from txconsul.language.bexpr_grammar import BadExpression, parse
from txconsul.language.duration import format_duration
from txconsul.language.go.quote import quote
from txconsul.records.base import DURATION_TEXT, OMIT_JSON, Duration, Record, wire_name
from txconsul.records.config_entry.balancing import LoadBalancer, check_balancer
from txconsul.records.config_entry.base import ConfigEntry, refuse_if
from txconsul.records.config_entry.locality import (
    ServiceResolverFailoverPolicy,
    ServiceResolverPrioritizeByLocality,
    check_failover_policy,
    check_locality,
)

_SUBSET = re.compile(r"[a-z0-9](?:[a-z0-9-]*[a-z0-9])?")
_SUBSET_BYTES_MAX = 63


class ServiceResolverSubset(Record, frozen=True):
    """A subset of a service's instances: those that match C{filter} and, if requested, have only passing checks."""

    filter: Annotated[str, OMIT_JSON] = ""
    only_passing: Annotated[bool, OMIT_JSON] = False

    def mesh_filter(self) -> str:
        """Return the filter for instances in the mesh. A terminating gateway passes: it selects the subset itself."""
        # "or" has the lowest precedence. Parentheses would multiply the time that a Consul server needs for parsing.
        return self.filter and f'Service.Kind == "terminating-gateway" or {self.filter}'


class ServiceResolverFailoverTarget(Record, frozen=True):
    """A failover target."""

    datacenter: Annotated[str, OMIT_JSON] = ""
    namespace: Annotated[str, OMIT_JSON] = ""
    partition: Annotated[str, OMIT_JSON] = ""
    peer: Annotated[str, OMIT_JSON] = ""
    service: Annotated[str, OMIT_JSON] = ""
    service_subset: Annotated[str, OMIT_JSON] = ""


class ServiceResolverRedirect(ServiceResolverFailoverTarget, frozen=True):
    """The service to use instead. Namespace, partition and sameness group are of the Enterprise edition."""

    sameness_group: Annotated[str, OMIT_JSON] = ""


class ServiceResolverFailover(Record, frozen=True):
    """
    Where to find instances if none is healthy: another service or subset, other datacenters, or a list of targets.
    """

    datacenters: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    namespace: Annotated[str, OMIT_JSON] = ""
    policy: Annotated[ServiceResolverFailoverPolicy | None, OMIT_JSON] = None
    sameness_group: Annotated[str, OMIT_JSON] = ""
    service: Annotated[str, OMIT_JSON] = ""
    service_subset: Annotated[str, OMIT_JSON] = ""
    targets: Annotated[tuple[ServiceResolverFailoverTarget, ...] | None, OMIT_JSON] = None


class ServiceResolverConfigEntry(ConfigEntry, frozen=True):
    """
    The resolution of a service name.

    @ivar failover: by the name of the subset without healthy instances; C{*} for all others.
    """

    KIND: ClassVar[str] = "service-resolver"
    READ: ClassVar[str] = "service"
    WRITE: ClassVar[str] = "service"

    connect_timeout: Annotated[Duration, OMIT_JSON, DURATION_TEXT] = 0
    default_subset: Annotated[str, OMIT_JSON] = ""
    failover: Annotated[dict[str, ServiceResolverFailover] | None, OMIT_JSON] = None
    kind: str = ""
    load_balancer: Annotated[LoadBalancer | None, OMIT_JSON] = None
    name: str = ""
    prioritize_by_locality: Annotated[ServiceResolverPrioritizeByLocality | None, OMIT_JSON] = None
    redirect: Annotated[ServiceResolverRedirect | None, OMIT_JSON] = None
    request_timeout: Annotated[Duration, OMIT_JSON, DURATION_TEXT] = 0
    subsets: Annotated[dict[str, ServiceResolverSubset] | None, OMIT_JSON] = None

    @property
    def related_services(self) -> tuple[str, ...]:
        """Other services of this cluster to which it redirects or fails over."""
        named = [] if self.redirect is None else [self.redirect.service]
        for rule in (self.failover or {}).values():
            named += [target.service for target in rule.targets if not target.peer] if rule.targets else [rule.service]
        return tuple(dict.fromkeys([name for name in named if name not in ("", self.name)]))

    def validate(self) -> None:
        """@raise InvalidRequest: the entry is invalid; only the first problem is reported."""
        finish(self.validate_in_steps())

    def validate_in_steps(self) -> Steps[None]:
        """Validate the entry in steps, because parsing a filter may take many milliseconds."""
        if not self.name:
            raise InvalidRequest("Name is required")
        super().validate()
        for name, definition in (self.subsets or {}).items():
            _check_subset(name, definition.filter)
            yield
        if self.default_subset and not self.has_subset(self.default_subset):
            raise InvalidRequest(f"DefaultSubset {quote(self.default_subset)} is not a valid subset")
        check_locality(self.prioritize_by_locality)
        if self.redirect is not None:
            self._check_redirect(self.redirect)
        for subset, failover in (self.failover or {}).items():
            self._check_failover(subset, failover)
        for name, timeout in (("ConnectTimeout", self.connect_timeout), ("RequestTimeout", self.request_timeout)):
            if timeout < 0:
                raise InvalidRequest(f"Bad {name} '{format_duration(timeout)}', must be >= 0")
        if self.load_balancer is not None:
            check_balancer(self.load_balancer)

    @property
    def is_empty(self) -> bool:
        """Return whether the entry has no effect."""
        return not (
            self.default_subset
            or self.subsets
            or self.redirect is not None
            or self.failover
            or self.connect_timeout
            or self.request_timeout
            or self.load_balancer is not None
            or self.prioritize_by_locality is not None
        )

    def has_subset(self, name: str) -> bool:
        """Whether there is a subset with this name."""
        return name in (self.subsets or ())

    def _check_redirect(self, to: ServiceResolverRedirect) -> None:
        _refuse_enterprise("Redirect: ", to, "partition", "namespace", "sameness_group")
        refuse_if(
            (self.failover, "Redirect and Failover cannot both be set"),
            (to == ServiceResolverRedirect(), "Redirect is empty"),
            (to.peer and to.service_subset, "Redirect.Peer cannot be set with Redirect.ServiceSubset"),
            (to.peer and to.datacenter, "Redirect.Peer cannot be set with Redirect.Datacenter"),
            (to.service_subset and not to.service, "Redirect.ServiceSubset defined without Redirect.Service"),
            (to.peer and not to.service, "Redirect.Peer defined without Redirect.Service"),
            (
                to.service_subset and to.service == self.name and not self.has_subset(to.service_subset),
                f"Redirect.ServiceSubset {quote(to.service_subset)} is not a valid subset of {quote(self.name)}",
            ),
        )

    def _check_failover(self, subset: str, to: ServiceResolverFailover) -> None:
        where = f"Bad Failover[{quote(subset)}]"
        _refuse_enterprise(f"{where}: ", to, "namespace", "sameness_group")
        refuse_if(
            (subset != "*" and not self.has_subset(subset), f"{where}: not a valid subset subset"),
            (
                not (to.service or to.service_subset or to.datacenters or to.targets),
                f"{where}: one of Service, ServiceSubset, Namespace, Targets, SamenessGroup, or Datacenters is"
                " required",
            ),
            (
                self._lacks_subset(to),
                f"{where}: ServiceSubset {quote(to.service_subset)} is not a valid subset of {quote(to.service)}",
            ),
            (to.targets and to.datacenters, f"{where}: Targets cannot be set with Datacenters"),
            (to.targets and to.service_subset, f"{where}: Targets cannot be set with ServiceSubset"),
            (to.targets and to.service, f"{where}: Targets cannot be set with Service"),
        )
        check_failover_policy(to.policy, f"{where}: ")
        for at, target in enumerate(to.targets or ()):
            self._check_target(f"{where}.Targets[{at}]: ", target)
        if "" in (to.datacenters or ()):
            raise InvalidRequest(f"{where}.Datacenters: found empty datacenter")

    def _check_target(self, where: str, target: ServiceResolverFailoverTarget) -> None:
        _refuse_enterprise(where, target, "partition", "namespace")
        refuse_if(
            (target.peer and target.service_subset, f"{where}Peer cannot be set with ServiceSubset"),
            (target.peer and target.datacenter, f"{where}Peer cannot be set with Datacenter"),
        )
        if self._lacks_subset(target):
            raise InvalidRequest(
                f"{where}ServiceSubset {quote(target.service_subset)} is not a valid subset of {quote(self.name)}"
            )

    def _lacks_subset(self, to: ServiceResolverFailover | ServiceResolverFailoverTarget) -> bool:
        """Whether requests would go to a subset of this service that does not exist."""
        return bool(to.service_subset) and to.service in ("", self.name) and not self.has_subset(to.service_subset)


def _refuse_enterprise(where: str, record: Record, *fields: str) -> None:
    """@raise InvalidRequest: one of these fields of Consul's Enterprise edition is set."""
    refuse_if(*[(getattr(record, f), f"{where}Setting {wire_name(f)} requires Consul Enterprise") for f in fields])


def _check_subset(name: str, expression: str) -> None:
    """@raise InvalidRequest: the name is not a valid host name label, or the filter is invalid."""
    if not name:
        raise InvalidRequest("Subset defined with empty name")
    if len(name) > _SUBSET_BYTES_MAX:
        raise InvalidRequest(f"Subset {quote(name)} is invalid: must be non-empty and 63 characters or fewer")
    if not _SUBSET.fullmatch(name):
        raise InvalidRequest(
            f"Subset {quote(name)} is invalid: must be 63 characters or fewer, begin or end with lower case"
            " alphanumeric characters, and contain lower case alphanumeric characters or '-' in between"
        )
    try:
        if expression:
            parse(expression)
    except BadExpression as error:
        raise InvalidRequest(f"Filter for subset {quote(name)} is not a valid expression: {error}") from None
