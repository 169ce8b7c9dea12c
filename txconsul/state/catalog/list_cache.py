"""
Cached lists of all nodes and of all services. After a change, only the affected rows of tens of thousands are built
again.

The first time, a list is built in steps, so that other requests are not delayed. Some rows may then be newer than the
index of the response; a blocking query from that index returns at once.

Nothing is cached until a list is requested, and an unused list is dropped.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Iterator
from operator import attrgetter

from txconsul.basics.steps import Steps, finish
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import HealthCheck
from txconsul.records.ui import NodeInfo, ServiceSummary, node_info
from txconsul.state.catalog.list_rows import LazyRow
from txconsul.state.catalog.reads import Catalog
from txconsul.state.catalog.service_summaries import Summaries, listing_summary
from txconsul.state.db.memory_release import clear_in_steps
from txconsul.state.db.watches import Key
from txconsul.state.schema.names import mesh_name
from txconsul.state.schema.tables import Tables

#: A list is dropped after this many rows have changed since its last request. Clients that poll request it far more
#: often.
STALE_MAX = 10_000

#: Names processed in one step: a few hundred microseconds of work.
STEP_NAMES = 100

_VERSION = "consul-version"
_NAME = attrgetter("name")


class Listing:
    """
    One list.

    @param kinds: the kinds of watch keys whose names are those of affected rows.
    @param names: returns all names.
    @param rows_of: returns the rows of a name; none if it no longer exists. The names of rows are unique, but several
        may differ only in letter case.
    """

    def __init__(
        self, kinds: Collection[str], names: Callable[[], Iterable[str]], rows_of: Callable[[str], list[LazyRow]]
    ) -> None:
        self._kinds = frozenset(kinds)
        self._names = names
        self._rows_of = rows_of
        self._by_name: dict[str, list[LazyRow]] = {}
        self._stale: set[str] = set()
        self._rows: list[LazyRow] | None = None
        self._places: list[str] = []
        #: The steps of the first build, shared by all requests that wait for it.
        self._start_steps: Steps[None] | None = None

    @property
    def is_cached(self) -> bool:
        """Whether the list is cached, so that changes matter."""
        return self._rows is not None or self._start_steps is not None

    def invalidate(self, keys: Iterable[Key]) -> list[Iterator[None]]:
        """
        Mark the rows that these watch keys affect as outdated.

        @return: the steps that free the rows, if the list was dropped.
        """
        if not self.is_cached:
            return []
        kinds = self._kinds
        self._stale.update([name for kind, name in keys if kind in kinds])  # type: ignore[misc]
        if len(self._stale) <= STALE_MAX:
            return []
        freeing = clear_in_steps([self._by_name])
        self._by_name, self._stale, self._rows, self._places = {}, set(), None, []
        self._start_steps = None
        return [freeing]

    def build_in_steps(self) -> Steps[None]:
        """Build L{rows} and all records in small steps. Later changes may not be included."""
        if self._rows is None and self._start_steps is None:
            self._start_steps = self._start()
        if self._start_steps is not None:
            for _ in self._start_steps:
                yield
            yield  # its last step has sorted all rows
        for row in [row for row in self.rows() if not row.is_built]:
            yield from row.build_in_steps()
            yield

    def _start(self) -> Steps[None]:
        by_name: dict[str, list[LazyRow]] = {}
        own_steps = self._start_steps
        for name in [*self._names()]:
            by_name[name] = self._rows_of(name)
            if len(by_name) % STEP_NAMES == 0:
                yield
        if self._start_steps is own_steps:  # the list was not dropped in the meantime
            self._by_name, self._start_steps = by_name, None
            self._rows = self._sort_rows()

    def rows(self) -> list[LazyRow]:
        """All rows in order. The list is shared; do not change it."""
        while self._rows is None:
            if self._start_steps is None:
                self._start_steps = self._start()
            finish(self._start_steps)
        if self._stale:
            self._rows = self._replace_outdated(self._rows.copy())
        return self._rows

    def _sort_rows(self) -> list[LazyRow]:
        rows = sorted([row for rows in self._by_name.values() for row in rows], key=_NAME)
        self._places = [row.name for row in rows]
        return rows

    def _replace_outdated(self, rows: list[LazyRow]) -> list[LazyRow]:
        """Rebuild the outdated rows, and return all rows. They are sorted again only if one was added or removed."""
        has_same_names = True
        for name in self._stale:
            old_rows, new_rows = self._by_name.pop(name, []), self._rows_of(name)
            if new_rows:
                self._by_name[name] = new_rows
            has_same_names = has_same_names and [*map(_NAME, old_rows)] == [*map(_NAME, new_rows)]
            if has_same_names:
                for row in new_rows:
                    rows[bisect_left(self._places, row.name)] = row
        self._stale.clear()
        return rows if has_same_names else self._sort_rows()


class Listings:
    """
    The lists of one store.

    @ivar services: a summary of every service.
    @ivar nodes: every node with its services and checks.
    """

    def __init__(self, tables: Tables, catalog: Catalog) -> None:
        self._tables = tables
        self._catalog = catalog
        self.services = Listing(("service", "mesh", "listed"), self._service_names, self._service_rows)
        self.nodes = Listing(("node",), lambda: tables.nodes.rows, self._node_rows)

    def __bool__(self) -> bool:
        return self.services.is_cached or self.nodes.is_cached

    def invalidate(self, keys: Collection[Key]) -> list[Iterator[None]]:
        """
        Mark the rows that these watch keys affect as outdated.

        @return: cleanup work, each in steps.
        """
        return self.services.invalidate(keys) + self.nodes.invalidate(keys)

    def instances(self) -> Steps[list[CheckServiceNode]]:
        """All instances of all services, sorted by node and id."""
        tables, catalog = self._tables, self._catalog
        yield from catalog.prepare_in_steps([*tables.services.rows])
        return catalog.instances(tables.services_in_order.keys())

    def node(self, name: str) -> Steps[NodeInfo | None]:
        """A node with its services and checks, built in steps."""
        tables = self._tables
        key = name.lower()
        node = tables.nodes.rows.get(key)
        if node is None:
            return None
        service_rows, check_rows = tables.services_in_order.of_node(key), tables.checks_in_order.of_node(key)
        services: list[NodeService] = []
        checks: list[HealthCheck] = []
        for _, service_part in service_rows.parts():
            services += service_part
            yield
        for _, part_rows in check_rows.parts():
            checks += part_rows
            yield
        meta = node.meta
        for version in [(service.meta or {}).get("version") for service in services if service.id == "consul"]:
            if version and _VERSION not in (meta or {}):
                meta = {**(meta or {}), _VERSION: version}
        return node_info(node, meta=meta, services=tuple(services), checks=tuple(checks))

    def _node_rows(self, name: str) -> list[LazyRow]:
        return [LazyRow(name, self.node)] if name in self._tables.nodes.rows else []

    def _service_names(self) -> set[str]:
        tables = self._tables
        all_names = (*tables.services_by_name.names(), *tables.services_by_mesh_name.names())
        return {str(name) for name in all_names}

    def _service_rows(self, name: str) -> list[LazyRow]:
        """The services with a name; several may differ in letter case."""
        tables = self._tables
        rows = tables.services.rows
        names = {service.service for _, service in tables.services_in_order.of_name(name)}
        if name in tables.services_by_mesh_name:
            names.update([mesh_name(rows[key]) or "" for key in tables.services_by_mesh_name.keys(name)])
        return [LazyRow(spelling, self._service) for spelling in sorted(names)]

    def _service(self, name: str) -> Steps[ServiceSummary | None]:
        """The summary of a service, from its instances, its proxies and its gateways."""
        tables = self._tables
        key = name.lower()
        keys = [pair for pair, _ in tables.services_in_order.of_name(key)]
        if key in tables.services_by_mesh_name:
            keys = sorted({*keys, *tables.services_by_mesh_name.keys(key)})
        summaries = Summaries()
        yield from summaries.add_in_steps(self._catalog.instance(key) for key in keys if key in tables.services.rows)
        totals = summaries.by_name.get(name)
        if totals is None or not tables.gateways_by_service:
            return None if totals is None else listing_summary(totals)
        return listing_summary(totals, tables.gateways.is_linked(key), len(tables.gateways.rows(key)))
