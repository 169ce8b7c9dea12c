"""
Lookups that only the DNS server needs. Each uses an index and returns one name, however large the catalog is. Consul
has no such methods.
"""

from __future__ import annotations

from collections.abc import Callable
from heapq import heapify, heappop
from typing import TYPE_CHECKING

from txconsul.api.methods.acl import filters as acl_filters
from txconsul.basics.steps import Steps
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import RowReply, read
from txconsul.errors import TokenUnchecked
from txconsul.records.catalog.dns_lookups import CatalogName, NameSuffixRequest, ReverseLookupRequest
from txconsul.state.db.watches import table
from txconsul.state.schema.names import PEER

if TYPE_CHECKING:
    from txconsul.state.store import Store


_REPLY = RowReply("Name", CatalogName)


def _first_row[K: (str, tuple[str, str]), R](
    keys: list[K], rows: dict[K, R], accept: Callable[[K, R], bool]
) -> Steps[R | None]:
    """
    The row with the lowest key that is accepted, so that all servers choose the same. Rows that are deleted between two
    steps are skipped.

    @param keys: in any order; the list is consumed.
    """
    heapify(keys)
    while keys:
        key = heappop(keys)
        row = rows.get(key)
        if row is not None and accept(key, row):
            return row
        if len(keys) % long_reads.STEP_ROWS == long_reads.STEP_ROWS - 1:
            yield
    return None


@read(
    "Catalog.ReverseLookup",
    ReverseLookupRequest,
    lambda request: (table("nodes"), table("services")),
    reply=_REPLY,
    fails_unchecked=True,
)
def reverse_lookup(
    store: Store, request: ReverseLookupRequest, authorizer: Authorizer
) -> long_reads.Rows[CatalogName | None]:
    """
    Return the name of the node with an address, or else of the service; None if the token may read neither. As in
    Consul, the addresses of services are compared as strings, and tagged addresses do not count.
    """
    tables, address = store.tables, request.address
    index = tables.index(PEER + "nodes", PEER + "services") or 1
    nodes = tables.nodes.rows
    node = yield from _first_row(
        tables.nodes_by_address.unsorted_keys(address), nodes, lambda key, node: acl_filters.node(authorizer, node)
    )
    if node is not None:
        return index, CatalogName(kind="node", name=node.node)
    service = yield from _first_row(
        tables.services_by_address.unsorted_keys(address),
        tables.services.rows,
        lambda key, service: (
            service.address == address
            and acl_filters.service_name(authorizer, service.service)
            and acl_filters.node(authorizer, nodes[key[0]])
        ),
    )
    return index, None if service is None else CatalogName(kind="service", name=service.service)


@read(
    "Catalog.NameWithSuffix",
    NameSuffixRequest,
    lambda request: (table("nodes"), table("prepared-queries")),
    of_peer=True,
    reply=_REPLY,
)
def name_with_suffix(
    store: Store, request: NameSuffixRequest, authorizer: Authorizer
) -> long_reads.Rows[CatalogName | None]:
    """
    Return the name of a node or prepared query with a suffix, or None. A node counts if the token may read it. A query
    can be executed without a permission, so it always counts, but only the suffix is returned as its name.
    """
    tables, suffix = store.tables, request.suffix.lower()
    index = tables.index(PEER + "nodes", "prepared-queries") or 1
    if request.kind == "query":
        return index, CatalogName(kind="query", name=suffix) if suffix in tables.prepared_queries_by_suffix else None
    if authorizer.is_unchecked:  # DNS asks this before it denies that a node exists
        raise TokenUnchecked()
    node = yield from _first_row(
        tables.nodes_by_suffix.unsorted_keys(suffix),
        tables.nodes.rows,
        lambda key, node: acl_filters.node(authorizer, node),
    )
    return index, None if node is None else CatalogName(kind="node", name=node.node)
