"""A cluster in memory to which tests add read replicas."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.records.raft.log import Suffrage
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import MemoryAgent

FAST: dict[str, object] = {"performance": {"raft_multiplier": 1}}


def counter(agent: MemoryAgent, name: str) -> int:
    """The value of a counter since the agent's start."""
    assert agent.agent is not None
    return int(agent.agent.context.metrics.counter(name).count)


class ReplicaTestCase(SynchronousTestCase):
    """Three voters."""

    configuration = FAST

    def setUp(self) -> None:
        self.cluster = MemoryCluster(servers=3, configuration=self.configuration).start()
        self.cluster.advance(3.0)

    @property
    def leader(self) -> MemoryAgent:
        """The leader, once there is one."""
        self.cluster.until(lambda: self.cluster.leader() is not None, 60.0)
        leader = self.cluster.leader()
        assert leader is not None
        return leader

    @property
    def follower(self) -> MemoryAgent:
        """A voter that does not lead."""
        return next(server for server in self.cluster.servers if server is not self.leader)

    def add_replica(self) -> MemoryAgent:
        """Start a read replica, and give it the time to join."""
        replica = self.cluster.add(read_replica=True)
        replica.start()
        self.cluster.advance(4.0)
        return replica

    def has_vote(self, server: MemoryAgent) -> bool | None:
        """Whether a server has a vote; None if it is not in the Raft group."""
        assert self.leader.agent is not None
        members = self.leader.agent.server.consensus.configuration.servers
        return next((member.suffrage == Suffrage.VOTER for member in members if member.id == server.node_id), None)

    def transfer_to(self, server: MemoryAgent) -> None:
        """Make a voter the leader."""
        if server is not self.leader:
            self.leader.ask("POST", f"/v1/operator/raft/transfer-leader?id={server.node_id}")
            self.cluster.until(lambda: server.leads, 10.0)

    def findings(self) -> dict[str, str]:
        """The doctor's causes, by problem."""
        diagnosis = self.leader.ask("GET", "/v1/txconsul/diagnosis").json()
        return {finding["Problem"]: finding["Cause"] for finding in diagnosis["Findings"]}
