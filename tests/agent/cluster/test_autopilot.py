"""Every server can report the health of its group, also without a leader."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.agent.local.antientropy import AntiEntropy
from txconsul.raft.autopilot_zones import ZONE_SECONDS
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
        """
        With C{?stale}, a follower reports the health of all servers. After the others have failed, it still responds,
        with status 429, and lists them as failed.
        """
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


@slow
class UnknownZoneTests(SynchronousTestCase):
    """Three voters in three zones, and a fourth server whose zone the catalog lacks."""

    def setUp(self) -> None:
        autopilot = {"redundancy_zone_tag": "zone", "server_stabilization_time": "1s"}
        self.cluster = MemoryCluster(3, configuration={"autopilot": autopilot, "performance": {"raft_multiplier": 1}})
        self.addCleanup(self.cluster.stop)
        for server, zone in zip(self.cluster.servers, "abc", strict=True):
            server.configuration["node_meta"] = {"zone": zone}
        self.cluster.start()
        self.fourth = self.cluster.add()
        self.fourth.configuration["node_meta"] = {"zone": "a"}

    def state(self) -> tuple[str, str]:
        """Return the role and the zone of the fourth server, as the leader has them."""
        servers = self.cluster["server1"].ask("GET", "/v1/operator/autopilot/state").json()["Servers"]
        server = servers.get(self.fourth.node_id, {})
        return server.get("Status", ""), server.get("RedundancyZone", "")

    def start_without_metadata(self) -> None:
        self.patch(AntiEntropy, "_start_round", lambda self: None)
        self.fourth.start()
        self.cluster.until(lambda: self.state() == ("non-voter", ""))

    @slow
    def test_waits(self) -> None:
        """A server whose zone is unknown gets no vote for a minute. Then it counts as a server without a zone."""
        self.start_without_metadata()
        self.cluster.advance(ZONE_SECONDS - 5)
        self.assertEqual(self.state(), ("non-voter", ""))
        self.cluster.advance(15)
        self.assertEqual(self.state(), ("voter", ""))

    def test_tooFewVoters(self) -> None:
        """A server whose zone is unknown gets its vote early if a voter has failed that no other server can replace."""
        self.start_without_metadata()
        next(one for one in self.cluster.servers[1:] if one is not self.cluster.leader()).kill()
        self.cluster.advance(25)
        self.assertEqual(self.state(), ("voter", ""))

    @slow
    def test_returns(self) -> None:
        """
        A server that was removed during a network partition has its redundancy zone again soon after it returns, and
        stays a non-voter.
        """
        self.fourth.start()
        self.cluster.until(lambda: self.state() == ("non-voter", "a"))
        self.cluster.part([self.fourth.name], [one.name for one in self.cluster.servers[:3]])
        self.cluster.until(lambda: self.state() == ("", ""), 60)
        self.cluster.mend()
        self.cluster.until(lambda: self.state()[0] != "", 60)
        self.cluster.advance(15)
        self.assertEqual(self.state(), ("non-voter", "a"))
