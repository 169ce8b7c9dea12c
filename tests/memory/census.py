"""Counts the items of all containers, and all other objects, that can be reached from agents."""

import gc
import sys
from array import array
from collections import Counter, deque
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import cache, lru_cache
from types import CellType, CodeType, FunctionType, MemberDescriptorType, ModuleType

from txconsul.basics.sized_cache import SizedCache
from txconsul.testing import MemoryAgent
from txconsul.testing.clock import _Call

#: The modules of the simulated network, clock and disks, through which all agents refer to each other; those whose
#: objects belong to the process; and that of weak containers.
_OUTSIDE = (
    *("tests.", "txconsul.testing", "txconsul.net.memory", "txconsul.storage.memory"),
    *("twisted.logger", "twisted.trial", "zope.", "weakref"),
)
#: Classes with many uses. Their containers are named after the attribute that has them.
_GENERAL = frozenset({"Table", "OrderedTable", "Index", "SharedResults", "DedupBuffer"})
_CONTAINERS = (dict, list, tuple, set, frozenset, deque)
_PLAIN = frozenset({str, bytes, int, float, bool, type(None), CodeType})
_CACHED_FUNCTION = type(lru_cache(len))

#: An object, and the name of its place.
Found = tuple[str, object]


class Census:
    """
    The sizes of what can be reached from some agents, their connections and timers, and txconsul's modules.

    A container is named after the attribute that has it, as in C{Metrics._by_name}. One inside it is
    C{Metrics._by_name[]}.

    @ivar sizes: for each name of containers, the sum of their items; for each class, the number of its instances.
    @ivar largest: for each name of containers with a limit, the items of the largest one.
    @ivar marked: the places of the strings and bytes that contain the mark.
    """

    def __init__(self, agents: Sequence[MemoryAgent], limited: Collection[str], mark: str = "") -> None:
        """@param limited: the containers with a limit. What only they refer to is not counted."""
        self.sizes: Counter[str] = Counter()
        self.largest: Counter[str] = Counter()
        self.marked: set[str] = set()
        self._mark = {str: mark, bytes: mark.encode()} if mark else {}
        self._skipped = _PLAIN - self._mark.keys()
        self._limited = limited
        self._seen: dict[int, object] = {}
        self._behind_limits: list[Found] = []
        self._walk([("agent", agent.agent) for agent in agents], self.sizes)
        self._walk([("connection", stream._protocol) for one in agents for stream in one._network.streams], self.sizes)
        self._walk(_variables(), self.sizes)
        while self._behind_limits:
            self._walk([self._behind_limits.pop()], Counter())
        self._walk([("timer", call) for agent in agents for call in agent._clock.getDelayedCalls()], self.sizes)
        self._seen.clear()

    def _walk(self, roots: Iterable[Found], sizes: Counter[str]) -> None:
        waiting = deque(roots)
        while waiting:
            name, one = waiting.popleft()
            kind = type(one)
            if kind in self._mark and sizes is self.sizes and self._mark[kind] in one:
                self.marked.add(name)
            if kind in _PLAIN or id(one) in self._seen or _is_outside(kind):
                continue
            self._seen[id(one)] = one
            if issubclass(kind, _CONTAINERS) and not hasattr(kind, "_fields"):
                items = [*one.keys(), *one.values()] if isinstance(one, dict) else one
                inner = name if name.endswith("[][]") else f"{name}[]"
                found = [(inner, item) for item in items if type(item) not in self._skipped]
                if name in self._limited:
                    self.largest[name] = max(self.largest[name], len(one))
                    self._behind_limits += found
                else:
                    sizes[name] += len(one)
                    waiting += found
            elif kind in (bytearray, array):
                sizes[name] += len(one)
            elif kind is _CACHED_FUNCTION:
                sizes[name] += one.cache_info().currsize if one.cache_info().maxsize is None else 0
            else:
                sizes[f"instances of {kind.__qualname__}"] += 1
                waiting += _parts(one, name)


def _variables() -> Iterator[Found]:
    """Return the variables of txconsul's modules, and of their classes."""
    for name, module in sorted(sys.modules.items()):
        if name.startswith("txconsul.") and not name.startswith(_OUTSIDE):
            for key, value in vars(module).items():
                if isinstance(value, type) and value.__module__ == name:
                    yield from ((f"{key}.{inner}", part) for inner, part in vars(value).items() if inner[:2] != "__")
                elif key[:2] != "__":
                    yield f"{name}.{key}", value


@cache
def _is_outside(kind: type) -> bool:
    return kind is not _Call and (issubclass(kind, type | ModuleType) or str(kind.__module__).startswith(_OUTSIDE))


@cache
def _slots(kind: type) -> list[str]:
    """Return the names of the slots of a class. Those of a record are invisible to the collector."""
    members = [(name, value) for base in kind.__mro__ for name, value in vars(base).items()]
    named = [name for name, value in members if isinstance(value, MemberDescriptorType) and name[:2] != "__"]
    return [*named, *getattr(kind, "_fields", ())] if issubclass(kind, tuple) else named


def _parts(one: object, place: str) -> Iterator[Found]:
    """Return what an object refers to."""
    kind = type(one)
    if kind is FunctionType:
        for variable, cell in zip(one.__code__.co_freevars, one.__closure__ or (), strict=True):
            yield from ((f"{one.__qualname__}.{variable}", value) for value in gc.get_referents(cell))
        return
    owner = place if kind.__name__ in _GENERAL else f"cache {one.name}" if kind is SizedCache else kind.__qualname__
    attributes = getattr(one, "__dict__", {}) if kind.__dictoffset__ else {}
    for name in _slots(kind):
        yield f"{owner}.{name}", getattr(one, name, None)
    for name, value in attributes.items():
        yield f"{owner}.{name}", value
    if not attributes and not hasattr(kind, "__struct_fields__"):
        for part in gc.get_referents(one):
            if type(part) is CellType:
                yield from ((owner, value) for value in gc.get_referents(part))
            elif part is not attributes and not (type(part) is dict and "__builtins__" in part):
                yield owner, part
