"""
Frees a replaced state in small steps.

Dropping it as a whole would free all rows at once, or, because of reference cycles between its parts, only when the
garbage collector finds them.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable

from txconsul.basics.steps import Steps
from txconsul.state.db.ordered_table import PartedDict
from txconsul.state.db.sorted_rows import OrderedRows
from txconsul.state.db.watches import Watches

#: Rows freed in one step.
STEP_ROWS = 200
_PACKAGE = "txconsul.state."


def clear_in_steps(parts: list[object], shared: Iterable[object] = ()) -> Steps[None]:
    """
    Clear the parts of a store recursively: their dicts, and the blocks of their ordered rows. Rows, ranges and lists
    that are still in use are not changed.

    @param parts: they must not be used any more.
    @param shared: parts of theirs that are still in use.
    """
    pending, seen = [*parts], {*map(id, shared)}
    while pending:
        part = pending.pop()
        if id(part) in seen or isinstance(part, Watches):  # watches survive the replacement of the state
            continue
        seen.add(id(part))
        if type(part) is PartedDict:
            pending += part.parts
        elif type(part) is dict or type(part) is OrderedDict:
            while part:
                for _ in range(min(STEP_ROWS, len(part))):
                    _, value = part.popitem()
                    if _is_part(value):
                        pending.append(value)
                yield
        elif type(part) is OrderedRows:
            yield from part.clear_in_steps()
        elif _is_part(part):
            slot_names = [name for kind in type(part).__mro__ for name in getattr(kind, "__slots__", ())]
            pending += [getattr(part, name, None) for name in slot_names]
            if hasattr(part, "__dict__"):
                pending += vars(part).values()
                vars(part).clear()


def _is_part(value: object) -> bool:
    return type(value).__module__.startswith(_PACKAGE)
