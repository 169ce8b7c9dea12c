"""Builds the prepared queries, and finds the nodes that are too large to be removed at once."""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.agent.object_check.kinds import CheckContext, ObjectKind, Problems, differs
from txconsul.endpoints.catalog.large_removals import ROWS_MAX, rows_of_node
from txconsul.records.catalog.prepared_queries import PreparedQuery
from txconsul.state.query_template import QueryTemplate
from txconsul.state.store import Store


def _queries(store: Store) -> Iterator[tuple[str, PreparedQuery]]:
    """Yield the queries by name. An ID is never shown, since it is all that protects a query without a name."""
    for query in [*store.tables.prepared_queries.rows.values()]:
        yield query.name or f"(without a name, for {query.service.service})", query


async def _check_query(context: CheckContext, query: PreparedQuery) -> Problems:
    if query.template.type:
        await context.worker.run(QueryTemplate, query)
    return []


async def _check_node(context: CheckContext, name: str) -> Problems:
    if rows_of_node(context.store.tables, name.lower()) <= ROWS_MAX:
        return []
    cause = f"It has more than {ROWS_MAX} services, checks and sessions, so its deregistration is not atomic."
    return [differs(cause, "Repeat a deregistration that fails.")]


PREPARED_QUERIES = ObjectKind("prepared query", _queries, _check_query, "It cannot be executed. Correct its template.")
NODES = ObjectKind(
    "node", lambda store: ((node.node, node.node) for node in [*store.tables.nodes.rows.values()]), _check_node, ""
)
