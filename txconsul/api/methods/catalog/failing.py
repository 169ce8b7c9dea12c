"""
Health.Failing: the services and nodes that are not passing, and since when. Consul has no such method.

It starts from the checks that are not passing, so it costs little while most are. For one service or node, it reads
only their rows. The web UI takes the status of each instance from here.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

from msgspec import Struct

from txconsul.api.methods.acl import filters
from txconsul.basics.steps import Steps
from txconsul.door import long_reads
from txconsul.door.authorizer import ALLOW_ALL, Authorizer
from txconsul.door.long_reads import STEP_ROWS, in_steps
from txconsul.door.method_registry import RowReply, read
from txconsul.errors import InvalidRequest
from txconsul.language.go.time import pack_time
from txconsul.records.catalog.failing import (
    FAILED,
    ROWS_MAX,
    Failing,
    FailingCheck,
    FailingInstance,
    FailingNode,
    FailingRequest,
    FailingService,
    LostService,
)
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import CRITICAL, MAINTENANCE, MAINTENANCE_IDS, SERF_HEALTH, WARNING, HealthCheck
from txconsul.state.db.watches import table
from txconsul.state.schema.names import mesh_name

if TYPE_CHECKING:
    from txconsul.state.catalog.lost_services import Loss
    from txconsul.state.schema.tables import Pair
    from txconsul.state.store import Store

_PROXY = "connect-proxy"
#: The most characters of a check's name, output or reason.
_TEXT_MAX = 300
#: In lists, the worst is first.
_LIST_ORDER = {FAILED: 0, CRITICAL: 1, WARNING: 2, MAINTENANCE: 3}
#: Among the checks of one instance or node, maintenance is first: it explains the others.
_CAUSE_ORDER = {MAINTENANCE: 0, FAILED: 1, CRITICAL: 2, WARNING: 3}


class _Cause(Struct, order=True, gc=False):
    """A check that is not passing. Of several, the smallest is the one to show: the worst, and then the oldest."""

    order: int
    time: int
    key: Pair
    status: str
    at_least: bool
    check: HealthCheck

    @property
    def since(self) -> bytes | None:
        return pack_time(self.time) if self.time else None

    @property
    def reason(self) -> str:
        return self.check.notes[:_TEXT_MAX] if self.status == MAINTENANCE else ""


def _shortened(output: str) -> str:
    """Return a check's output, or the start and the end of a long one. The cause of an error is often at its end."""
    half = _TEXT_MAX // 2
    return output if len(output) <= _TEXT_MAX else f"{output[: half - 1]}…{output[-half:]}"


def _cause(store: Store, key: Pair, check: HealthCheck) -> _Cause:
    status = check.status.lower()
    if check.check_id.startswith(MAINTENANCE_IDS):
        status = MAINTENANCE
    elif check.check_id == SERF_HEALTH and status == CRITICAL:
        status = FAILED
    time, at_least = store.failure_times.since(key) or (0, False)
    return _Cause(_CAUSE_ORDER[status], time, key, status, at_least, check)


class _Members(NamedTuple):
    """The instances of a service, and the sidecars of each."""

    instances: dict[Pair, NodeService]
    sidecars: dict[Pair, list[Pair]]


class _Counts(Struct, gc=False):
    """
    The instances of a service by their status. Only those services that are listed get a record.

    @ivar example: its first instance.
    @ivar cause: the oldest of the worst; C{pause}: the oldest maintenance.
    @ivar service_id: of the instance that has C{cause}; the lowest if a node's check is the cause for several.
    @ivar paused_id: likewise for C{pause}.
    """

    name: str
    example: NodeService
    instances: int
    critical: int = 0
    warning: int = 0
    maintenance: int = 0
    sidecars: int = 0
    cause: _Cause | None = None
    pause: _Cause | None = None
    service_id: str = ""
    paused_id: str = ""

    def add(self, instance: NodeService, cause: _Cause, only_sidecar: bool) -> None:
        """Count an instance that is not passing."""
        if cause.status == MAINTENANCE:
            self.maintenance += 1
            if self.pause is None or (_age(cause), instance.id) < (_age(self.pause), self.paused_id):
                self.pause, self.paused_id = cause, instance.id
            return
        self.sidecars += only_sidecar
        if cause.status == WARNING:
            self.warning += 1
        else:
            self.critical += 1
        if self.cause is None or (_age(cause), instance.id) < (_age(self.cause), self.service_id):
            self.cause, self.service_id = cause, instance.id

    @property
    def status(self) -> str:
        return CRITICAL if self.critical else WARNING if self.warning else MAINTENANCE

    @property
    def is_unavailable(self) -> bool:
        """Whether no instance gets requests. One with a warning gets them."""
        return self.critical + self.maintenance == self.instances

    def order(self) -> tuple[int, bool, float, str]:
        """The worst is first, then one that is unavailable, then the one with the larger share of failing instances."""
        share = (self.critical or self.warning) / self.instances
        return _LIST_ORDER[self.status], not self.is_unavailable, -share, self.name

    def record(self) -> FailingService:
        cause, example = self.cause or self.pause, self.example
        assert cause is not None
        is_own = example.service.lower() == self.name
        return FailingService(
            name=example.service if is_own else example.proxy.destination_service_name,
            kind=example.kind if is_own else "",
            status=self.status,
            instances=self.instances,
            critical=self.critical,
            warning=self.warning,
            maintenance=self.maintenance,
            sidecars=self.sidecars,
            node=cause.check.node,
            service_id=self.service_id if self.cause else self.paused_id,
            check=cause.check.name[:_TEXT_MAX],
            output=_shortened(cause.check.output),
            reason=self.pause.reason if self.pause else "",
            since=cause.since,
            at_least=cause.at_least,
        )


def _age(cause: _Cause) -> tuple[bool, int, Pair]:
    """The order among the instances of a service: critical ones first, then the oldest."""
    return cause.status == WARNING, cause.time, cause.key


class _Search:
    """
    The work for one request. The state may change between its steps, so each row may be gone when it is looked up.

    @ivar causes: all that were found.
    @ivar shown: the first cause of each C{(node, service id)}; the id is empty for the checks of the node.
    @ivar failing: the instances that were counted as critical or warning, and their sidecars.
    @ivar instances: those that were counted and are not passing; None if they are not listed.
    """

    def __init__(self, store: Store, authorizer: Authorizer, lists_instances: bool) -> None:
        self._store = store
        self._tables = store.tables
        self._authorizer = authorizer
        self._named: Callable[[str], list[Pair]] = store.tables.services_by_name.unsorted_keys
        self._in_mesh: Callable[[str], list[Pair]] = store.tables.services_by_mesh_name.unsorted_keys
        self.causes: list[_Cause] = []
        self.shown: dict[Pair, _Cause] = {}
        self.failing: set[Pair] = set()
        self.instances: list[FailingInstance] | None = [] if lists_instances else None

    def limit_to_node(self, node: str) -> Steps[None]:
        """From now on, a service has only its instances on this node."""
        named: defaultdict[str, list[Pair]] = defaultdict(list)
        in_mesh: defaultdict[str, list[Pair]] = defaultdict(list)
        instances = yield from self._instances(self._tables.services_by_node.unsorted_keys(node))
        for batch in in_steps(instances.items()):
            for key, service in batch:
                named[service.service.lower()].append(key)
                in_mesh[(mesh_name(service) or "").lower()].append(key)
            yield
        self._named, self._in_mesh = named.__getitem__, in_mesh.__getitem__

    def find_causes(self, checks: list[Pair]) -> Steps[None]:
        """Record each of these checks that is not passing and that the token may read as a cause."""
        rows, shown = self._tables.checks.rows, self.shown
        for keys in in_steps(checks):
            found = [
                (key, check) for key in keys if (check := rows.get(key)) and check.status.lower() in (CRITICAL, WARNING)
            ]
            for key, check in self._authorizer.filter_readable(found, lambda token, row: filters.check(token, row[1])):
                owner, cause = (key[0], check.service_id.lower()), _cause(self._store, key, check)
                self.causes.append(cause)
                if owner not in shown or cause < shown[owner]:
                    shown[owner] = cause
            yield

    def checks_of(self, members: _Members) -> Steps[list[Pair]]:
        """Return the keys of the checks of a service's instances, of their nodes and of their sidecars."""
        checks_of_owner = self._tables.checks_by_instance.unsorted_keys
        seen: set[Pair] = set()
        checks: list[Pair] = []
        for keys in in_steps(members.instances):
            for key in keys:
                for owner in (key, (key[0], ""), *members.sidecars.get(key, ())):
                    if owner not in seen:
                        seen.add(owner)
                        checks += checks_of_owner(owner)
            yield
        return checks

    def _may_read(self, key: Pair, service: NodeService) -> bool:
        authorizer, node = self._authorizer, self._tables.nodes.rows.get(key[0])
        return node is not None and filters.node(authorizer, node) and filters.service_name(authorizer, service.service)

    def _instances(self, keys: list[Pair]) -> Steps[dict[Pair, NodeService]]:
        """Return the service instances with these keys that still exist and that the token may read."""
        rows, reads_all, found = self._tables.services.rows, self._authorizer.reads_catalog, {}
        for position, key in enumerate(keys, 1):
            service = rows.get(key)
            if service is not None and (reads_all or self._may_read(key, service)):
                found[key] = service
            if position % STEP_ROWS == 0:
                yield
        return found

    def affected_services(self) -> Steps[list[str]]:
        """The names, in lower case, of the services that the causes belong to. Proxies stand for their destinations."""
        on_node = self._tables.services_by_node.unsorted_keys
        keys: list[Pair] = []
        for owners in in_steps(self.shown):
            for owner in owners:
                keys += [owner] if owner[1] else on_node(owner[0])
            yield
        instances = yield from self._instances(keys)
        return [*{*(yield from long_reads.map_rows(_listed_name, instances.values()))}]

    def members(self, name: str) -> Steps[_Members]:
        """Find a service's instances and their sidecars. A proxy that serves no instance counts as an instance."""
        instances = yield from self._instances(self._named(name))
        sidecars: dict[Pair, list[Pair]] = {}
        if not (in_mesh := self._in_mesh(name)):
            return _Members(instances, sidecars)
        proxies = yield from self._instances(in_mesh)
        on_node: defaultdict[str, list[Pair]] = defaultdict(list)
        for keys in in_steps(instances):
            for key in keys:
                on_node[key[0]].append(key)
            yield
        for batch in in_steps(proxies.items()):
            for key, proxy in batch:
                if proxy.kind != _PROXY or key in instances:
                    continue
                id = proxy.proxy.destination_service_id.lower()  # if empty, it serves all instances on its node
                served_instances = [one for one in ([(key[0], id)] if id else on_node[key[0]]) if one in instances]
                for one in served_instances:
                    sidecars.setdefault(one, []).append(key)
                if not served_instances:
                    instances[key] = proxy
            yield
        return _Members(instances, sidecars)

    def count(self, name: str, members: _Members) -> Steps[list[_Counts]]:
        """Count a service's instances by status. Return a list of the counts, which is empty if all are passing."""
        (instances, sidecars), cause_of = members, self.shown.get
        if not instances:
            return []
        counts = _Counts(name, instances[min(instances)], len(instances))
        for position, key in enumerate(instances, 1):
            own_cause, node_cause = cause_of(key), cause_of((key[0], ""))
            cause = own_cause = min(own_cause, node_cause) if own_cause and node_cause else own_cause or node_cause
            for sidecar in sidecars.get(key, ()):
                other = cause_of(sidecar)
                if other and (not cause or other.order < cause.order):  # an alias check only repeats the cause
                    cause = other
            if cause:
                counts.add(instances[key], cause, only_sidecar=not own_cause)
                if cause.status != MAINTENANCE:
                    self.failing.update((key, *sidecars.get(key, ())))
                if self.instances is not None:
                    self.instances.append(self._instance_record(key, cause, members))
            if position % STEP_ROWS == 0:
                yield
        return [counts] if counts.cause or counts.pause else []

    def is_failure(self, cause: _Cause) -> bool:
        """Whether a check belongs to a failing node or instance. A maintenance explains the checks of the others."""
        node, id = cause.key[0], cause.check.service_id.lower()
        return (node, id) in self.failing if id else self.shown[node, ""].status != MAINTENANCE

    def _instance_record(self, key: Pair, cause: _Cause, members: _Members) -> FailingInstance:
        proxies = map(self._tables.services.rows.get, members.sidecars.get(key, ()))
        return FailingInstance(
            node=cause.check.node,
            service_id=members.instances[key].id,
            status=CRITICAL if cause.status == FAILED else cause.status,
            sidecars=tuple([proxy.id for proxy in proxies if proxy]),
        )

    def node(self, cause: _Cause) -> Steps[FailingNode]:
        """Return the record of the failing node that C{cause} belongs to."""
        instances = yield from self._instances(self._tables.services_by_node.unsorted_keys(cause.key[0]))
        yield
        return FailingNode(
            name=cause.check.node,
            status=cause.status,
            instances=sum([service.kind != _PROXY for service in instances.values()]),
            check=cause.check.name[:_TEXT_MAX],
            output=_shortened(cause.check.output),
            reason=cause.reason,
            since=cause.since,
            at_least=cause.at_least,
        )

    def services(self, only: str, node: str) -> Steps[list[_Counts]]:
        """Find the causes, and count each affected service's instances. C{only} (a service) and C{node} are filters."""
        if node:
            yield from self.limit_to_node(node)
        if only:
            members = yield from self.members(only)
            yield from self.find_causes((yield from self.checks_of(members)))
            return (yield from self.count(only, members))
        by_node, by_status = self._tables.checks_by_node.unsorted_keys, self._tables.checks_by_status.unsorted_keys
        yield from self.find_causes(by_node(node) if node else by_status(CRITICAL) + by_status(WARNING))
        services: list[_Counts] = []
        for name in (yield from self.affected_services()):
            services += yield from self.count(name, (yield from self.members(name)))
            yield
        return services

    def total_services(self) -> Steps[int]:
        """The number of services, without proxies."""
        by_name, by_kind = self._tables.services_by_name, self._tables.services_by_kind_and_name
        destinations = self._tables.services_by_mesh_name
        total = 0
        for names in in_steps([*{*by_name.names(), *destinations.names()}]):
            total += sum([name in destinations or (_PROXY, name) not in by_kind for name in names])
            yield
        return total


def _listed_name(service: NodeService) -> str:
    return (service.proxy.destination_service_name if service.kind == _PROXY else service.service).lower()


def _place(instance: FailingInstance) -> Pair:
    return instance.node, instance.service_id


def _check_record(cause: _Cause) -> FailingCheck:
    check = cause.check
    return FailingCheck(node=check.node, check_id=check.check_id, since=cause.since, at_least=cause.at_least)


def _lost_services(store: Store, authorizer: Authorizer) -> Steps[list[Loss]]:
    """Return the losses of which the token may read both the service and the node."""
    readable = []
    for losses in in_steps([*store.failure_times.losses.values()]):
        readable += authorizer.filter_readable(
            losses,
            lambda token, loss: token.may("read", "node", loss.node) and filters.service_name(token, loss.service),
        )
        yield
    return readable


def count_failures(store: Store) -> Steps[tuple[int, int]]:
    """Count the failed agents, and the services of which no instance gets requests. Maintenance is no failure."""
    search = _Search(store, ALLOW_ALL, lists_instances=False)
    services = yield from search.services("", "")
    agents = sum([cause.status == FAILED for cause in search.shown.values()])
    return agents, sum([counts.is_unavailable and counts.critical > 0 for counts in services])


def require_limit(limit: int) -> None:
    """@raise InvalidRequest: a request asks for too many rows."""
    if not 0 <= limit <= ROWS_MAX:
        raise InvalidRequest(f"limit: expected a whole number from 0 to {ROWS_MAX}, got {limit}")


@read(
    "Health.Failing",
    FailingRequest,
    lambda request: (table("nodes"), table("services"), table("checks")),
    view_index=lambda store, request: store.catalog.everything_index(),
    reply=RowReply("Failing", Failing),
)
def failing(store: Store, request: FailingRequest, authorizer: Authorizer) -> long_reads.Rows[Failing]:
    """Return the services and nodes that are not passing, as far as the token may read them."""
    limit, is_unfiltered = request.limit, not (request.service or request.node)
    require_limit(limit)
    index, search = store.catalog.everything_index(), _Search(store, authorizer, lists_instances=not is_unfiltered)
    services = yield from search.services(request.service.lower(), request.node.lower())
    services = yield from long_reads.sort_rows(services, _Counts.order)
    nodes = [cause for (_, id), cause in search.shown.items() if not id]
    nodes = yield from long_reads.sort_rows(nodes, lambda cause: (_LIST_ORDER[cause.status], cause.key))
    listed_nodes = []
    for cause in nodes[:limit]:
        listed_nodes.append((yield from search.node(cause)))
    checks = [] if is_unfiltered else (yield from long_reads.sort_rows(search.causes, lambda cause: cause.key))
    instances = search.instances and (yield from long_reads.sort_rows(search.instances, _place))
    failing_services = sum([counts.cause is not None for counts in services])
    failing_nodes = sum([cause.status != MAINTENANCE for cause in nodes])
    failing_checks = sum((yield from long_reads.map_rows(search.is_failure, search.causes)))
    maintenance_checks = len(search.causes) - failing_checks
    lost = (yield from _lost_services(store, authorizer)) if is_unfiltered else []
    has_totals = is_unfiltered and authorizer.reads_catalog
    return index, Failing(
        services=tuple((yield from long_reads.map_rows(_Counts.record, services[:limit]))),
        nodes=tuple(listed_nodes),
        checks=tuple((yield from long_reads.map_rows(_check_record, checks[:limit]))),
        instances=None if instances is None else tuple(instances),
        failing_services=failing_services,
        failing_nodes=failing_nodes,
        failing_checks=failing_checks,
        services_in_maintenance=len(services) - failing_services,
        nodes_in_maintenance=len(nodes) - failing_nodes,
        total_services=(yield from search.total_services()) if has_totals else None,
        total_nodes=len(store.tables.nodes) if has_totals else None,
        total_checks=len(store.tables.checks) - maintenance_checks if has_totals else None,
        unavailable_services=sum([counts.is_unavailable for counts in services]),
        paused_services=sum([counts.maintenance == counts.instances for counts in services]),
        lost=tuple([LostService(name=one.service, node=one.node, since=pack_time(one.time)) for one in lost[:limit]]),
        lost_services=len(lost),
    )
