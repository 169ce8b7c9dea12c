"""Servers that restart with other addresses: the group works, and its configuration gets the new addresses."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.records.raft.log import Suffrage
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import MemoryAgent

#: More than the leader needs to check all servers again, and to make a returned one a voter.
SETTLED_SECONDS = 100.0


@slow
class MovingTests(SynchronousTestCase):
    """Three servers, which find each other by names."""

    def setUp(self) -> None:
        self.cluster = MemoryCluster(servers=3).start()
        self.cluster.advance(30)
        self.cluster["server1"].ask("PUT", "/v1/kv/before", "1")

    def move(self, *agents: MemoryAgent, to: list[str]) -> None:
        """Stop these servers, and start them with other addresses, all at the same time."""
        for number, agent in enumerate(agents):
            agent.kill()
            agent.start(f"10.8.0.{number}")  # releases its old address
            agent.kill()
        for agent, address in zip(agents, to, strict=True):
            agent.start(address)
        self.cluster.until(lambda: self.cluster.leader() is not None)

    def assertFollowed(self) -> None:
        """The Raft configuration has the new address of every server, each a voter, and every server accepts writes."""
        self.cluster.advance(SETTLED_SECONDS)
        leader = self.cluster.leader()
        assert leader is not None
        assert leader.agent is not None
        servers = leader.agent.server.consensus.configuration.servers
        self.assertEqual(
            {(one.id, one.address, Suffrage(one.suffrage)) for one in servers},
            {(one.node_id, f"{one.address}:8300", Suffrage.VOTER) for one in self.cluster.servers},
        )
        for agent in self.cluster.servers:
            self.assertEqual(agent.ask("PUT", f"/v1/kv/{agent.name}", "1").body, b"true")
            self.assertEqual(agent.ask("GET", "/v1/kv/before?raw").body, b"1")
            self.assertEqual(agent.ask("GET", "/v1/status/leader").json(), f"{leader.address}:8300")

    def test_oneAfterTheOther(self) -> None:
        """
        After the servers restart one by one at new addresses, all are voters at those addresses and accept writes.
        """
        for number, agent in enumerate(self.cluster.servers):
            self.move(agent, to=[f"10.9.0.{number}"])
            self.cluster.advance(20)
        self.assertFollowed()

    def test_leader(self) -> None:
        """After all servers restart together at new addresses, all are voters at those addresses and accept writes."""
        self.move(*self.cluster.servers, to=["10.9.0.1", "10.9.0.2", "10.9.0.3"])
        self.assertFollowed()

    def test_eachOthersAddresses(self) -> None:
        """
        After the servers restart together at each other's addresses, all are voters at those addresses and accept
        writes.
        """
        self.move(*self.cluster.servers, to=["10.0.0.2", "10.0.0.3", "10.0.0.4"])
        self.assertFollowed()
        self.move(*self.cluster.servers, to=["10.0.0.3", "10.0.0.4", "10.0.0.2"])
        self.assertFollowed()
