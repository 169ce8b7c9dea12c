"""Builds the prepared queries, and finds the nodes and keys that reach a limit."""

from __future__ import annotations

import re
from collections.abc import Iterator

from txconsul.api.methods.catalog.large_removals import ROWS_MAX, rows_of_node
from txconsul.api.methods.kv.keys import has_dot_segments
from txconsul.features.doctor.object_check.kinds import CheckContext, ObjectKind, Problems, differs, fails
from txconsul.language.go.quote import quote
from txconsul.net.http_server.parser import TARGET_BYTES_MAX
from txconsul.records.catalog.prepared_queries import PreparedQuery
from txconsul.state.query_template import QueryTemplate

_KEY_BYTES_MAX = TARGET_BYTES_MAX - len("/v1/kv/")
_CONTROL_CHARACTER = re.compile(rb"[\x00-\x1f\x7f]")


def _queries(context: CheckContext) -> Iterator[tuple[str, PreparedQuery]]:
    """Yield the queries by name. An ID is never shown, since it is all that protects a query without a name."""
    for query in [*context.store.tables.prepared_queries.rows.values()]:
        yield query.name or f"(without a name, for {query.service.service})", query


async def _check_query(context: CheckContext, query: PreparedQuery) -> Problems:
    if query.template.type:
        await context.worker.run(QueryTemplate, query)
    return []


def _large_nodes(context: CheckContext) -> Iterator[tuple[str, None] | None]:
    tables = context.store.tables
    for key, node in [*tables.nodes.rows.items()]:
        yield (node.node, None) if rows_of_node(tables, key) > ROWS_MAX else None


async def _report_large_node(context: CheckContext, _: None) -> Problems:
    cause = f"It has more than {ROWS_MAX} services, checks and sessions, so its deregistration is not atomic."
    return [differs(cause, "Repeat a deregistration that fails.")]


def _unusual_keys(context: CheckContext) -> Iterator[tuple[str, bytes] | None]:
    for key in context.store.kv.under(b"")[1].keys():  # noqa: SIM118
        is_unusual = len(key) > _KEY_BYTES_MAX or has_dot_segments(key) or _CONTROL_CHARACTER.search(key)
        yield (quote(key), key) if is_unusual else None


async def _report_unusual_key(context: CheckContext, key: bytes) -> Problems:
    if len(key) > _KEY_BYTES_MAX:
        return [fails("Its name is too long for a URL, so only transactions reach it.", "Give it a shorter name.")]
    if has_dot_segments(key):
        reason, setting = "'.' or '..' between slashes", "disable_kv_key_validation"
    else:
        reason, setting = "a control character", "disable_http_unprintable_char_filter"
    return [differs(f"It cannot be written again: its name has {reason}.", f"Give it another name, or set {setting}.")]


PREPARED_QUERIES = ObjectKind("prepared query", _queries, _check_query, "It cannot be executed. Correct its template.")
NODES = ObjectKind("node", _large_nodes, _report_large_node, "")
KEYS = ObjectKind("key", _unusual_keys, _report_unusual_key, "")
