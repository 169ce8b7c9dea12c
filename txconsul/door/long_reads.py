"""
Long reads are done in steps of a few hundred microseconds.

A read whose result may be long is a generator: at each C{yield}, other requests may run, and it returns the result.
The state may change meanwhile. So such a read first takes the index and all rows, which are immutable, and then works
on them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from heapq import merge
from itertools import batched, islice
from math import inf
from operator import itemgetter
from random import Random
from typing import TYPE_CHECKING, overload

from txconsul.basics.steps import Steps
from txconsul.door.authorizer import Authorizer
from txconsul.door.rtt_sort import distance_of
from txconsul.records.base import Record
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.filter import Filter, filter_for
from txconsul.records.query import ReadRequest
from txconsul.state.db.sorted_rows import Range

if TYPE_CHECKING:
    from _typeshed import SupportsRichComparison

    from txconsul.state.store import Store


#: Rows in one step.
STEP_ROWS = 100
#: Rows that are sorted or shuffled in one step.
_SORTED_ROWS = 1000

#: A long read, with the type of its value. It returns C{(index, value)}.
type Rows[R] = Steps[tuple[int, R]]
type _Stored[R] = list[R] | Range[R]
type _Visible[R] = Callable[[Authorizer, R], bool]


def in_steps[R](rows: Iterable[R]) -> Iterator[list[R]]:
    """Split rows into lists of L{STEP_ROWS}, one for each step."""
    return map(list, batched(rows, STEP_ROWS, strict=False))


def gather[R](rows: Iterable[R]) -> Steps[list[R]]:
    """Collect the rows of a lazy iterable in a list, in steps."""
    collected: list[R] = []
    rest = iter(rows)
    while len(batch := [*islice(rest, STEP_ROWS)]) == STEP_ROWS:
        collected += batch
        yield
    collected += batch
    return collected


def map_rows[T, R](convert: Callable[[T], R], rows: Iterable[T]) -> Steps[list[R]]:
    """Apply a function to each row, in steps, and return the results."""
    return gather(map(convert, rows))


def sort_rows[R](rows: list[R], key: Callable[[R], SupportsRichComparison]) -> Steps[list[R]]:
    """Return a sorted copy of the rows; long lists are sorted in steps."""
    if len(rows) <= _SORTED_ROWS:
        return sorted(rows, key=key)
    runs = []
    for batch in batched(rows, _SORTED_ROWS, strict=False):
        runs.append(sorted(batch, key=key))
        yield
    return (yield from gather(merge(*runs, key=key)))


def shuffle[R](rows: list[R], rng: Random) -> Steps[None]:
    """Shuffle the rows in place, in steps."""
    random = rng.random
    for position in range(1, len(rows)):
        other = int(random() * (position + 1))
        rows[position], rows[other] = rows[other], rows[position]
        if position % _SORTED_ROWS == 0:
            yield


def by_id(services: Iterable[NodeService]) -> Steps[dict[str, NodeService]]:
    """The services of a node by their ids."""
    services_by_id: dict[str, NodeService] = {}
    for service in services:
        services_by_id[service.id] = service
        if len(services_by_id) % STEP_ROWS == 0:
            yield
    return services_by_id


@overload
def filter_readable[R](authorizer: Authorizer, rows: list[R], visible: _Visible[R]) -> Steps[list[R]]: ...
@overload
def filter_readable[R](authorizer: Authorizer, rows: _Stored[R], visible: _Visible[R]) -> Steps[_Stored[R]]: ...
@overload
def filter_readable[R](authorizer: Authorizer, rows: Iterable[R], visible: _Visible[R]) -> Steps[Iterable[R]]: ...
def filter_readable[R](authorizer: Authorizer, rows: Iterable[R], visible: _Visible[R]) -> Steps[Iterable[R]]:
    """Return the rows that a token may read, in their order; see L{Authorizer.filter_readable}."""
    if authorizer.reads_all:
        return rows
    readable: list[R] = []
    rest = iter(rows)
    while len(batch := [*islice(rest, STEP_ROWS)]) == STEP_ROWS:
        readable += authorizer.filter_readable(batch, visible)
        yield
    readable += authorizer.filter_readable(batch, visible)
    return readable


def note_unreadable[R](authorizer: Authorizer, rows: Iterable[R], visible: _Visible[R]) -> Steps[None]:
    """
    Set the authorizer's C{filtered} if the token may not read one of these rows of the catalog.

    A response says that ACLs hide rows even if its C{?filter} would not select them. So a read that takes only the
    candidates for its filter from an index calls this with all rows.
    """
    if authorizer.reads_catalog:
        return
    for batch in in_steps(rows):
        if len(authorizer.filter_readable(batch, visible)) < len(batch):
            return
        yield


def filter_of(request: ReadRequest, record: type[Record]) -> Filter | None:
    """
    Compile the request's C{?filter} expression for rows of this class; None if there is none.

    @raise BadExpression: it is not valid. As in Consul, this is checked before anything is read.
    """
    expression = request.options.filter
    return filter_for(expression, record) if expression else None


def apply_filter[R](row_filter: Filter | None, rows: Iterable[R]) -> Steps[list[R]]:
    """Return the rows that a C{?filter} expression selects; all rows for None."""
    if row_filter is None:
        if isinstance(rows, list):
            return rows
        return rows.rows() if isinstance(rows, Range) else [*rows]
    matches: list[R] = []
    for batch in row_filter.select_in_groups(in_steps(rows), lambda row: row):
        matches += batch
        yield
    return matches


def apply_filter_to_values[R](row_filter: Filter | None, rows: dict[str, R]) -> Steps[dict[str, R]]:
    """Return the items whose values a C{?filter} expression selects; all items for None."""
    if row_filter is None:
        return rows
    matches: dict[str, R] = {}
    for batch in row_filter.select_in_groups(in_steps(rows.items()), itemgetter(1)):
        matches.update(batch)
        yield
    return matches


def filter_and_sort[R](
    store: Store, request: DCSpecificRequest, row_filter: Filter | None, rows: Iterable[R], node: Callable[[R], str]
) -> Steps[list[R]]:
    """
    The rows that a filter selects, the nearest to the request's C{source} first; see L{txconsul.door.rtt_sort}.
    """
    if row_filter is None and not request.source.node and type(rows) is list:
        return rows
    matches = yield from apply_filter(row_filter, rows)
    distance = distance_of(store, request.source, request.datacenter) if request.source.node else None
    return (yield from by_distance(distance, matches, node))


def by_distance[R](distance: Callable[[str], float] | None, rows: list[R], node: Callable[[R], str]) -> Steps[list[R]]:
    """
    Sort rows by the round-trip time to their nodes, the nearest first.

    @param distance: see L{distance_of}; None keeps the order.
    """
    if distance is None:
        return rows
    distances: list[float] = []
    for batch in in_steps(rows):
        distances += map(distance, map(node, batch))
        if len(batch) == STEP_ROWS:
            yield
    reachable = [position for position, rtt in enumerate(distances) if rtt != inf]
    nearest = [rows[position] for position in (yield from sort_rows(reachable, distances.__getitem__))]
    return nearest + [row for row, rtt in zip(rows, distances, strict=True) if rtt == inf]
