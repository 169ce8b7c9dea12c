"""Runs the simulations of Raft servers and of whole agents, each from a seed, in several processes if wanted."""

import gc
import multiprocessing
import sys
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import nullcontext
from functools import cache, partial
from itertools import chain, groupby
from typing import get_args

from twisted.logger import globalLogBeginner, globalLogPublisher

from simulation.agents import AgentsWorld
from simulation.closed_sites.world import ClosedSitesWorld
from simulation.datacenters.federation import SimulatedFederation
from simulation.datacenters.world import SEEDS_PER_FEDERATION, DatacentersWorld
from simulation.failure_report import format_report
from simulation.invariants import InvariantViolated
from simulation.leaks.world import LeaksWorld
from simulation.links.world import LinksWorld
from simulation.nodes import NodesWorld
from simulation.ordinary.world import OrdinaryWorld
from simulation.outages.world import OutagesWorld
from simulation.pausing import is_pausing, pauses_after_every_step
from simulation.raft_cluster import RaftWorld
from simulation.restarts.world import RestartsWorld
from simulation.restores.world import RestoresWorld
from simulation.secured.world import SecuredWorld
from simulation.single_faults.world import DoctorWorld
from simulation.years.world import YearsWorld
from simulation.zones.world import ZonesWorld

World = (
    RaftWorld
    | AgentsWorld
    | RestartsWorld
    | NodesWorld
    | DatacentersWorld
    | OutagesWorld
    | SecuredWorld
    | RestoresWorld
    | LeaksWorld
    | DoctorWorld
    | ZonesWorld
    | YearsWorld
    | LinksWorld
    | ClosedSitesWorld
    | OrdinaryWorld
)
#: A report about the violated invariant, or None; and how many histories were checked.
Result = tuple[str | None, int]

#: The simulations, by their names on the command line.
WORLDS: dict[str, type[World]] = {world.kind: world for world in get_args(World)}


def simulate(
    seed: int, servers: int | None = None, until: float | None = None, lines: int = 12, kind: str = RaftWorld.kind
) -> str | None:
    """@return: a report about the violated invariant, or None."""
    return _simulate(seed, servers, until, lines, kind)[0]


def simulate_all(kind: str, seeds: Sequence[int], servers: int | None, jobs: int) -> Iterator[Result]:
    """
    Run one simulation for each seed.

    @param jobs: the number of processes.
    @return: for each seed a report about the violated invariant, or None, and how many histories were checked.
    """
    size = SEEDS_PER_FEDERATION if kind == DatacentersWorld.kind else 4 if jobs > 1 else 1
    batches = [list(batch) for _, batch in groupby(seeds, lambda seed: seed // size)]
    run = partial(_simulate_batch, kind, servers)
    if jobs == 1:
        yield from chain.from_iterable(map(run, batches))
        return
    with ProcessPoolExecutor(jobs, initializer=discard_log) as pool:
        yield from chain.from_iterable(pool.map(run, batches))


def discard_log() -> None:
    """Write the log of this process nowhere."""
    globalLogBeginner.beginLoggingTo([], redirectStandardIO=False)


def _simulate_batch(kind: str, servers: int | None, seeds: Sequence[int]) -> list[Result]:
    if kind != DatacentersWorld.kind or len(seeds) == 1 or sys.platform != "linux":
        return [_simulate(seed, servers, kind=kind) for seed in seeds]
    try:
        federation = SimulatedFederation(seeds[0] // SEEDS_PER_FEDERATION, servers)
    except InvariantViolated as violation:
        return [(_start_report(kind, seed, violation), 0) for seed in seeds]
    _warm_up()
    gc.collect()
    gc.freeze()  # otherwise each collection in a child would copy all pages
    try:
        return [_simulate_in_child(seed, servers, federation) for seed in seeds]
    finally:
        gc.unfreeze()


@cache
def _warm_up() -> None:
    """Run one world in this process, so that its children need not import modules and compile codecs again."""
    _simulate(0, None, kind=DatacentersWorld.kind)


def _simulate_in_child(seed: int, servers: int | None, federation: SimulatedFederation) -> Result:
    """Run a world in a forked process, which has its own copy of the started federation."""
    context = multiprocessing.get_context("fork")
    receiver, sender = context.Pipe(duplex=False)

    def run() -> None:
        gc.set_threshold(50_000)
        # The parent's observers share its files and pipes. A worker of trial ends if a child writes to its pipe.
        globalLogPublisher._observers.clear()
        sender.send(_run(DatacentersWorld(seed, servers, federation), servers))

    child = context.Process(target=run)
    child.start()
    sender.close()
    try:
        result: Result = receiver.recv()
    except EOFError:
        result = f"FAILED: the process of seed {seed} ended without a result", 0
    receiver.close()
    child.join()
    return result


def _simulate(
    seed: int, servers: int | None, until: float | None = None, lines: int = 12, kind: str = RaftWorld.kind
) -> Result:
    try:
        world = WORLDS[kind](seed, servers)
    except InvariantViolated as violation:
        return _start_report(kind, seed, violation), 0
    return _run(world, servers, until, lines)


def _run(world: World, servers: int | None, until: float | None = None, lines: int = 12) -> Result:
    has_agents = not isinstance(world, RaftWorld)  # the servers of that world always pause
    try:
        with pauses_after_every_step() if has_agents and is_pausing(world.seed) else nullcontext():
            world.run(until)
    except InvariantViolated as violation:
        return format_report(world, violation, servers, lines), 0
    return None, world.histories_checked


def _start_report(kind: str, seed: int, violation: InvariantViolated) -> str:
    command = f"python -m simulation {kind} --seed {seed}"
    return f"FAILED: at the start, {violation} ({violation.invariant})\n  again:   {command}"
