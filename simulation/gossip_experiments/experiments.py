"""
Experiments with gossip pools in virtual time: C{python -m simulation gossip}.

Sources: SWIM section 5 for the measurements; Lifeguard section V for stalled nodes.
"""

import sys
import time
from collections.abc import Callable
from random import Random
from statistics import median

from msgspec.structs import replace

from simulation.gossip import GossipWorld
from simulation.gossip_experiments.changes import grown_pool, pool_with_new_rack, report_change, restarted_pool
from simulation.gossip_experiments.churn import measure_pruning, measure_replacement
from txconsul.swim.messages import MemberState
from txconsul.swim.outputs import LogLine, MemberChange, MemberChanged
from txconsul.swim.timing import LAN, GossipTiming, suspicion_minimum

#: SWIM with suspicion, without the two parts of Lifeguard that only change timeouts.
WITHOUT_LIFEGUARD = replace(LAN, awareness_max_multiplier=1, suspicion_max_timeout_mult=1)


def dissemination(nodes: int, seed: int, loss: float = 0.0) -> str:
    """How long a membership message takes to reach 99.99 % of the nodes, and all."""
    world = GossipWorld(nodes, seed, loss=loss)
    reached: dict[int, float] = {}

    def record(now: float, number: int, output: object) -> None:
        if isinstance(output, MemberChanged) and output.member.name == "node-0":
            reached.setdefault(number, now)

    world.run(3.0)
    world.observe = record
    started_at = world.now
    world.do(0, lambda node: node.change_meta(b"changed", world.now))
    world.run(10.0, lambda: len(reached) >= nodes * 0.9999)
    most = world.now - started_at
    world.run(120.0, lambda: len(reached) == nodes)
    missing = nodes - len(reached)
    whole = f"all in {world.now - started_at:.2f} s" if not missing else f"{missing} never received it"
    lossy = f", {loss:.0%} of packets lost" if loss else ""
    return f"{nodes} nodes{lossy}: 99.99 % in {most:.2f} s, {whole}"


def _deaths(nodes: int, seed: int, deaths: int) -> list[tuple[float, float]]:
    """How long after each failure the first node suspected the member, and the first one declared it dead."""
    world = GossipWorld(nodes, seed)
    random, died = Random(seed), dict[str, float]()
    suspected: dict[str, float] = {}
    dead: dict[str, float] = {}

    def record(now: float, number: int, output: object) -> None:
        if isinstance(output, LogLine) and output.text.startswith("Suspecting member"):
            name = output.text.rpartition("node=")[2]
            if name in died:
                suspected.setdefault(name, now - died[name])
        elif isinstance(output, MemberChanged) and output.change is MemberChange.GONE and output.member.name in died:
            dead.setdefault(output.member.name, now - died[output.member.name])

    world.observe = record
    world.run(5.0)
    for number in random.sample(range(nodes), deaths):
        world.kill(number)
        died[f"node-{number}"] = world.now
        world.run(1.0 + random.random())
    world.run(60.0, lambda: len(dead) == deaths)
    return [(suspected[name], dead[name]) for name in died if name in dead]


def detection(nodes: int, seed: int, deaths: int, worlds: int) -> str:
    """The time from a failure to the first suspicion, and from there to the first declaration of death."""
    timings = [times for world in range(worlds) for times in _deaths(nodes, seed + world, deaths)]
    first = median([suspected for suspected, _ in timings])
    after = median([dead - suspected for suspected, dead in timings])
    least = suspicion_minimum(LAN.suspicion_mult, nodes, LAN.probe_interval)
    return (
        f"{worlds * deaths} deaths in pools of {nodes}: first suspicion after {first:.2f} probe periods (median), dead "
        f"{after:.2f} s later (the least suspicion lasts {least:.2f} s), {worlds * deaths - len(timings)} not found"
    )


def _false_positives(timing: GossipTiming, seed: int, nodes: int, stalled: int, seconds: float) -> int:
    """How often a healthy member is declared dead while others stall again and again."""
    world, random = GossipWorld(nodes, seed, timing=timing), Random(seed)
    stalling = random.sample(range(nodes), stalled)
    names = {f"node-{number}" for number in stalling}
    false = 0

    def record(now: float, number: int, output: object) -> None:
        nonlocal false
        if isinstance(output, MemberChanged) and output.member.state is MemberState.DEAD:
            false += output.member.name not in names

    def hold_up(number: int) -> None:
        if world.now < seconds:
            held = random.uniform(8.0, 16.0)
            world.stall(number, held)
            world.after(held + 0.05, lambda: hold_up(number))

    world.observe = record
    for number in stalling:
        world.after(random.random() * 5.0, lambda number=number: hold_up(number))  # type: ignore[misc]
    world.run(seconds + 30.0)
    return false


def lifeguard(nodes: int, seeds: range, stalled: int = 8, seconds: float = 120.0) -> str:
    """False positives with and without Lifeguard, for the same seeds."""
    with_, without = (
        sum(_false_positives(timing, seed, nodes, stalled, seconds) for seed in seeds)
        for timing in (LAN, WITHOUT_LIFEGUARD)
    )
    ratio = f"{without / with_:.0f} times fewer" if with_ else "none left"
    return (
        f"{nodes} nodes, {stalled} held up 8 to 16 s again and again for {seconds:.0f} s, {len(seeds)} seeds: "
        f"{without} false positives without Lifeguard, {with_} with it: {ratio}"
    )


def pace(nodes: int, seed: int, seconds: float = 20.0) -> str:
    """How fast virtual time passes in a converged pool."""
    world = GossipWorld(nodes, seed)
    world.run(2.0)
    packets, started_at = world.packets, time.process_time()
    world.run(seconds)
    spent = time.process_time() - started_at
    sent = world.packets - packets
    return (
        f"{nodes} nodes: {seconds / spent:.1f} virtual seconds a CPU second, {sent} packets in {seconds:.0f} s, "
        f"digest {world.digest}"
    )


#: The experiments by name; each returns lines.
EXPERIMENTS: dict[str, Callable[[int], list[str]]] = {
    "dissemination": lambda seed: [dissemination(1000, seed), dissemination(10_000, seed)],
    "loss": lambda seed: [dissemination(1000, seed, loss=0.25)],
    "detection": lambda seed: [detection(100, seed, 10, 100)],
    "lifeguard": lambda seed: [lifeguard(128, range(seed, seed + 5))],
    "pruning": lambda seed: [measure_pruning(1000, seed)],
    "replacing": lambda seed: [
        measure_replacement(2000, seed, progress=lambda line: print(line, file=sys.stderr, flush=True))
    ],
    "grown": lambda seed: report_change(grown_pool, 200, range(seed, seed + 3)),
    "restarted": lambda seed: report_change(restarted_pool, 200, range(seed, seed + 3)),
    "rack": lambda seed: report_change(pool_with_new_rack, 200, range(seed, seed + 3)),
    "pace": lambda seed: [pace(10_000, seed)],
}
