"""
Experiments with Serf pools in which many members change at once: whether removed members reappear, and how long the
queues become.
"""

from collections.abc import Callable
from random import Random

from simulation.gossip import GossipWorld, address_of, name_of
from txconsul.serf.messages import MemberStatus
from txconsul.serf.node import SerfNode
from txconsul.serf.outputs import EventKind, MemberEvent
from txconsul.serf.settings import Settings
from txconsul.swim.timing import LAN

#: Network coordinates are not needed here, and would take half of the time.
_SETTINGS = Settings(timing=LAN, coordinates=False)
#: After this time all nodes know about all failures.
_DETECTION_SECONDS = 120.0
#: After this time without changes all nodes must agree.
_SETTLE_SECONDS = 60.0


def measure_pruning(nodes: int, seed: int, share: float = 0.3, seconds: float = 3600.0) -> str:
    """Some nodes fail, and one node removes them all at once with C{force-leave -prune}: do they reappear anywhere?"""
    world = GossipWorld(nodes, seed, serf=_SETTINGS)
    died = Random(seed).sample(range(1, nodes), round(nodes * share))
    names = {name_of(number) for number in died}
    returned = 0

    def record(now: float, number: int, output: object) -> None:
        nonlocal returned
        if isinstance(output, MemberEvent) and output.kind is EventKind.JOIN:
            returned += output.member.name in names

    for number in died:
        world.kill(number)
    noticed = world.run(_DETECTION_SECONDS, lambda: len(world.nodes[0].members.failed) == len(died))
    took, started_at = world.now, world.now

    def prune(node: SerfNode) -> None:
        for name in sorted(names):
            node.force_leave(name, world.now, prune=True)

    world.observe = record
    world.do(0, prune)
    spread = _run_until(world, 60.0, lambda: not _count_holders(world, names))
    gone = f"forgotten by all after {world.now - started_at:.0f} s" if spread else "not forgotten by all within 60 s"
    world.run(seconds - (world.now - started_at))
    holders = _count_holders(world, names)
    return (
        f"{nodes} nodes, {len(died)} dead, known to one after {took:.0f} s{'' if noticed else ' (not all)'}, pruned by "
        f"it at once: {gone}; in {seconds:.0f} s {returned} came back, at the end {holders} nodes hold any"
    )


def _count_holders(world: GossipWorld, names: set[str]) -> int:
    """How many nodes still know any of these members, dead or alive."""
    return sum(1 for node in world.nodes if node is not None and any(map(node.members.get, names)))


def measure_replacement(
    nodes: int,
    seed: int,
    share: float = 0.5,
    seconds: float = 600.0,
    progress: Callable[[str], object] = lambda line: None,
) -> str:
    """
    Nodes fail one after the other and are replaced: how long do the queues become, and do all nodes agree in the end?

    @param progress: called with a line every ten virtual seconds.
    """
    world, random = GossipWorld(nodes, seed, serf=_SETTINGS), Random(seed)
    died = random.sample(range(nodes), round(nodes * share))
    longest = 0

    def replace(number: int) -> None:
        world.kill(number)
        alive = [index for index, node in enumerate(world.nodes) if node is not None]
        joined = address_of(random.choice(alive))
        world.do(world.add(), lambda node: node.join(joined, world.now))

    def measure_queues() -> bool:
        nonlocal longest
        for node in world.nodes:
            if node is not None:
                longest = max(longest, node.swim.queued, *map(len, node.queues))
        if round(world.now) % 10 == 0:
            progress(f"{world.now:.0f} of {seconds + _SETTLE_SECONDS:.0f} s, the longest queue had {longest} messages")
        return False

    for turn, number in enumerate(died):
        world.after((turn + 1) * seconds / len(died), lambda number=number: replace(number))  # type: ignore[misc]
    _run_until(world, seconds, measure_queues)
    _run_until(world, _SETTLE_SECONDS, measure_queues)
    alive = {name_of(number) for number, node in enumerate(world.nodes) if node is not None}
    views = [
        {member.name for member in node.members if member.status is MemberStatus.ALIVE}
        for node in world.nodes
        if node is not None
    ]
    differ = sum(view != alive for view in views)
    return (
        f"{nodes} nodes, {len(died)} replaced in {seconds:.0f} s: the longest queue had {longest} messages; "
        f"{_SETTLE_SECONDS:.0f} s later {len(views)} nodes hold {len(alive)} alive, {differ} of them differ"
    )


def _run_until(world: GossipWorld, seconds: float, done: Callable[[], bool]) -> bool:
    """Advance the time, and check the condition once a second. @return: whether it became true."""
    end = world.now + seconds
    while world.now < end:
        world.run(min(1.0, end - world.now))
        if done():
            return True
    return False
