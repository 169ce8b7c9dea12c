"""An agent stays with its cluster when its addresses lead to another one."""

from tests import slow
from tests.agent.cluster.forming import FormingTestCase
from tests.agent.cluster.gossip_files import keep_gossip_files
from tests.agent.cluster.secured import LoggingTestCase
from txconsul.serf.rejoining import FOLLOW_SECONDS
from txconsul.testing import MemoryCluster

NEW_ID = "00000000-0000-4000-8000-000000000001"


def alive(agent):
    return sorted(one["Name"] for one in agent.ask("GET", "/v1/agent/members").json() if one["Status"] == 1)


def finding(agent, problem):
    (found,) = [
        one for one in agent.ask("GET", "/v1/txconsul/diagnosis").json()["Findings"] if one["Problem"] == problem
    ]
    return found


def problems(agent):
    return [one["Problem"] for one in agent.ask("GET", "/v1/txconsul/diagnosis").json()["Findings"] or ()]


@slow
class NameLeadsElsewhereTests(LoggingTestCase):
    """A client agent has joined C{server1} by a name, which now leads to C{server2} of another cluster."""

    def move_name(self, **settings):
        self.cluster = cluster = MemoryCluster(2, 1)
        self.addCleanup(cluster.stop)
        self.old, self.new, self.client = cluster.agents.values()
        for server in cluster.servers:
            server.configuration |= {"bootstrap_expect": 1, "retry_join": []}
        self.client.configuration |= {"retry_join": ["consul.example"], **settings}
        keep_gossip_files(self, self.client)
        addresses = [self.old.address]
        self.patch(cluster.wire, "addresses_of", lambda name: addresses)
        for agent in cluster.agents.values():
            agent.start()
        cluster.advance(15)
        addresses[:] = [self.new.address]

    def lose_server(self):
        self.old.kill()
        self.cluster.until(lambda: self.lines("This agent waits for the servers of its own cluster"), 120)

    def test_follows(self):
        """
        A client agent that has lost its server waits C{FOLLOW_SECONDS} before it joins the other cluster to which its
        C{retry_join} name now leads.
        """
        self.move_name()
        self.lose_server()
        self.cluster.advance(FOLLOW_SECONDS - 2)
        self.assertEqual(alive(self.client), ["client1"])
        self.cluster.advance(6)
        self.assertEqual(alive(self.client), ["client1", "server2"])

    def test_repeatOfRetryJoin(self):
        """
        With a long C{retry_interval}, a client agent that has lost its server also waits before it joins the other
        cluster, and joins it after at most about C{FOLLOW_SECONDS}.
        """
        self.move_name(retry_interval="31s")
        self.lose_server()
        self.assertEqual(alive(self.new), ["server2"])
        self.cluster.until(lambda: "server2" in alive(self.client), FOLLOW_SECONDS + 5)

    def test_doctor(self):
        """
        The doctor reports C{other-cluster} while a client agent waits for its own servers and its name leads to another
        cluster.
        """
        self.move_name()
        self.lose_server()
        self.assertIn("other-cluster", problems(self.client))

    def follow_before_return(self):
        """Let the former server return after the agent has followed the other cluster. Return the doctor's advice."""
        self.move_name()
        self.lose_server()
        self.cluster.advance(FOLLOW_SECONDS + 5)
        self.old.start()
        self.cluster.advance(15)
        return finding(self.client, "separate-clusters")["Action"]

    def test_adviceToMoveBack(self):
        """
        If the former server returns after the client agent has joined another cluster, the doctor explains how to move
        back. After a leave and a restart with the old address, the agent is in its former cluster without findings.
        """
        self.assertIn("The servers need no change. To move this agent back", self.follow_before_return())
        self.client.ask("PUT", "/v1/agent/leave")
        self.cluster.until(lambda: not self.client.is_up)
        self.client.configuration["retry_join"] = [self.old.address]
        self.client.start()
        self.cluster.advance(40)
        self.assertEqual((alive(self.client), problems(self.client)), (["client1", "server1"], []))

    def test_adviceToStay(self):
        """
        If the former server returns after the client agent has joined another cluster, the doctor suggests
        C{force-leave -prune}. After that, the agent stays in the new cluster without findings.
        """
        self.assertIn("force-leave -prune", self.follow_before_return())
        self.client.ask("PUT", "/v1/agent/force-leave/server1?prune")
        self.cluster.advance(10)
        self.assertEqual((alive(self.client), problems(self.client)), (["client1", "server2"], []))

    def test_ownServerReturns(self):
        """
        If its own server returns within C{FOLLOW_SECONDS}, a client agent rejoins it and does not join the other
        cluster.
        """
        self.move_name()
        self.lose_server()
        self.cluster.advance(FOLLOW_SECONDS - 15)
        self.old.start()
        self.cluster.advance(FOLLOW_SECONDS)
        self.assertEqual((alive(self.client), problems(self.client)), (["client1", "server1"], []))

    def test_explicitJoin(self):
        """An explicit join through the HTTP API makes a waiting client agent join the other cluster at once."""
        self.move_name()
        self.lose_server()
        self.client.ask("PUT", f"/v1/agent/join/{self.new.address}")
        self.assertEqual(alive(self.client), ["client1", "server2"])

    def test_firstJoinOfAStart(self):
        """
        A restarted client agent joins the cluster to which its name now leads, without waiting for its former server.
        """
        self.move_name()
        self.lose_server()
        self.client.kill()
        self.client.start()
        self.cluster.advance(3)
        self.assertEqual(alive(self.client), ["client1", "server2"])

    def test_rebuiltAtFormerAddress(self):
        """
        A cluster that is rebuilt at a former server's address is joined within one round of the search and a second.
        """
        self.move_name(retry_join=["10.0.0.1"])
        self.old.kill()
        self.old.start("10.9.0.1")  # frees its address
        self.old.kill()
        self.cluster.until(lambda: alive(self.client) == ["client1"])
        self.new.kill()
        self.new.start("10.0.0.1")
        self.cluster.advance(4)
        self.assertEqual(alive(self.client), ["client1", "server2"])


@slow
class RenamedServerTests(LoggingTestCase):
    """A server returns at once with its data, under a new name and at a new address."""

    def test_formerNameFails(self):
        """
        When gossip declares a renamed server's former name failed, the server still gets the leader's writes, and the
        doctor finds nothing wrong.
        """
        cluster = self.start(3, autopilot={"min_quorum": 3}, gossip_lan={"suspicion_mult": 15})
        leader = cluster.leader()
        server = next(one for one in cluster.servers if one is not leader)
        server.kill()
        server.configuration["node_name"] = "renamed"
        server.start("10.9.0.1")
        cluster.until(lambda: server.name not in alive(leader))
        leader.ask("PUT", "/v1/kv/a", "new")
        cluster.advance(15)
        self.assertEqual(server.ask("GET", "/v1/kv/a?raw&stale").text, "new")
        cluster.advance(60)  # its own joins fail until the others have forgotten the former name
        self.assertEqual(problems(leader), [])


def start_anew(server, **settings):
    """Start an empty server of another name at the address of a stopped one. It joins nobody."""
    server.rebuild(NEW_ID)
    server.configuration |= {"node_name": "new", "retry_join": [], "retry_join_wan": [], **settings}
    server.start()


@slow
class EmptyServerTests(FormingTestCase):
    """An address leads to a server that shows no ID yet."""

    def lose_first(self, size):
        """Form a cluster whose C{retry_join} names the first server, and let that leave."""
        keys = {"bootstrap_expect": size, "retry_join": ["server1"], "retry_interval": "1s"}
        first, *others = self.make(*[keys] * size)
        self.cluster.advance(20)
        first.ask("PUT", "/v1/agent/leave")
        self.cluster.until(lambda: not first.is_up and self.cluster.leader())
        return first, *others

    def test_loneLeaderDoesNotSearch(self):
        """
        A leader that is left alone makes no join attempts, so a new empty server at the address in its C{retry_join}
        stays alone.
        """
        first, _ = self.lose_first(2)
        self.cluster.advance(5)
        self.events.clear()
        start_anew(first)
        self.cluster.advance(40)
        self.assertEqual((alive(first), self.lines("joining")), (["new"], []))

    def test_eachMomentOfAStart(self):
        """
        A server that searches for its lost peers never joins a new server that founds another cluster at a peer's
        address. The new server starts ten times with a slow disk, so that the search meets it at different moments.
        """
        first, second, _ = self.lose_first(3)
        second.kill()
        self.cluster.advance(20)
        first.disk.sync_seconds = lambda: 0.3
        for _ in range(10):
            start_anew(first, bootstrap_expect=1)
            self.cluster.advance(10.1)
            self.assertEqual(alive(first), ["new"])
            first.kill()

    def test_restartShowsItsID(self):
        """
        A restarted server with Raft data knows its cluster's ID as soon as its gossip starts, even with a slow disk.
        """
        (server,) = self.make({"bootstrap": True})
        self.cluster.advance(5)
        server.kill()
        server.disk.sync_seconds = lambda: 0.3
        server.start()
        self.cluster.until(lambda: server.agent.pools.lan.node)
        self.assertTrue(server.agent.pools.own_cluster.id)

    def test_unfinishedRetryJoin(self):
        """
        A restarted leader that has found its cluster keeps trying a C{retry_join} address that has not responded yet,
        and joins that server when it starts.
        """
        late, leader, _ = self.make({}, {"bootstrap": True}, {"retry_join": ["server2"], "retry_interval": "1s"})
        late.kill()
        self.cluster.advance(20)
        leader.kill()
        leader.configuration |= {"retry_join": [late.address], "retry_interval": "2s"}
        leader.start()
        self.cluster.advance(30)
        late.start()
        self.cluster.advance(5)
        self.assertIn(leader.name, alive(late))


@slow
class DatacenterNameTests(LoggingTestCase):
    """The server of dc1 has joined that of dc2 by C{retry_join_wan}."""

    def setUp(self):
        super().setUp()
        self.cluster = cluster = MemoryCluster(1, 1, datacenters=("dc1", "dc2"))
        self.addCleanup(cluster.stop)
        self.home, self.other = cluster.servers
        self.home.configuration |= {"retry_join_wan": [self.other.address], "retry_interval_wan": "2s"}
        cluster.start()
        cluster.advance(10)
        cluster["dc2-client1"].kill()

    def datacenters_after_replacement(self, **settings):
        self.other.kill()
        self.cluster.advance(120)
        start_anew(self.other, **settings)
        self.cluster.advance(20)
        return sorted(self.other.ask("GET", "/v1/catalog/datacenters").json())

    def start_second_dc2(self):
        second = self.cluster.add(datacenter="dc2")
        start_anew(second, bootstrap_expect=1, retry_join_wan=[self.home.address])
        self.cluster.advance(8)
        return second

    def test_rebuilt(self):
        """
        An empty server that replaces dc2's server at the same address is joined again, and then knows both datacenters.
        """
        self.assertEqual(self.datacenters_after_replacement(), ["dc1", "dc2"])

    def test_stranger(self):
        """A server of a different datacenter that starts at the former address of dc2's server is not joined."""
        self.assertEqual(self.datacenters_after_replacement(datacenter="staging"), ["staging"])

    def test_doctorNamesBothClusters(self):
        """
        If a second cluster joins under the name dc2, the doctor reports C{shared-datacenter-name} with the servers of
        both, at the new server and at both agents of dc1.
        """
        for agent in (self.start_second_dc2(), self.home, self.cluster["client1"]):
            self.assertIn("dc2-server1; new", finding(agent, "shared-datacenter-name")["Cause"])

    def test_rebuiltBeforeGossipNoticed(self):
        """
        The doctor does not report C{shared-datacenter-name} if dc2 is rebuilt while gossip still lists its dead server
        as alive.
        """
        self.other.kill()
        self.start_second_dc2()
        self.assertNotIn("shared-datacenter-name", problems(self.home))
        self.assertEqual([one["Status"] for one in self.home.ask("GET", "/v1/agent/members?wan=1").json()], [1, 1, 1])
