"""
Decides who loses rows when the room for all destinations is full. This does no I/O.

The leader does not know who owns a destination. But ACLs give a team the names with some prefix. So the rows are taken
from the heaviest first character, within that from the heaviest second one, and so on. A team that has over half of
the rows then loses only its own, over however many destinations it has spread them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from txconsul.basics.steps import Steps
from txconsul.features.calls.destination import DestinationRecord, RowCount

#: The most rows of all destinations. Denied callers get half of them.
ALL_ROWS_MAX = 250_000


def is_full(all_rows: RowCount) -> bool:
    """Return whether another row needs L{make_room}."""
    return all_rows.all >= ALL_ROWS_MAX or all_rows.denied >= ALL_ROWS_MAX // 2


def make_room(records: Mapping[str, DestinationRecord], all_rows: RowCount, now: float) -> Steps[None]:
    """Free a hundredth of the room, so that the search is rare."""
    only_denied = all_rows.all < ALL_ROWS_MAX
    sizes = {}
    for name in [*records]:
        yield
        if (record := records.get(name)) and (size := record.size.denied if only_denied else record.size.all):
            sizes[name] = size
    losers = yield from heaviest(sizes, ALL_ROWS_MAX // 100 + 1)
    for name in losers if is_full(all_rows) else ():  # another report may have made room meanwhile
        if record := records.get(name):
            record.give_up_rows(now, only_denied=only_denied)
        yield


def heaviest(sizes: Mapping[str, int], amount: int) -> Steps[list[str]]:
    """Return names with the heaviest prefixes, whose sizes add up to some amount if they can."""
    chosen: list[str] = []
    names = [*sizes]
    length = 0
    while len(names) > 1:
        length += 1
        groups: dict[str, list[str]] = {}
        weights = Counter[str]()
        for name in names:
            yield
            groups.setdefault(name[:length], []).append(name)
            weights[name[:length]] += sizes[name]
        names = []
        for prefix, weight in weights.most_common():
            if weight > amount:
                names = groups[prefix]
                break
            chosen += groups[prefix]
            if not (amount := amount - weight):
                break
    return chosen + names
