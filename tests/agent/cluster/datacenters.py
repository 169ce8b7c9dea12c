"""Several datacenters in memory."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.records.raft.log import Configuration, Server
from txconsul.testing import MemoryAgent, MemoryCluster


class ClusterTestCase(SynchronousTestCase):
    """
    Datacenters whose servers belong to one group each.

    @ivar cluster: all of them.
    """

    def begin(self, *datacenters: str) -> None:
        """Start three servers in each."""
        keys = {"ports": {"serf_wan": 8302}, "bootstrap_expect": 0, "performance": {"raft_multiplier": 1}}
        self.cluster = MemoryCluster(servers=3, datacenters=datacenters, configuration=keys)
        for agent in self.cluster.servers:
            agent.start()
        self.cluster.advance(1.0)
        for datacenter in datacenters:
            members = self.members(datacenter)
            group = tuple([Server(id=one.node_id, address=f"{one.address}:8300") for one in members])
            for one in members:
                assert one.agent is not None
                one.agent.server.consensus.bootstrap(Configuration(servers=group))
                self.cluster.result(one.agent.pools.join([members[0].address]))
            self.cluster.until(lambda datacenter=datacenter: self.cluster.leader(datacenter) is not None, 30)  # type: ignore[misc]
        self.cluster.advance(3.0)

    def members(self, datacenter: str) -> list[MemoryAgent]:
        """The servers of a datacenter."""
        return [one for one in self.cluster.servers if one.configuration["datacenter"] == datacenter]

    def leader(self, datacenter: str = "dc1") -> MemoryAgent:
        """The leader."""
        leader = self.cluster.leader(datacenter)
        assert leader is not None
        return leader

    def others(self, datacenter: str = "dc1") -> list[MemoryAgent]:
        """The followers."""
        return [one for one in self.members(datacenter) if one is not self.leader(datacenter) and one.is_up]
