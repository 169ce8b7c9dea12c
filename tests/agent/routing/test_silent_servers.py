"""Requests while servers are silent, restart or move, in clusters in memory."""

from twisted.internet.defer import Deferred

from tests import slow
from tests.agent.cluster.secured import LoggingTestCase, acl, ask
from tests.rpc.connections import disconnect
from tests.transports.mesh_gateway.datacenters import FederationTestCase
from txconsul.net.grpc.channel import Channel
from txconsul.net.memory import Conditions
from txconsul.raft.runner.startup import Startup
from txconsul.rpc.frames import FEATURE, PING, FrameConnection
from txconsul.rpc.router import ALTERNATIVES_MAX

UNREACHABLE = b'Remote DC has no server currently reachable: datacenter "dc2": no server responds'
READ = "/v1/kv/key?dc=dc2"
#: Seconds until a silent datacenter is given up.
BOUND = 11.1


class SilenceTestCase(LoggingTestCase):
    """@ivar here: a server of dc1; C{there}: the servers of dc2."""

    def federate(self, servers=3, clients=0):
        cluster = self.start(servers, clients, ("dc1", "dc2"))
        self.here = cluster["server1"]
        self.there = [one for one in cluster.servers if one.name.startswith("dc2")]
        self.assertEqual(self.here.ask("PUT", READ, "old").status, 200)

    def timed(self, agent, method, path, body=b""):
        """The response to a request, and its virtual seconds."""
        started = self.cluster.clock.now
        response = agent.ask(method, path, body)
        return response, self.cluster.clock.now - started

    def assertServed(self, seconds, agent, method, path, body=b""):
        response, took = self.timed(agent, method, path, body)
        self.assertEqual(response.status, 200, response.body)
        self.assertLess(took, seconds)
        return response

    def prefer(self, server, agent=None):
        """Make a server the one that an agent calls next."""
        router = (agent or self.here).agent.routing.router
        datacenter = server.configuration["datacenter"]
        while (first := router.servers_of(datacenter)[0]).address != f"{server.address}:8300":
            router.failed(first)
        return server

    def follower(self):
        return next(one for one in self.there if not one.leads)

    def sites(self):
        names = [*self.cluster.agents]
        return [one for one in names if "dc2" in one], [one for one in names if "dc2" not in one]

    def cut(self):
        self.cluster.part(*self.sites())

    def slow_down(self, round_trip):
        self.cluster.wire.limit(*self.sites(), 1000, round_trip)

    def suspected(self):
        return {dict(one.labels)["datacenter"]: one.value for one in self.here.agent.routing.calls.monitor.gauges()}


class StartingServerTests(SilenceTestCase):
    """Calls to a server that has joined the gossip pool, but not Raft."""

    @slow
    def test_longRestore(self):
        """While a server loads its snapshot, it does not hold the requests that the others can serve."""
        cluster = self.start(3, 1)
        client, starting = cluster["client1"], next(one for one in cluster.servers if not one.leads)
        cluster.advance(30)
        starting.kill()
        self.patch(Startup, "run", lambda *_: Deferred())
        starting.start()
        cluster.advance(3)
        for method, path in (("PUT", "/v1/kv/a"), ("GET", "/v1/kv/a"), ("GET", "/v1/kv/a?stale")):
            self.prefer(starting, client)
            self.assertServed(1, client, method, path)
        starting.kill()


@slow
class OtherDatacenterTests(SilenceTestCase):
    """Calls to txconsul's servers."""

    @slow
    def test_oneSilentServer(self):
        """
        When one server of another datacenter pauses, reads, blocking queries and later writes use another server. A
        write that was already sent waits and is carried out once. The log records the silence and its end.
        """
        self.federate()
        silent = self.prefer(self.follower())
        index = self.here.ask("GET", READ).headers["x-consul-index"]
        blocking = self.here.request("GET", f"{READ}&index={index}&raw")
        timing_out = self.here.request("GET", "/v1/kv/other?dc=dc2&index=99&wait=8s")
        self.cluster.advance(2)
        silent.pause(7)
        write = self.here.request("PUT", "/v1/session/create?dc=dc2", {"Node": self.cluster.leader("dc2").name})
        self.assertServed(3.1, self.here, "GET", READ)
        self.assertServed(0.1, self.here, "PUT", READ, "new")
        self.assertEqual(self.cluster.result(blocking, 0.1).body, b"new")
        self.assertEqual(self.suspected(), {"dc1": 0, "dc2": 1})
        self.assertEqual(self.cluster.result(timing_out, 4.5).status, 404)
        self.assertEqual(self.cluster.result(write, 2).status, 200)
        self.assertEqual(len(self.here.ask("GET", "/v1/session/list?dc=dc2").json()), 1)
        self.cluster.advance(1)
        self.assertEqual(self.here.agent.routing.router.suspected, {})
        for text in ("does not respond", "responds again"):
            self.assertTrue(self.lines(f"{text}: server={silent.name} address={silent.address}:8300 datacenter=dc2"))

    @slow
    def test_silentDatacenter(self):
        """
        When another datacenter is cut off, the first read fails within C{BOUND} seconds and later requests fail at
        once. A write works again 1.5 seconds after the link returns.
        """
        self.federate(clients=1)
        client = self.cluster["client1"]
        self.prefer(self.here, client)
        self.cut()
        response, took = self.timed(client, "GET", READ)
        self.assertEqual((response.status, response.body), (500, b"rpc error making call: " + UNREACHABLE))
        self.assertLess(took, BOUND)
        self.assertEqual(
            len(self.lines("Requests for a datacenter fail until one of its servers responds: datacenter=dc2")), 1
        )
        for method, path in (("PUT", READ), ("GET", "/v1/snapshot?dc=dc2"), ("GET", f"{READ}&index=99")):
            response, took = self.timed(self.here, method, path)
            self.assertEqual((response.body, took < 0.01), (UNREACHABLE, True))
        for query in ("cached", "index=1"):
            self.assertIn(UNREACHABLE, client.ask("GET", f"/v1/health/service/web?dc=dc2&{query}").body)
        self.cluster.advance(100)
        self.cluster.mend()
        self.cluster.advance(1.5)
        self.assertServed(0.1, client, "PUT", READ)

    def test_keepaliveDuringCall(self):
        """
        A read for a cut-off datacenter fails after about C{BOUND} seconds, even if the keepalive closes the connection
        in the meantime.
        """
        for closed_after in (0.9, 1.4, 2.5):
            self.federate(1)
            self.cut()
            pool = self.here.agent.routing.calls.monitor._pool
            for link in [link for peer in pool.peers for link in pool.links_to(peer)]:
                self.cluster.clock.callLater(closed_after, link._receiver.close, "no response to a keepalive ping")
            response, took = self.timed(self.here, "GET", READ)
            self.assertEqual(response.body, UNREACHABLE)
            self.assertLess(took, BOUND + 0.5, closed_after)

    def test_shortCut(self):
        """
        A blocking query for another datacenter survives a cut of eight seconds, and gets the change made meanwhile
        within 1.5 seconds after the link returns.
        """
        self.federate(1)
        index = self.here.ask("GET", READ).headers["x-consul-index"]
        blocking = self.here.request("GET", f"{READ}&index={index}&raw")
        self.cluster.advance(1)
        self.cut()
        self.assertServed(0.1, self.there[0], "PUT", READ, "new")
        self.cluster.advance(8)
        self.cluster.mend()
        self.assertEqual(self.cluster.result(blocking, 1.5).body, b"new")

    def test_lostWrite(self):
        """
        A write that was sent into a cut link fails after 10 to 40 seconds, with an error that names the datacenter.
        """
        self.federate(1)
        self.cut()
        response, took = self.timed(self.here, "PUT", READ)
        self.assertIn(b'datacenter "dc2": no response to a ping: EOF', response.body)
        self.assertTrue(10 <= took <= 40.1, took)

    def test_cancelled(self):
        """
        A cut-off datacenter is marked as unreachable within about three seconds of a read, even if the client gives up
        sooner and the server has paused once before.
        """
        self.federate(1)
        self.there[0].pause(2.8)
        self.assertServed(2.9, self.here, "GET", READ)
        self.cluster.advance(3)
        self.cut()
        self.assertRaises(TimeoutError, self.cluster.result, self.here.request("GET", READ), 0.4)
        self.cluster.advance(2.7)
        self.assertTrue(self.here.agent.routing.router.is_unreachable("dc2"))

    @slow
    def test_restarts(self):
        """No read fails while each server restarts, whether it stops, is killed or falls silent."""
        self.federate()
        for end in (lambda one: one.stop(), lambda one: one.kill(), lambda one: one.kill(silent=True)):
            for is_called in (True, False):
                leader = self.cluster.leader("dc2")
                self.prefer(leader if is_called else self.follower())
                end(leader)
                for _ in range(3):
                    self.assertServed(15, self.here, "GET", READ)
                self.cluster.until(lambda leader=leader: not leader.is_up)
                leader.start()
                self.cluster.advance(15)

    @slow
    def test_snapshots(self):
        """
        Saving and restoring a snapshot in another datacenter each succeed within 3.5 seconds while the preferred server
        there is paused.
        """
        self.federate()
        for method in ("GET", "PUT"):
            archive = self.here.ask("GET", "/v1/snapshot?dc=dc2").body
            self.prefer(self.follower()).pause(6)
            response = self.assertServed(3.5, self.here, method, "/v1/snapshot?dc=dc2", archive * (method == "PUT"))
            self.assertEqual(response.body[:2], b"\x1f\x8b" if method == "GET" else b"")
            self.cluster.advance(6)

    def test_lossyLink(self):
        """No request fails with 300 ms each way and 2 % loss, even if there is only one server."""
        self.federate(1)
        self.cluster.wire.between(self.here.name, self.there[0].name, Conditions(delay=0.3, loss=0.02))
        routing = self.here.agent.routing
        for number in range(60):
            self.assertServed(15, self.here, "PUT" if number % 2 else "GET", READ)
            if number % 5 == 0:
                disconnect(routing.calls, routing.calls.peers[0])
        self.assertEqual(self.lines("does not respond"), [])

    def test_ownPause(self):
        """
        Pauses of the calling server itself, at any stage of a ping, do not make it suspect the other datacenter's
        server.
        """
        self.federate(1)
        self.cluster.wire.between(self.here.name, self.there[0].name, Conditions(delay=0.2))
        self.here.request("GET", f"{READ}&index=99").addErrback(lambda _: None)
        for tenths in range(1, 16):
            self.cluster.advance(tenths / 10)
            self.here.pause(4)
            self.cluster.advance(4)
        router = self.here.agent.routing.router
        self.assertEqual((router.suspected, self.lines("does not respond: server=dc2")), ({}, []))

    def test_stuckConnection(self):
        """If only one connection is stuck, as behind an upload, the server is not suspected, and a new one is used."""
        self.federate(1)
        for stream in self.cluster.wire.hosts[self.there[0].name].streams:
            stream.pauseProducing()
        self.assertServed(3.1, self.here, "GET", READ)
        self.assertServed(0.1, self.here, "PUT", READ)
        self.assertEqual(self.lines("does not respond"), [])


@slow
class SlowLinkTests(SilenceTestCase):
    """A link that becomes slow, or a server that pauses, looks like a silent one at first."""

    @slow
    def test_jump(self):
        """
        After the link to another datacenter suddenly becomes slow, each request succeeds in one round trip, and no
        request after the first makes the server suspected.
        """
        for first, round_trip in (("GET", 3.5), ("PUT", 3.5), ("GET", 8), ("PUT", 8)):
            self.federate(1)
            self.slow_down(round_trip)
            self.assertServed(round_trip + 0.1, self.here, first, READ)
            self.cluster.advance(round_trip)
            self.patch(self.here.agent.routing.router, "suspect", self.fail)
            for method in ("GET", "PUT", "GET"):
                self.assertServed(round_trip + 0.1, self.here, method, READ)

    def test_firstConnection(self):
        """
        A write over a link with a round trip of four seconds waits for a new connection, and creates its session
        exactly once.
        """
        self.federate(1)
        calls = self.here.agent.routing.calls
        calls.give_up(calls.peers[0])
        self.slow_down(4)
        self.assertServed(12.1, self.here, "PUT", "/v1/session/create?dc=dc2", {"Node": self.there[0].name})
        self.assertEqual(len(self.there[0].ask("GET", "/v1/session/list").json()), 1)

    def test_pause(self):
        """
        Requests succeed after the other datacenter's only server has paused for ten seconds. A later cut is still
        noticed within 3.1 seconds.
        """
        self.federate(1)
        self.there[0].pause(10)
        requests = [self.here.request("GET", READ)]
        self.cluster.advance(5)
        requests += [self.here.request(method, READ) for method in ("GET", "PUT")]
        self.assertEqual([self.cluster.result(request, 5.1).status for request in requests], [200] * 3)
        self.assertNoticed()

    def test_quickAgain(self):
        """After a slow link has become fast again, a cut is noticed within 3.1 seconds, as usual."""
        self.federate(1)
        self.slow_down(3.5)
        self.assertServed(3.6, self.here, "GET", READ)
        self.cluster.advance(2)
        self.slow_down(0)
        self.cluster.advance(4)
        self.assertNoticed()

    def assertNoticed(self):
        self.cluster.advance(2)
        self.cut()
        self.here.request("GET", READ).addErrback(lambda _: None)
        self.cluster.advance(3.1)
        self.assertEqual(self.suspected()["dc2"], 1)

    @slow
    def test_oneSlowServer(self):
        """
        A slow link to one server does not delay the switch away from another server that pauses: the read still takes
        less than 3.1 seconds.
        """
        self.federate()
        far, near = (one for one in self.there if not one.leads)
        self.cluster.wire.limit([self.here.name], [self.prefer(far).name], 1000, 3.5)
        self.assertServed(3.1, self.here, "GET", READ)
        self.cluster.advance(10)
        router = self.here.agent.routing.router
        router.prefer(*(router.find("dc2", f"{one.address}:8300") for one in (near, far)))  # the leader is second
        near.pause(6)
        self.assertServed(3.1, self.here, "GET", f"{READ}&stale")

    @slow
    def test_onlyThisServer(self):
        """
        If only one server's link to another datacenter is slow, a client agent's read through it fails within 3.6
        seconds and the next read is fast. That server's own read waits and succeeds.
        """
        self.federate(clients=1)
        client = self.cluster["client1"]
        self.prefer(self.here, client)
        self.cluster.wire.limit([self.here.name], self.sites()[0], 1000, 6)
        own = self.here.request("GET", READ)
        response, took = self.timed(client, "GET", READ)
        self.assertEqual((UNREACHABLE in response.body, took < 3.6), (True, True))
        self.assertServed(0.1, client, "GET", READ)
        self.assertEqual(self.cluster.result(own, 3).status, 200)
        self.assertEqual(len(self.lines("A server cannot pass a request on")), 1)

    def test_removed(self):
        """
        A read that waits for a cut-off datacenter fails as unreachable after that server is force-removed, or the
        agent's routing stops.
        """
        for end in (
            lambda: self.here.ask("PUT", "/v1/agent/force-leave/dc2-server1.dc2?wan=1&prune=1"),
            lambda: self.here.agent.routing.stopService(),
        ):
            self.federate(1)
            self.cut()
            request = self.here.request("GET", READ)
            self.cluster.advance(4)
            end()
            self.assertEqual(self.cluster.result(request, 10).body, UNREACHABLE)

    @slow
    def test_tokens(self):
        """
        While the primary datacenter's server is paused, a write in the secondary with a cached token succeeds at once.
        A write with a new token waits for the primary and then succeeds.
        """
        cluster = self.start(1, 0, ("dc1", "dc2"), primary_datacenter="dc1", acl=acl(token_ttl="2s"))
        cached, new = (self.token('key_prefix "" { policy = "write" }')["SecretID"] for _ in range(2))
        secondary = cluster["dc2-server1"]
        cluster.until(lambda: ask(secondary, "PUT", "kv/a", secret=cached).status == 200, 10)
        cluster["server1"].pause(9)
        cluster.advance(4)
        for secret, seconds in ((cached, 0.1), (new, 5.1)):
            started = cluster.clock.now
            self.assertEqual(ask(secondary, "PUT", "kv/a", secret=secret).status, 200)
            self.assertLess(cluster.clock.now - started, seconds)

    @slow
    def test_clientAgent(self):
        """
        If all five servers are 3.5 seconds away, a client agent's first read succeeds within 11 seconds, and the next
        write in one round trip.
        """
        cluster = self.start(5, 1)
        client = cluster["client1"]
        self.assertServed(0.1, client, "PUT", "/v1/kv/key")
        cluster.wire.limit(["client1"], [one.name for one in cluster.servers], 1000, 3.5)
        self.assertServed(11, client, "GET", "/v1/kv/key")
        self.assertServed(3.6, client, "PUT", "/v1/kv/key")

    def test_leaderPauses(self):
        """A follower holds requests while its leader is suspected, and sends them when it responds."""
        cluster = self.start(3, performance={"raft_multiplier": 10})
        leader, follower = cluster.leader(), next(one for one in cluster.servers if not one.leads)
        self.assertServed(0.1, follower, "PUT", "/v1/kv/key")
        leader.pause(3.8)
        read = follower.request("GET", "/v1/kv/key")
        cluster.advance(3.1)
        self.assertTrue(follower.agent.routing.router.suspected)
        self.assertServed(2, follower, "PUT", "/v1/kv/key")
        self.assertEqual(cluster.result(read, 2).status, 200)


@slow
class GossipTests(SilenceTestCase):
    """The WAN pool finds servers again."""

    def members(self, agent):
        return {one["Name"]: (one["Addr"], one["Status"]) for one in agent.ask("GET", "/v1/agent/members?wan=1").json()}

    def test_newAddress(self):
        """A server is reached at its new address within seconds, and no name conflict is reported."""
        self.federate(1)
        self.there[0].kill(silent=True)
        self.there[0].start("10.1.7.7")
        self.cluster.advance(5)
        self.assertServed(10, self.here, "GET", READ)
        self.cluster.advance(70)
        self.assertEqual(self.members(self.here)["dc2-server1.dc2"], ("10.1.7.7", 1))
        self.assertEqual(self.lines("two agents are called"), [])

    def test_newAddressBeforeCut(self):
        """The new address is also accepted if the link is down while it is checked."""
        self.federate(1)
        self.there[0].kill(silent=True)
        self.cluster.wire.between(self.here.name, self.there[0].name, Conditions(delay=0.2))
        self.there[0].start("10.1.7.7")
        self.cluster.until(lambda: "server1.dc1" in self.members(self.there[0]), 20)
        self.cut()
        self.cluster.advance(5)
        self.cluster.mend()
        self.cluster.advance(10)
        self.assertEqual(self.members(self.here)["dc2-server1.dc2"], ("10.1.7.7", 1))

    def test_clone(self):
        """A copy of a running server does not take its name."""
        self.federate(1)
        clone = self.cluster.add(datacenter="dc2")
        clone.node_id = self.there[0].node_id
        clone.configuration.update(node_name="dc2-server1", retry_join=[])
        clone.start()
        self.cluster.advance(20)
        self.assertEqual(self.members(self.here)["dc2-server1.dc2"], (self.there[0].address, 1))
        self.assertTrue(self.lines("two agents are called dc2-server1.dc2"))

    @slow
    def test_longCut(self):
        """Servers that have marked each other as failed are alive again soon after the cut."""
        self.federate(1)
        self.cut()
        self.cluster.advance(200)
        self.assertEqual(self.members(self.here)["dc2-server1.dc2"][1], 4)
        self.assertTrue(self.here.agent.routing.router.is_unreachable("dc2"))  # without any call
        self.cluster.mend()
        self.cluster.advance(6)
        for agent in self.cluster.servers:
            self.assertEqual({status for _, status in self.members(agent).values()}, {1})


@slow
class GatewayTests(FederationTestCase):
    """With TLS and ACLs, through mesh gateways."""

    @slow
    def test_thinLink(self):
        """Large values cross 2 Mbit/s and 300 ms, also after a firewall has forgotten the gateways' connections."""
        self.prepare(servers=1)
        self.federate()
        wire, here = self.cluster.wire, self.cluster["server1"]
        far = [name for name in wire.hosts if name.startswith("dc2")]
        near = [name for name in wire.hosts if name not in (*far, "test")]
        wire.limit(near, far, 2, 0.3)
        for number in range(8):
            self.ask(here, "PUT", f"kv/{number}?dc=dc2", "x" * 500_000)
        self.assertEqual(len(self.request(here, "GET", "kv/?recurse&dc=dc2").json()), 8)
        wire.forget(near, far)
        self.cluster.until(lambda: self.request(here, "GET", "kv/?keys&dc=dc2").status == 200, 10)

    def test_frozenServer(self):
        """
        A read through mesh gateways fails after about C{BOUND} seconds if the remote server is frozen, with or without
        an open connection. Reads work again when it resumes.
        """
        self.prepare(servers=1)
        self.federate()
        cluster = self.cluster
        here, calls = cluster["server1"], cluster["server1"].agent.routing.calls
        for is_connected in (True, False):
            self.ask(here, "PUT", "kv/key?dc=dc2")
            if not is_connected:
                calls.give_up(calls.peers[0])
            cluster["dc2-server1"].pause(14)
            started = cluster.clock.now
            self.assertEqual(self.request(here, "GET", "kv/key?dc=dc2").body, UNREACHABLE)
            self.assertLess(cluster.clock.now - started, BOUND + 0.2)
            cluster.advance(4.5)
        self.ask(here, "GET", "kv/key?dc=dc2")


@slow
class YamuxTests(SilenceTestCase):
    """The same with Consul's protocol."""

    def setUp(self):
        super().setUp()
        for module in ("api.rpc.forwarder", "rpc.suspicion"):
            self.patch(__import__(f"txconsul.{module}", fromlist=["FEATURE"]), "FEATURE", f"not {FEATURE}")

    test_oneSilentServer = OtherDatacenterTests.test_oneSilentServer
    test_shortCut = OtherDatacenterTests.test_shortCut
    test_lossyLink = OtherDatacenterTests.test_lossyLink
    test_jump = SlowLinkTests.test_jump


@slow
class OwnDatacenterTests(SilenceTestCase):
    """A client agent and its servers."""

    def test_silentServer(self):
        """
        When a client agent's preferred server pauses, a read succeeds through another server within 3.4 seconds, and
        the next write is fast.
        """
        cluster = self.start(3, 1)
        client = cluster["client1"]
        silent = self.prefer(next(one for one in cluster.servers if not one.leads), client)
        self.assertServed(0.1, client, "PUT", "/v1/kv/key")
        silent.pause(4)
        self.assertServed(3.4, client, "GET", "/v1/kv/key")
        self.assertServed(0.1, client, "PUT", "/v1/kv/key")

    def test_onlyServer(self):
        """A client agent's write waits for its only server during a pause of 3.8 seconds, and then succeeds."""
        cluster = self.start(1, 1)
        cluster["server1"].pause(3.8)
        self.assertServed(3.9, cluster["client1"], "PUT", "/v1/kv/key")

    def test_forgottenWrite(self):
        """
        A write on a connection that the network has silently dropped fails within seven seconds and is not repeated.
        The next write succeeds at once.
        """
        cluster = self.start(1, 1)
        client = cluster["client1"]
        self.assertServed(0.1, client, "PUT", "/v1/kv/key")
        cluster.wire.forget(["client1"], ["server1"])
        response, took = self.timed(client, "PUT", "/v1/kv/lost")
        self.assertEqual((response.status, took < 7), (500, True))
        self.assertServed(0.1, client, "PUT", "/v1/kv/key")
        self.assertEqual(client.ask("GET", "/v1/kv/lost").status, 404)

    @slow
    def test_election(self):
        """
        A client agent keeps its stale blocking query at its server while no server has a leader. Once the other servers
        elect one, it leaves the server that is still cut off.
        """
        cluster = self.start(3, 1, disable_coordinates=True)  # a failed update would make the agent leave too
        client = cluster["client1"]
        watch = client.request("GET", "/v1/kv/key?stale&index=99999")
        cluster.part(*([one.name] for one in cluster.servers))
        cluster.advance(10)
        self.events.clear()
        cluster.advance(30)
        self.assertNoResult(watch)
        self.assertEqual(self.lines("Leaving a server"), [])
        follower = cluster[client.agent.routing.router.local().name]
        others = [one.name for one in cluster.servers if one is not follower]
        cluster.wire.mend(others, others)
        cluster.until(lambda: bool(self.lines(f"Leaving a server that has no leader: server={follower.name}")), 60)
        watch.addErrback(lambda _: None).cancel()

    def test_mistypedDatacenter(self):
        """Requests for unknown datacenters fail at once, do not move local ones, and take limited memory."""
        client = self.start(3, 1)["client1"]
        router = client.agent.routing.router
        before = router.locals(), router.preferred()
        for number in range(ALTERNATIVES_MAX + 2):
            response, took = self.timed(client, "GET", f"/v1/kv/key?dc=dc9{number}&index={number % 2}")
            self.assertEqual((response.body, took < 0.1), (b"rpc error making call: No path to datacenter", True))
            self.assertEqual((router.locals(), router.preferred()), before)
        self.assertEqual(len(router.alternatives), ALTERNATIVES_MAX)

    def test_idlePings(self):
        """While queries wait, each connection gets a ping or a check of the leader only every 15 seconds."""
        cluster = self.start(1, 1)
        waiting = [cluster["client1"].request("GET", f"/v1/{path}?index=99") for path in ("kv/a", "health/service/a")]
        cluster.advance(5)
        sent, send, ping = [], FrameConnection.send, Channel.send_ping

        def record(connection, kind, number, payload=b""):
            if kind == PING or payload.startswith(b"Status."):
                sent.append("calls")
            send(connection, kind, number, payload)

        self.patch(FrameConnection, "send", record)
        self.patch(Channel, "send_ping", lambda channel: (sent.append("subscriptions"), ping(channel)))
        cluster.advance(90)
        self.assertEqual((sent.count("calls"), sent.count("subscriptions")), (6, 6))
        for request in waiting:
            self.assertNoResult(request)
            request.addErrback(lambda _: None).cancel()

    def test_idle(self):
        """A blocking query that waits for a minute causes only one ping to the server."""
        cluster = self.start(1, 1)
        client = cluster["client1"]
        monitor, pings = client.agent.routing.calls.monitor, []
        self.patch(monitor, "on_response", pings.append)
        self.assertEqual(client.ask("GET", "/v1/kv/key?index=99&wait=60s").status, 404)
        self.assertEqual(len(pings), 1)
