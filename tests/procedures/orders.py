"""Runs a procedure in a cluster in memory, in the manual's order or in another."""

import re
from collections.abc import Callable, Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from twisted.internet.defer import Deferred

from txconsul.net.http_client.client import Response
from txconsul.testing import MemoryCluster

#: Virtual seconds that an operator waits after a step.
STEP_SECONDS = 3.0
#: Virtual seconds after the last step within which the result must be there: less than any blocking query waits.
RESULT_SECONDS = 15.0


class Step(NamedTuple):
    """
    One command of a procedure.

    @ivar begin: starts it. It returns None if it is no request.
    @ivar too_early: a pattern for the refusal that names a missing step; empty if it must not be refused for that.
    @ivar repeated: a pattern for the refusal of its repetition; empty if that must succeed.
    """

    name: str
    begin: Callable[[MemoryCluster], Deferred[Response] | None]
    too_early: str = ""
    repeated: str = ""


class Procedure(NamedTuple):
    """
    A procedure of the manual.

    @ivar prepare: returns a running cluster in the state before the first step.
    @ivar observe: returns what users see of the result, which must be C{result} in the end.
    @ivar is_safe: returns whether earlier data is still there, and forbidden access is still denied.
    """

    prepare: Callable[[], MemoryCluster]
    steps: Sequence[Step]
    observe: Callable[[MemoryCluster], object]
    result: object
    is_safe: Callable[[MemoryCluster], bool]


#: Groups of steps. Those of one group are started without waiting for each other.
Order = list[tuple[Step, ...]]


def orders(steps: Sequence[Step]) -> Iterator[tuple[str, Order]]:
    """Yield the manual's order, and each order with one swap, repetition or overlap, with their descriptions."""
    usual: Order = [(step,) for step in steps]
    yield "the manual's order", usual
    for at, step in enumerate(steps):
        yield f"{step.name} twice", [*usual[: at + 1], *usual[at:]]
    for at, (first, second) in enumerate(pairwise(steps)):
        yield f"{second.name} before {first.name}", [*usual[:at], (second,), (first,), *usual[at + 2 :]]
        yield f"{second.name} during {first.name}", [*usual[:at], (first, second), *usual[at + 2 :]]


def problems(procedure: Procedure, order: Order) -> Iterator[str]:
    """Run the steps in an order, and yield what goes wrong. Steps that came too early are repeated at the end."""
    cluster, done = procedure.prepare(), set[str]()
    try:
        for group in order:
            yield from _run(procedure, cluster, group, done)
        for step in procedure.steps:
            if step.name not in done:
                yield from _run(procedure, cluster, (step,), done)
        try:
            cluster.until(lambda: procedure.observe(cluster) == procedure.result, RESULT_SECONDS)
        except TimeoutError:
            yield f"the result is {procedure.observe(cluster)!r}"
    finally:
        cluster.stop()


def _run(procedure: Procedure, cluster: MemoryCluster, group: Sequence[Step], done: set[str]) -> Iterator[str]:
    """Run a group of steps, add the names of the successful ones to C{done}, and yield what goes wrong."""
    done_before = set(done)
    for step, request in [(step, step.begin(cluster)) for step in group]:
        response = None if request is None else cluster.result(request)
        if response is None or response.status == 200:
            done.add(step.name)
            continue
        is_early = any(other.name not in done_before for other in procedure.steps[: procedure.steps.index(step)])
        expected = step.repeated if step.name in done else step.too_early if is_early else ""
        if not expected or not re.search(expected, response.text):
            yield f"{step.name} is refused: {response.status} {response.text}"
    cluster.advance(STEP_SECONDS)
    if not procedure.is_safe(cluster):
        yield f"data is lost or access is open after {group[-1].name}"
