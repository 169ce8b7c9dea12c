"""
A cache of service instances with their nodes and checks.

When one of ten thousand instances changes, a blocking query returns all of them, but only the changed one is built
again.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable

from txconsul.basics.steps import Steps
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import HealthCheck
from txconsul.state.schema.tables import Pair, Tables

#: Instances built in one step: a few hundred microseconds of work.
STEP_ROWS = 100
#: How many instances can be looked up in the time that building one takes.
LOOKS = 10

_NOTHING: dict[Pair, CheckServiceNode] = {}


class _Callback[K: Hashable, R]:
    """Calls a function for each change of a table."""

    __slots__ = ("move",)

    def __init__(self, move: Callable[[K, R | None, R | None], None]) -> None:
        self.move = move


class InstanceCache:
    """The instances of one catalog, by node and id. Each is built when it is first needed."""

    __slots__ = ("_by_node", "_tables")

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._by_node: dict[str, dict[Pair, CheckServiceNode]] = {}
        tables.nodes.follow(_Callback(self._node_changed))
        tables.services.follow(_Callback(self._service_changed))
        tables.checks.follow(_Callback(self._check_changed))

    def __getitem__(self, key: Pair) -> CheckServiceNode:
        node_instances = self._by_node.get(key[0])
        if node_instances is None:
            node_instances = self._by_node[key[0]] = {}
        instance = node_instances.get(key)
        if instance is None:
            tables = self._tables
            check_keys = tables.checks_by_instance.keys
            instance = node_instances[key] = CheckServiceNode(
                node=tables.nodes.rows[key[0]],
                service=tables.services.rows[key],
                checks=tuple(map(tables.checks.rows.__getitem__, check_keys((key[0], "")) + check_keys(key))),
            )
        return instance

    def all(self, keys: Iterable[Pair]) -> list[CheckServiceNode]:
        """Return several instances."""
        by_node = self._by_node
        return [by_node.get(key[0], _NOTHING).get(key) or self[key] for key in keys]

    def prepare_in_steps(self, keys: Iterable[Pair]) -> Steps[None]:
        """Build missing instances, in steps."""
        services, by_node = self._tables.services.rows, self._by_node
        work = 0
        for key in keys:
            work += 1
            if key not in by_node.get(key[0], _NOTHING) and key in services:
                work += LOOKS + len(self[key].checks or ())
            if work > LOOKS * STEP_ROWS:
                work = 0
                yield

    def _node_changed(self, key: str, before: Node | None, after: Node | None) -> None:
        self._by_node.pop(key, None)

    def _service_changed(self, key: Pair, before: NodeService | None, after: NodeService | None) -> None:
        self._by_node.get(key[0], {}).pop(key, None)

    def _check_changed(self, key: Pair, before: HealthCheck | None, after: HealthCheck | None) -> None:
        node_instances = self._by_node.get(key[0])
        if node_instances:
            for check in (before, after):
                if check is not None and check.service_id:
                    node_instances.pop((key[0], check.service_id.lower()), None)
                elif check is not None:
                    del self._by_node[key[0]]
                    return
