"""Long times in a cluster in memory, at a fraction of their cost."""

from txconsul.testing import MemoryCluster

#: Of each round, the agents run only for the last seconds.
ROUND_SECONDS, RUNNING_SECONDS = 60, 3


def idle(cluster: MemoryCluster, seconds: float) -> None:
    """
    Advance the time while all agents run only for a few seconds of each minute. Their timers fire up to a minute late.

    A datacenter with several servers would elect a leader each time, so this is for those with one.
    """
    rounds, rest = divmod(seconds, ROUND_SECONDS)
    for _ in range(int(rounds)):
        cluster.clock.now += ROUND_SECONDS - RUNNING_SECONDS
        cluster.advance(RUNNING_SECONDS)
    cluster.advance(rest)
