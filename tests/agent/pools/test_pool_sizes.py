"""An agent's work for one member does not grow with its pool."""

from collections import Counter
from functools import partial
from uuid import UUID

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.counting import LineCounter
from txconsul.serf.tags import write_tags
from txconsul.swim.messages import Alive, Dead, NodeState
from txconsul.swim.stream import PushPull
from txconsul.testing import MemoryCluster

SMALL, LARGE = 60, 360
CLIENT = {"role": "node", "dc": "dc1", "build": "1.21.4:", "vsn": "2"}
SERVER = CLIENT | {"role": "consul", "port": "8300", "raft_vsn": "3", "read_replica": "1"}


def fields(number, tags):
    """Return what a member's alive message and its entry in a state have in common."""
    meta = write_tags(tags | {"id": str(UUID(int=number + 1))})
    return {"addr": bytes([10, 9, *divmod(number, 256)]), "port": 8301, "meta": meta, "vsn": bytes([1, 5, 2, 2, 5, 4])}


def receive(pool, *messages):
    """Give messages to a pool, and its events to the agent."""
    for message in messages:
        pool.core.receive(message, (bytes([10, 9, 0, 0]), 8301), pool.clock.seconds())
        pool._driver.drain()


def all_events(pool, number, tags):
    """Let a member join, change, fail, return and leave."""
    name = f"n{number}"
    receive(
        pool,
        Alive(node=name, incarnation=1, **fields(number, tags)),
        Alive(node=name, incarnation=2, **fields(number, tags | {"new": "1"})),
        Dead(node=name, incarnation=2, from_="n0"),
        Alive(node=name, incarnation=3, **fields(number, tags)),
        Dead(node=name, incarnation=3, from_=name),
    )


def serve_join(pool, number):
    """Handle the first join of a client agent, without encoding the response."""
    state = NodeState(name=f"n{number}", incarnation=1, **fields(number, CLIENT))
    pool.core.serve(PushPull(True, [state], b""), pool.clock.seconds())
    pool._driver.drain()


@slow
class PoolSizeTests(SynchronousTestCase):
    """Count the lines that an agent runs, at two sizes of its pool."""

    def count(self, agent, size):
        """Let the pool grow to a size, and return the lines of each kind of work."""
        pool, lines = agent.pools.lan, {}
        receive(pool, *[Alive(node=f"n{one}", incarnation=1, **fields(one, CLIENT)) for one in range(size)])
        self.assertGreater(len(pool.core.members), size)
        works = {
            "client's events": partial(all_events, pool, 1000 + size, CLIENT),
            "join": partial(serve_join, pool, 2000 + size),
            "metrics": lambda: [*agent._basic.metrics._read_gauges()],
        }
        if pool.core.members.servers():
            works["server's events"] = partial(all_events, pool, 3000 + size, SERVER)
        for name, work in works.items():
            with (counter := LineCounter()).counting():
                work()
            lines[name] = counter.lines
        pool.core.members.erase(f"n{3000 + size}")
        return lines

    def check(self, agent):
        """Only the response to a join, which lists all members, may take lines for each of them."""
        self.count(agent.agent, SMALL // 2)  # some work is done only the first time
        small, large = self.count(agent.agent, SMALL), self.count(agent.agent, LARGE)
        growth = {name: (large[name] - small[name]) / (LARGE - SMALL) for name in small}
        self.assertLess(growth.pop("join"), 10)
        self.assertEqual({name: lines for name, lines in growth.items() if lines > 0.5}, {})

    def test_counts(self):
        """
        The member counts that a pool maintains always equal a fresh count of its members, while members join, fail,
        leave and are forgotten.
        """
        with MemoryCluster() as cluster:
            pool = cluster["server1"].agent.pools.lan
            node = pool.core
            all_events(pool, 1, CLIENT)
            serve_join(pool, 2)
            serve_join(pool, 3)
            pool.do(lambda node, now: node.force_leave("n3", now, prune=True))
            for _ in range(40):
                self.assertEqual(Counter(node.swim.members.counts), Counter(one.state for one in node.swim.members))
                self.assertEqual(node.members.alive_count, sum(one.status.name == "ALIVE" for one in node.members))
                cluster.advance(3)
            self.assertEqual(len(node.swim.members), 1)

    def test_secured(self):
        """At the agents of a secured cluster, only the response to a join takes more work in a larger pool."""
        cluster = MemoryCluster(2, 1, secure=True).start()
        cluster.advance(2)
        for agent in cluster.agents.values():
            self.addCleanup(agent.kill)
            self.check(agent)

    def test_searching(self):
        """While C{retry_join} has not succeeded, only the response to a join takes more work in a larger pool."""
        cluster = MemoryCluster(3, 1, configuration={"retry_join": ["10.0.0.9"]})
        for agent in cluster["server1"], cluster["client1"]:
            agent.start()
            self.addCleanup(agent.kill)
        cluster.advance(1)
        self.check(cluster["server1"])
        self.check(cluster["client1"])
