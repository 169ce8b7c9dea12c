"""C{python -m simulation KIND --seeds N}: runs many simulations, or repeats a failed one."""

import argparse
import sys
import time
from collections.abc import Sequence
from random import SystemRandom

from twisted.logger import globalLogBeginner, textFileLogObserver

from simulation.agents import AgentsWorld
from simulation.closed_sites.world import ClosedSitesWorld
from simulation.datacenters.world import DatacentersWorld
from simulation.gossip_experiments.experiments import EXPERIMENTS
from simulation.leaks.world import LeaksWorld
from simulation.links.world import LinksWorld
from simulation.nodes import NodesWorld
from simulation.ordinary.world import OrdinaryWorld
from simulation.outages.world import OutagesWorld
from simulation.raft_cluster import RaftWorld
from simulation.restarts.world import RestartsWorld
from simulation.restores.world import RestoresWorld
from simulation.secured.world import SecuredWorld
from simulation.seeds import discard_log, simulate, simulate_all
from simulation.single_faults.world import DoctorWorld
from simulation.years.world import YearsWorld
from simulation.zones.world import ZonesWorld

_ABOUT = "Simulate clusters with faults: run many seeds, or repeat a failed one."
#: Seconds between two progress messages.
_PROGRESS_SECONDS = 10.0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m simulation", description=_ABOUT)
    kinds = parser.add_subparsers(dest="kind", required=True)
    raft = kinds.add_parser(RaftWorld.kind, help="groups of Raft servers with their drivers")
    agents = kinds.add_parser(AgentsWorld.kind, help="whole agents with their HTTP APIs, and what clients see of them")
    restarts = kinds.add_parser(RestartsWorld.kind, help="the same, with servers that hand over and stop at signals")
    nodes = kinds.add_parser(NodesWorld.kind, help="agents that are rebuilt and renamed, and the catalog")
    federation = kinds.add_parser(DatacentersWorld.kind, help="three datacenters whose links fail, and their promises")
    outages = kinds.add_parser(OutagesWorld.kind, help="a client agent that restarts while its servers do not work")
    secured = kinds.add_parser(SecuredWorld.kind, help="two years of a secured cluster, with long pauses")
    restores = kinds.add_parser(RestoresWorld.kind, help="snapshots that are restored after credentials were replaced")
    leaks = kinds.add_parser(LeaksWorld.kind, help="a replacement of all secrets, with faults after any step")
    doctor = kinds.add_parser(DoctorWorld.kind, help="one long fault at a time, and what the doctor says about it")
    zones = kinds.add_parser(ZonesWorld.kind, help="redundancy zones that lose servers, are lost, and return")
    years = kinds.add_parser(YearsWorld.kind, help="25 years of a secured federation with the mesh")
    links = kinds.add_parser(LinksWorld.kind, help="thin links, forgotten connections, and servers that are cut off")
    closed_sites = kinds.add_parser(ClosedSitesWorld.kind, help="sites that only dial out, with cuts and restarts")
    ordinary = kinds.add_parser(OrdinaryWorld.kind, help="no fault at all: the manual's procedures, and slow days")
    worlds = (
        raft,
        agents,
        restarts,
        nodes,
        federation,
        outages,
        secured,
        restores,
        leaks,
        doctor,
        zones,
        years,
        links,
        closed_sites,
        ordinary,
    )
    for kind in worlds:
        _add_world_options(kind)
    gossip = kinds.add_parser("gossip", help="pools of gossip nodes: what they do, measured in virtual time")
    gossip.add_argument("experiments", nargs="*", metavar="EXPERIMENT", help=f"{', '.join(EXPERIMENTS)}; else all")
    gossip.add_argument("--seed", type=int, default=1)
    return parser


def _add_world_options(kind: argparse.ArgumentParser) -> None:
    kind.add_argument("--seeds", type=int, metavar="N", help="how many worlds to run")
    kind.add_argument("--first", type=int, metavar="SEED", help="the first of them; else it is drawn")
    kind.add_argument("--seed", type=int, help="one world, with all of its transcript's end and its log")
    kind.add_argument("--until", type=float, metavar="T", help="stop after so many simulated seconds")
    kind.add_argument("--servers", type=int, choices=(1, 3, 5), help="else the seed chooses")
    kind.add_argument("--jobs", type=int, default=1, metavar="J", help="processes")
    kind.add_argument("--lines", type=int, default=40, metavar="L", help="of the transcript, with --seed")


def _run_experiments(names: Sequence[str], seed: int) -> int:
    """Print the results of experiments. @return: the exit status."""
    unknown = [name for name in names if name not in EXPERIMENTS]
    if unknown:
        print(f"no such experiment: {', '.join(unknown)}; there are {', '.join(EXPERIMENTS)}", file=sys.stderr)
        return 2
    for name in names or EXPERIMENTS:
        for line in EXPERIMENTS[name](seed):
            print(f"{name}: {line}", flush=True)
    return 0


def main(arguments: Sequence[str] | None = None) -> int:
    """@return: the exit status: 1 if an invariant was violated."""
    options = _parser().parse_args(arguments)
    if options.kind == "gossip":
        return _run_experiments(options.experiments, options.seed)
    if options.seed is not None:
        globalLogBeginner.beginLoggingTo([textFileLogObserver(sys.stderr)], redirectStandardIO=False)
        report = simulate(options.seed, options.servers, options.until, options.lines, options.kind)
        print(report or f"seed {options.seed}: all is well")
        return 1 if report else 0
    discard_log()
    count = options.seeds or 100
    first = SystemRandom().randrange(1 << 32) if options.first is None else options.first
    started_at = reported_at = time.monotonic()
    failed = checked = 0
    for done, (report, histories) in enumerate(
        simulate_all(options.kind, range(first, first + count), options.servers, options.jobs), 1
    ):
        checked += histories
        if report is not None:
            failed += 1
            print(report, flush=True)
        now = time.monotonic()
        if now - reported_at >= _PROGRESS_SECONDS:
            reported_at = now
            print(f"{done} of {count} seeds, {failed} failed, {now - started_at:.0f} s", flush=True)
    seconds = time.monotonic() - started_at
    linearizable = f"{checked} histories are linearizable, " if checked else ""
    print(f"{count} seeds from {first}: {failed} failed, {linearizable}{seconds:.0f} s")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
