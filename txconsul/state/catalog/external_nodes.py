"""
Reads the nodes without an agent, and whether consul-esm runs their checks.

Source: the README of consul-esm.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.records.catalog.external_checks import (
    EXTERNAL_NODE,
    EXTERNAL_PROBE,
    PROBE_ID,
    PROBE_NAME,
    external_type,
    has_flag,
)
from txconsul.records.catalog.nodes import Node
from txconsul.records.health import CRITICAL, SERF_HEALTH, HealthCheck

if TYPE_CHECKING:
    from txconsul.state.schema.tables import Pair, Tables

_ESM_SERVICE, _ESM_LOCK = "consul-esm", b"consul-esm/leader"
_SERF_HEALTH, _PROBE_ID = SERF_HEALTH.lower(), PROBE_ID.lower()


def has_agent(tables: Tables, node: str) -> bool:
    """Whether a node, by its name in lower case, is a member of the gossip pool."""
    return (node, _SERF_HEALTH) in tables.checks.rows


def checks_of_node(tables: Tables, name: str, node: Node) -> dict[Pair, HealthCheck]:
    """The checks of a node, by its name in lower case. Its probe is one of them, also before it is stored."""
    rows = tables.checks.rows
    checks = {key: rows[key] for key in tables.checks_by_node.unsorted_keys(name)}
    if has_flag(node, EXTERNAL_PROBE) and has_flag(node, EXTERNAL_NODE):
        checks.setdefault((name, _PROBE_ID), HealthCheck(node=node.node, check_id=PROBE_ID, name=PROBE_NAME))
    return checks


def leftover_probe(tables: Tables, name: str) -> HealthCheck | None:
    """
    Return the check with the result of the last ping of an external node that is no longer pinged, if it has one.

    A check with that ID is a user's own if it has a definition, a service or another name.
    """
    node, check = tables.nodes.rows.get(name), tables.checks.rows.get((name, _PROBE_ID))
    if node is None or check is None or not has_flag(node, EXTERNAL_NODE) or has_agent(tables, name):
        return None
    is_probe = (check.check_id, check.name, check.service_id) == (PROBE_ID, PROBE_NAME, "")
    return check if is_probe and not external_type(node, check) else None


def is_esm_registered(tables: Tables) -> bool:
    """Whether consul-esm is in the catalog, or holds its lock under another name."""
    return _ESM_SERVICE in tables.services_by_name or _holds_lock(tables)


def is_esm_running(tables: Tables) -> bool:
    """Whether consul-esm has an instance that is not critical, or holds its lock."""
    checks = tables.checks.rows
    for instance in tables.services_by_name.unsorted_keys(_ESM_SERVICE):
        own = [checks[key] for key in tables.checks_by_instance.unsorted_keys(instance)]
        if all(check is None or check.status != CRITICAL for check in (*own, checks.get((instance[0], _SERF_HEALTH)))):
            return True
    return _holds_lock(tables)


def _holds_lock(tables: Tables) -> bool:
    entry = tables.kv.rows.get(_ESM_LOCK)
    return entry is not None and bool(entry.session)
