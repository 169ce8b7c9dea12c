"""Requests at other agents do not fail while the leader hands over its leadership and stops."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.testing import MemoryCluster

REQUESTS = (
    ("PUT", "/v1/kv/key{}"),
    ("GET", "/v1/catalog/nodes?consistent"),
    ("PUT", "/v1/session/create"),
    ("GET", "/v1/agent/connect/ca/leaf/service{}"),
)


class LeaderRestartTests(SynchronousTestCase):
    """Three servers and client agents. Each of these uses another server, so one uses the leader."""

    @slow
    def test_stop(self) -> None:
        """Requests at all other agents succeed, whether they begin before or while the leader stops."""
        connect = {"enabled": True, "ca_config": {"csr_max_per_second": 0}}
        with MemoryCluster(3, 3, configuration={"connect": connect}) as cluster:
            for agent in cluster.agents.values():
                cluster.until(lambda agent=agent: agent.ask("GET", "/v1/agent/connect/ca/leaf/first").status == 200)
            leader = cluster.leader()
            others = [agent for agent in cluster.agents.values() if agent is not leader]
            sent = []
            for step in range(12):
                if step == 4:
                    leader.stop()
                for method, target in REQUESTS:
                    sent += [(target, agent.request(method, target.format(step))) for agent in others]
                cluster.advance(0.001)
            responses = [(target, cluster.result(waiting)) for target, waiting in sent]
            self.assertEqual({(target, one.text) for target, one in responses if one.status != 200}, set())
