"""
Health.Failing: the services and nodes that are not passing, and since when. Consul has no such method.

It starts from the checks that are not passing, so it costs little while most are. The web UI applies the same rules to
the instances of one service: see C{instances.js}.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.door.long_reads import Steps, in_steps
from txconsul.door.method_registry import Row, read
from txconsul.endpoints.acl import filters
from txconsul.errors import InvalidRequest
from txconsul.language.go.time import pack_time
from txconsul.records.catalog.failing import (
    FAILED,
    ROWS_MAX,
    Failing,
    FailingCheck,
    FailingNode,
    FailingRequest,
    FailingService,
)
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import CRITICAL, MAINTENANCE, MAINTENANCE_IDS, SERF_HEALTH, WARNING, HealthCheck
from txconsul.state.db.watches import table

if TYPE_CHECKING:
    from txconsul.state.schema.tables import Pair
    from txconsul.state.store import Store

R = TypeVar("R", bound=FailingNode)

_PROXY = "connect-proxy"
#: The most characters of a check's name, output or reason.
_TEXT_MAX = 300
#: In lists, the worst is first.
_LIST_ORDER = {FAILED: 0, CRITICAL: 1, WARNING: 2, MAINTENANCE: 3}
#: Among the checks of one instance or node, maintenance is first: it explains the others.
_CAUSE_ORDER = {MAINTENANCE: 0, FAILED: 1, CRITICAL: 2, WARNING: 3}


class _Cause(NamedTuple):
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


def _cause(store: Store, key: Pair, check: HealthCheck) -> _Cause:
    status = check.status.lower()
    if check.check_id.startswith(MAINTENANCE_IDS):
        status = MAINTENANCE
    elif check.check_id == SERF_HEALTH and status == CRITICAL:
        status = FAILED
    time, at_least = store.failure_times.since(key) or (0, False)
    return _Cause(_CAUSE_ORDER[status], time, key, status, at_least, check)


class _Search:
    """
    The work for one request. The state may change between its steps, so each row may be gone when it is looked up.

    @ivar causes: by C{(node, service id)}; the id is empty for the checks of the node.
    """

    def __init__(self, store: Store, request: FailingRequest, authorizer: Authorizer) -> None:
        self._store = store
        self._tables = store.tables
        self._authorizer = authorizer
        self._node = request.node.lower()
        self.causes: dict[Pair, list[_Cause]] = {}
        #: The first of each list in C{causes}.
        self._shown: dict[Pair, _Cause] = {}

    def find_checks(self) -> Steps[None]:
        """Fill L{causes} with the checks that the token may read."""
        tables, authorizer = self._tables, self._authorizer
        by_status = tables.checks_by_status
        for keys in in_steps(by_status.unsorted_keys(CRITICAL) + by_status.unsorted_keys(WARNING)):
            rows = [(key, tables.checks.rows.get(key)) for key in keys if self._node in ("", key[0])]
            present = [(key, check) for key, check in rows if check and check.status.lower() in (CRITICAL, WARNING)]
            for key, check in authorizer.filter_readable(present, lambda token, row: filters.check(token, row[1])):
                owner, cause = (key[0], check.service_id.lower()), _cause(self._store, key, check)
                self.causes.setdefault(owner, []).append(cause)
                self._shown[owner] = min(self._shown.get(owner, cause), cause)
            yield

    def _may_read(self, key: Pair, service: NodeService) -> bool:
        authorizer, node = self._authorizer, self._tables.nodes.rows.get(key[0])
        if authorizer.reads_catalog:
            return True
        return node is not None and filters.node(authorizer, node) and filters.service_name(authorizer, service.service)

    def _instances(self, keys: Iterable[Pair]) -> Steps[dict[Pair, NodeService]]:
        """Those of these instances that the token may read."""
        rows, found = self._tables.services.rows, {}
        for batch in in_steps(keys):
            for key in batch:
                service = rows.get(key)
                if service is not None and self._node in ("", key[0]) and self._may_read(key, service):
                    found[key] = service
            yield
        return found

    def affected_services(self) -> Steps[list[str]]:
        """The names, in lower case, of the services that the checks belong to. Proxies stand for their destinations."""
        on_node = self._tables.services_by_node.unsorted_keys
        keys = (key for node, id in self.causes for key in ([(node, id)] if id else on_node(node)))
        instances = yield from self._instances(keys)
        names = yield from long_reads.map_rows(_listed_name, instances.values())
        return [*{*names}]

    def node(self, key: str) -> Steps[FailingNode]:
        """The summary of a node that has a cause."""
        cause = self._shown[key, ""]
        instances = yield from self._instances(self._tables.services_by_node.unsorted_keys(key))
        return FailingNode(
            name=cause.check.node,
            status=cause.status,
            instances=sum([service.kind != _PROXY for service in instances.values()]),
            check=cause.check.name[:_TEXT_MAX],
            output=cause.check.output[:_TEXT_MAX],
            reason=cause.reason,
            since=cause.since,
            at_least=cause.at_least,
        )

    def members(self, name: str) -> Steps[tuple[dict[Pair, NodeService], dict[Pair, list[Pair]]]]:
        """
        The instances of a service, and the sidecars of each. A proxy that names no instance is the sidecar of all on
        its node. One without any is an instance itself.
        """
        tables = self._tables
        instances = yield from self._instances(tables.services_by_name.unsorted_keys(name))
        proxies = yield from self._instances(tables.services_by_mesh_name.unsorted_keys(name))
        on_node: defaultdict[str, list[Pair]] = defaultdict(list)
        for keys in in_steps([*instances] if proxies else ()):
            for key in keys:
                on_node[key[0]].append(key)
            yield
        sidecars: dict[Pair, list[Pair]] = {}
        for batch in in_steps(proxies.items()):
            for key, proxy in batch:
                if proxy.kind != _PROXY or key in instances:
                    continue
                id = proxy.proxy.destination_service_id.lower()
                served = [one for one in ([(key[0], id)] if id else on_node[key[0]]) if one in instances]
                for one in served:
                    sidecars.setdefault(one, []).append(key)
                if not served:
                    instances[key] = proxy
            yield
        return instances, sidecars

    def service(self, name: str) -> Steps[FailingService | None]:
        """The summary of a service; None if all its instances are passing."""
        instances, sidecars = yield from self.members(name)
        shown, counts, by_sidecar = self._shown, Counter[str](), 0
        first: dict[str, _Cause] = {}
        for keys in in_steps(instances):
            for key in keys:
                own = [shown[owner] for owner in (key, (key[0], "")) if owner in shown]
                causes = own + [shown[owner] for owner in sidecars.get(key, ()) if owner in shown]
                if causes:
                    cause = min(causes)
                    status = CRITICAL if cause.status == FAILED else cause.status
                    counts[status] += 1
                    by_sidecar += not own and status != MAINTENANCE
                    first[status] = min(first.get(status, cause), cause, key=lambda one: (one.time, one.key))
            yield
        if not first:
            return None
        status = min(first, key=_LIST_ORDER.__getitem__)
        cause, example = first[status], next(iter(instances.values()))
        is_own = example.service.lower() == name
        return FailingService(
            name=example.service if is_own else example.proxy.destination_service_name,
            kind=example.kind if is_own else "",
            status=status,
            instances=len(instances),
            critical=counts[CRITICAL],
            warning=counts[WARNING],
            maintenance=counts[MAINTENANCE],
            sidecars=by_sidecar,
            node=cause.check.node,
            check=cause.check.name[:_TEXT_MAX],
            output=cause.check.output[:_TEXT_MAX],
            reason=first[MAINTENANCE].reason if MAINTENANCE in first else "",
            since=cause.since,
            at_least=cause.at_least,
        )

    def owners(self, name: str) -> Steps[dict[Pair, None]]:
        """The keys in L{causes} that concern a service: of its instances, their nodes and their sidecars."""
        instances, sidecars = yield from self.members(name)
        owners: dict[Pair, None] = {}
        for keys in in_steps(instances):
            related = [one for key in keys for one in (key, (key[0], ""), *sidecars.get(key, ()))]
            owners.update([(one, None) for one in related if one in self.causes])
            yield
        return owners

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


def _worst_first(rows: list[R]) -> Steps[list[R]]:
    def order(row: R) -> tuple[int, float, str]:
        share = (row.critical or row.warning) / row.instances if isinstance(row, FailingService) else 0.0
        return _LIST_ORDER[row.status], -share, row.name

    return long_reads.sort_rows(rows, order)


def _check_rows(causes: list[_Cause], limit: int) -> Steps[list[FailingCheck]]:
    def row(cause: _Cause) -> FailingCheck:
        check = cause.check
        return FailingCheck(node=check.node, check_id=check.check_id, since=cause.since, at_least=cause.at_least)

    ordered = yield from long_reads.sort_rows(causes, lambda cause: cause.key)
    return (yield from long_reads.map_rows(row, ordered[:limit]))


@read(
    "Health.Failing",
    FailingRequest,
    lambda request: (table("nodes"), table("services"), table("checks")),
    view_index=lambda store, request: store.catalog.everything_index(),
    reply=Row("Failing", Failing),
)
def failing(store: Store, request: FailingRequest, authorizer: Authorizer) -> long_reads.Rows[Failing]:
    """The services and nodes that are not passing, as far as the token may read them."""
    limit, only = request.limit, request.service.lower()
    if not 0 <= limit <= ROWS_MAX:
        raise InvalidRequest(f"limit: expected a whole number from 0 to {ROWS_MAX}, got {limit}")
    index, search = store.catalog.everything_index(), _Search(store, request, authorizer)
    yield from search.find_checks()
    services, nodes = [], []
    for name in [only] if only else (yield from search.affected_services()):
        if service := (yield from search.service(name)):
            services.append(service)
    causes: list[_Cause] = []
    for owners in in_steps((yield from search.owners(only)) if only else search.causes):
        for node, id in owners:
            if not id:
                nodes.append((yield from search.node(node)))
            if only or request.node:
                causes += search.causes[node, id]
        yield
    paused_services, paused_nodes = ([row.status for row in rows].count(MAINTENANCE) for rows in (services, nodes))
    return index, Failing(
        services=tuple((yield from _worst_first(services))[:limit]),
        nodes=tuple((yield from _worst_first(nodes))[:limit]),
        checks=tuple((yield from _check_rows(causes, limit))),
        failing_services=len(services) - paused_services,
        failing_nodes=len(nodes) - paused_nodes,
        services_in_maintenance=paused_services,
        nodes_in_maintenance=paused_nodes,
        total_services=(yield from search.total_services()) if authorizer.reads_catalog else None,
        total_nodes=len(store.tables.nodes) if authorizer.reads_catalog else None,
    )
