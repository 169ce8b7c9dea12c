"""
Experiments with Serf pools that have just grown, restarted or lost a rack.

In such a pool the rounds of probes are older than many members, and the queues are full of news about them.
"""

from collections.abc import Callable
from math import inf
from statistics import median
from typing import NamedTuple

from msgspec.structs import replace

from simulation.gossip import GossipWorld, address_of, name_of
from txconsul.serf.outputs import EventKind, MemberEvent, UserEventReceived
from txconsul.serf.settings import Settings
from txconsul.swim.outputs import LogLine
from txconsul.swim.timing import LAN

#: Streams lose nothing here, so with pings over them no suspicion would ever be false.
_SETTINGS = Settings(timing=replace(LAN, disable_tcp_pings=True), coordinates=False, leave_propagate_delay=3.0)
#: As long as an agent's tags, so that a packet holds as few messages.
_TAGS = {"padding": "x" * 170}
#: The share of lost packets.
_LOSS = 0.1
#: What takes longer counts as never.
_WAIT_SECONDS = 30.0
#: A new member's age when it fails. Before that, the news of its join is still on its way.
_AGE_SECONDS = 5.0
#: One in so many members is new, or in the lost rack.
_PARTS = 5

#: Returns a pool of so many living nodes for a seed. The last fifth of them has just joined.
Change = Callable[[int, int], GossipWorld]


class Suspicions(NamedTuple):
    """
    @ivar old, new: the median seconds from a member's failure to the first suspicion, by its age.
    @ivar false: the suspicions of running members before the failures, for each node and second.
    """

    old: float
    new: float
    false: float


class Spread(NamedTuple):
    """The seconds until an event has reached another node, and until it and a leave have reached 99 % of the nodes."""

    event_sent: float
    event: float
    leave: float


def grown_pool(nodes: int, seed: int) -> GossipWorld:
    """Return a pool in which a fifth of the nodes have joined in the last second."""
    world = GossipWorld(nodes - nodes // _PARTS, seed, serf=_SETTINGS, loss=_LOSS)
    world.run(2.0)
    _join(world, nodes // _PARTS, 1.0)
    return world


def restarted_pool(nodes: int, seed: int) -> GossipWorld:
    """Return a pool whose nodes have all started in the last ten seconds, as after a power failure."""
    world = GossipWorld(1, seed, serf=_SETTINGS, loss=_LOSS)
    _join(world, nodes - 1, 10.0)
    return world


def pool_with_new_rack(nodes: int, seed: int) -> GossipWorld:
    """Return a pool in which a fifth of the nodes have failed ten seconds ago, and have just been replaced."""
    world = GossipWorld(nodes, seed, serf=_SETTINGS, loss=_LOSS)
    world.run(2.0)
    for number in range(nodes - nodes // _PARTS, nodes):
        world.kill(number)
    world.run(9.0)
    _join(world, nodes // _PARTS, 1.0)
    return world


def _join(world: GossipWorld, count: int, seconds: float) -> None:
    """Add nodes that join through the first one, evenly over some time."""
    for _ in range(count):
        world.do(world.add(tags=_TAGS), lambda node: node.join(address_of(0), world.now))
        world.run(seconds / count)


def measure_suspicions(change: Change, nodes: int, seeds: range) -> Suspicions:
    """Let half of the oldest and of the newest fifth fail in a pool for each seed, and measure the suspicions."""
    old, new, false = list[float](), list[float](), 0
    for seed in seeds:
        world, part = change(nodes, seed), nodes // _PARTS
        numbers = range(len(world.nodes))
        oldest, newest = numbers[:part:2], numbers[-part::2]
        delays, mistakes = _fail(world, [*oldest, *newest])
        old += delays[: len(oldest)]
        new += delays[len(oldest) :]
        false += mistakes
    return Suspicions(median(old), median(new), false / (len(seeds) * nodes * _AGE_SECONDS))


def _fail(world: GossipWorld, numbers: list[int]) -> tuple[list[float], int]:
    """Kill nodes after a while. Return the time until each is suspected, and the false suspicions before that."""
    by_name = {name_of(number): number for number in range(len(world.nodes))}
    failed_at, delays, false = world.now + _AGE_SECONDS, dict[int, float](), 0

    def record(now: float, number: int, output: object) -> None:
        nonlocal false
        if isinstance(output, LogLine) and output.text.startswith("Suspecting member"):
            suspect = by_name[output.text.rpartition("node=")[2]]
            if world.nodes[suspect] is not None:
                false += now < failed_at
            elif suspect in numbers:
                delays.setdefault(suspect, now - failed_at)

    world.observe = record
    world.run(_AGE_SECONDS)
    for number in numbers:
        world.kill(number)
    world.run(_WAIT_SECONDS, lambda: len(delays) == len(numbers))
    return [delays.get(number, inf) for number in numbers], false


def measure_spread(change: Change, nodes: int, seed: int) -> Spread:
    """Fire an event at the newest node, let an old one leave, and measure how soon the others report both."""
    world = change(nodes, seed)
    started_at, most = world.now, nodes * 99 // 100
    events, leaves = dict[int, float](), dict[int, float]()

    def record(now: float, number: int, output: object) -> None:
        if isinstance(output, UserEventReceived):
            events.setdefault(number, now - started_at)
        elif isinstance(output, MemberEvent) and output.kind is EventKind.LEAVE:
            leaves.setdefault(number, now - started_at)

    def reached(times: dict[int, float], count: int) -> float:
        return list(times.values())[count - 1] if len(times) >= count else inf

    world.observe = record
    world.do(len(world.nodes) - 1, lambda node: node.event("deploy", bytes(300), world.now))
    world.do(1, lambda node: node.leave(world.now))
    world.run(_WAIT_SECONDS, lambda: min(len(events), len(leaves)) >= most)
    return Spread(reached(events, 2), reached(events, most), reached(leaves, most))


def report_change(change: Change, nodes: int, seeds: range) -> list[str]:
    """Run both experiments, and describe the results."""
    old, new, false = measure_suspicions(change, nodes, seeds)
    sent, event, leave = measure_spread(change, nodes, seeds[0])
    return [
        f"{nodes} nodes: old ones suspected after {old:.2f} s (median), new ones {new:.2f} s, {false:.2%} false",
        f"an event is sent after {sent:.2f} s; 99 % have it after {event:.2f} s, and a leave after {leave:.2f} s",
    ]
