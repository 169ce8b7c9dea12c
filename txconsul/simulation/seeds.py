"""Runs the simulations of Raft servers and of whole agents, each from a seed, in several processes if wanted."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from functools import partial

from twisted.logger import globalLogBeginner

from txconsul.simulation.agents import AgentsWorld
from txconsul.simulation.failure_report import format_report
from txconsul.simulation.invariants import InvariantViolated
from txconsul.simulation.nodes import NodesWorld
from txconsul.simulation.raft_cluster import RaftWorld

#: The simulations, by their names on the command line.
WORLDS: dict[str, type[RaftWorld | AgentsWorld | NodesWorld]] = {
    world.kind: world for world in (RaftWorld, AgentsWorld, NodesWorld)
}


def simulate(
    seed: int, servers: int | None = None, until: float | None = None, lines: int = 12, kind: str = RaftWorld.kind
) -> str | None:
    """@return: a report about the violated invariant, or None."""
    return _simulate(seed, servers, until, lines, kind)[0]


def simulate_all(kind: str, seeds: Sequence[int], servers: int | None, jobs: int) -> Iterator[tuple[str | None, int]]:
    """
    Run one simulation for each seed.

    @param jobs: the number of processes.
    @return: for each seed a report about the violated invariant, or None, and how many histories were checked.
    """
    run = partial(_simulate, servers=servers, kind=kind)
    if jobs == 1:
        yield from map(run, seeds)
        return
    with ProcessPoolExecutor(jobs, initializer=discard_log) as pool:
        yield from pool.map(run, seeds, chunksize=4)


def discard_log() -> None:
    """Write the log of this process nowhere."""
    globalLogBeginner.beginLoggingTo([], redirectStandardIO=False)


def _simulate(
    seed: int, servers: int | None, until: float | None = None, lines: int = 12, kind: str = RaftWorld.kind
) -> tuple[str | None, int]:
    world = WORLDS[kind](seed, servers)
    try:
        world.run(until)
    except InvariantViolated as violation:
        return format_report(world, violation, servers, lines), 0
    return None, world.histories_checked
