"""
Finds the reference cycles that are garbage. An agent freezes its objects, so that such a cycle may never be freed.

The collector cannot be asked for them: it first closes generators and coroutines, which breaks their cycles.
"""

import gc
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import cache
from traceback import walk_tb
from types import CoroutineType, FrameType, FunctionType, GeneratorType, MethodType, TracebackType

from msgspec import Struct
from msgspec.structs import astuple

from txconsul.agent.lifecycle.agent import Agent
from txconsul.records.base import Record

#: Both sides of a simulated connection refer to each other, and the tests' own clients are no part of an agent.
_IGNORED = ("tests.", "txconsul.net.memory")
#: Small cycles of libraries. They are garbage as soon as they are made, so no part of them waits to be frozen.
_OF_LIBRARIES = ("_ChooseDiffieHellmanEllipticCurve", "_get_class_mro_and_typevar", "_make_iterencode", "MessageMeta")

Graph = dict[int, list[int]]


def garbage_cycles() -> Counter[str]:
    """Count the cycles that nothing else refers to, by their descriptions. Frozen objects are not searched."""
    objects = gc.get_objects()
    objects += _untracked_structs(objects)
    graph = _unreachable(objects)
    cycles = ([objects[place] for place in places] for places in _components(graph))
    texts = (_describe(cycle) for cycle in cycles if not any(map(_is_ignored, cycle)))
    return Counter(text for text in texts if not any(name in text for name in _OF_LIBRARIES))


def _referents(one: object) -> Sequence[object]:
    return astuple(one) if _is_untracked(type(one)) else gc.get_referents(one)


@cache
def _is_untracked(kind: type) -> bool:
    """Return whether this is a struct whose cycles the collector can never free. Records cannot be in one."""
    return issubclass(kind, Struct) and not kind.__struct_config__.gc and not issubclass(kind, Record)


def _untracked_structs(objects: list[object]) -> list[object]:
    """Return the untracked structs that these objects refer to, also through other such structs."""
    found: dict[int, object] = {}
    referred = gc.get_referents(*objects)
    while new := {id(one): one for one in referred if _is_untracked(type(one)) and id(one) not in found}:
        found |= new
        referred = [value for one in new.values() for value in astuple(one)]
    return [*found.values()]


def _unreachable(objects: list[object]) -> Graph:
    """Return the references between the objects that are garbage, by their places in the list."""
    objects.append([])  # only the list refers to it
    counts = [*map(sys.getrefcount, objects)]
    places = {key: place for place, key in enumerate(map(id, objects))}
    graph = {
        place: [places[key] for key in map(id, _referents(one)) if key in places] for place, one in enumerate(objects)
    }
    for targets in graph.values():
        for target in targets:
            counts[target] -= 1
    # An agent that is garbage was killed: its objects end with its process.
    reached = [place for place, count in enumerate(counts) if count > counts[-1] or type(objects[place]) is Agent]
    while reached:
        reached += graph.pop(reached.pop(), ())
    return {place: [target for target in targets if target in graph] for place, targets in graph.items()}


def _components(graph: Graph) -> Iterator[list[int]]:
    """Return the strongly connected components that have a cycle, with Kosaraju's algorithm."""
    finished, seen = [], set()
    stack = [(-1, iter(graph))]
    while stack:
        node, targets = stack[-1]
        target = next((target for target in targets if target not in seen), None)
        if target is None:
            finished.append(stack.pop()[0])
        else:
            seen.add(target)
            stack.append((target, iter(graph[target])))
    sources: Graph = {node: [] for node in graph}
    for node, referred in graph.items():
        for target in referred:
            sources[target].append(node)
    for node in reversed(finished[:-1]):
        component, waiting = [], [node]
        while waiting:
            if (member := waiting.pop()) in sources:
                component.append(member)
                waiting += sources.pop(member)
        if len(component) > 1 or (component and node in graph[node]):
            yield component


def _is_ignored(one: object) -> bool:
    return str(type(one).__module__).startswith(_IGNORED)


def _describe(cycle: list[object]) -> str:
    """Name the objects of a cycle, and the functions of txconsul that its errors have passed."""
    steps = [step for one in cycle if isinstance(one, TracebackType) for step, _ in walk_tb(one)]
    passed = sorted({step.f_code.co_qualname for step in steps if step.f_globals["__name__"].startswith("txconsul.")})
    return ", ".join(sorted({_name(one) for one in cycle})) + (f" (passed {', '.join(passed)})" if passed else "")


def _name(one: object) -> str:
    if isinstance(one, FrameType):
        return f"frame of {one.f_code.co_qualname}" if one.f_globals["__name__"].startswith("txconsul.") else "frame"
    if isinstance(one, FunctionType | MethodType | GeneratorType | CoroutineType):
        return f"{type(one).__name__} {one.__qualname__}"
    return type(one).__qualname__
