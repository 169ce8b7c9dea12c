"""
Warns of a write that takes the metadata C{external-node} from a node with checks, since nothing runs them afterwards.

It reads the applied changes and not the requests, so it covers every kind of write, and no transaction that has failed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.language.go.quote import quote
from txconsul.records.catalog.external_checks import EXTERNAL_NODE, external_type, has_flag, why_unsupported
from txconsul.state.catalog.external_nodes import has_agent

if TYPE_CHECKING:
    from txconsul.records.catalog.nodes import Node
    from txconsul.state.schema.tables import Tables
    from txconsul.system.throttled_log import ThrottledLog


def warn_of_ended_checks(tables: Tables, log: ThrottledLog) -> None:
    """Log the nodes whose checks are ended by the batch of entries that the journal has."""
    nodes = tables.nodes
    for table, name, before, _ in tables.journal:
        if table is nodes and before is not None and _has_ended_checks(tables, name, before):
            log.warn(
                name,
                "A write has removed the metadata external-node, so nothing runs the checks of this node any more,"
                " and they keep their last status: node={node}. Register it again with its NodeMeta. To add a service"
                " without changing the node, send SkipNodeUpdate",
                node=quote(before.node),
            )


def _has_ended_checks(tables: Tables, name: str, before: Node) -> bool:
    node = tables.nodes.rows.get(name)
    if node is None or has_flag(node, EXTERNAL_NODE) or not has_flag(before, EXTERNAL_NODE) or has_agent(tables, name):
        return False
    kinds = (external_type(before, tables.checks.rows[key]) for key in tables.checks_by_node.unsorted_keys(name))
    return any(not why_unsupported(kind) for kind in kinds)
