"""Every server can report the health of its group, also without a leader."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from txconsul.testing import MemoryCluster


class AutopilotClusterTests(SynchronousTestCase):
    """Three servers."""

    def test_atOnce(self) -> None:
        """A leader reports the health of its group at once, also just after its election."""
        cluster = MemoryCluster(servers=3).start()
        for _ in range(2):
            leader = cluster.leader()
            assert leader is not None
            state = leader.ask("GET", "/v1/operator/autopilot/state").json()
            self.assertEqual((state["Leader"], len(state["Servers"])), (leader.node_id, 3))
            leader.ask("POST", "/v1/operator/raft/transfer-leader")
            cluster.until(lambda: cluster.leader() not in (None, leader))  # noqa: B023

    def test_anyServer(self) -> None:
        """With C{?stale}, any server answers with what it knows."""
        cluster = MemoryCluster(servers=3).start()
        cluster.advance(15)
        leader = cluster.leader()
        assert leader is not None
        left = next(one for one in cluster.servers if one is not leader)
        answer = left.ask("GET", "/v1/operator/autopilot/health?stale")
        self.assertEqual((answer.status, answer.json()["FailureTolerance"]), (200, 1))
        shown = {one["Name"]: (one["Leader"], one["Healthy"]) for one in answer.json()["Servers"]}
        self.assertEqual(shown, {one.name: (one is leader, True) for one in cluster.servers})
        for one in cluster.servers:
            if one is not left:
                one.kill()
        cluster.advance(60)
        answer = left.ask("GET", "/v1/operator/autopilot/health?stale")
        # Consul's status for an unhealthy group
        self.assertEqual((answer.status, answer.headers["content-type"][:10]), (429, "text/plain"))
        statuses = {one["Name"]: one["SerfStatus"] for one in answer.json()["Servers"]}
        self.assertEqual(statuses, {one.name: "alive" if one is left else "failed" for one in cluster.servers})
