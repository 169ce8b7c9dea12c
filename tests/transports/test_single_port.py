"""A transport with C{ISinglePortNetwork} carries all that crosses datacenters."""

import json
from itertools import permutations
from types import SimpleNamespace

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.transports.subscribing import assert_subscribes
from tests.transports.wrappers import Encoded, SinglePortEncoding, WrappedNetwork
from txconsul.agent.listeners import wan_port
from txconsul.errors import ServerUnreachable
from txconsul.gossip import protocol as gossip
from txconsul.net.dialing import factory_for
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.router import REBALANCE_SECONDS, Router
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.swim import stream
from txconsul.testing import MemoryCluster, memory_agent
from txconsul.testing.contracts.streams import Collector

TWO = ("dc1", "dc2")
RPC = bytes([FirstByte.RPC])


class SinglePortCase(SynchronousTestCase):
    def make(self, servers=1, *, secure=False, wan="single", **settings):
        settings["transports"] = {"wan": wan}
        self.cluster = MemoryCluster(
            servers, datacenters=TWO, configuration=settings, plugins=[SinglePortEncoding()], secure=secure
        )
        self.addCleanup(self.cluster.stop)
        return self.cluster

    def start(self, *arguments, **settings):
        self.make(*arguments, **settings).start()
        self.wait_for_writes()
        return self.cluster

    def ask(self, agent, method, path, body=b""):
        return agent.ask(method, path, body, {"X-Consul-Token": self.cluster.management_token})

    def wait_for_writes(self):
        """Wait until every server can write to both datacenters."""
        writes = [(server, f"/v1/kv/a?dc={name}") for server in self.cluster.servers for name in TWO]
        self.cluster.until(lambda: all(self.ask(server, "PUT", path).status == 200 for server, path in writes), 120)

    def block_server_ports(self):
        for one, other in permutations(self.cluster.servers, 2):
            if one.configuration["datacenter"] != other.configuration["datacenter"]:
                self.cluster.wire.block(one.name, other.name, "TCP", 8300)

    def restart(self, servers, wan):
        for server in servers:
            self.cluster.result(server.stop())
        for server in servers:
            server.configuration["transports"] = {"wan": wan}
            server.start()
        self.cluster.advance(1)

    def connect(self, data=b"", port=8302, host=None):
        """Connect to the first server, and send data."""
        network, client = host or self.cluster.client, Collector()
        network = WrappedNetwork(network, Encoded) if port == 8302 else network
        self.cluster.result(network.connect(f"tcp:10.0.0.1:{port}", factory_for(lambda: client)))
        client.transport.write(data)
        return client

    def are_open(self, *clients, after=1):
        self.cluster.advance(after)
        return [not client.ended.called for client in clients]

    def assert_joins(self):
        self.assertEqual(self.cluster["dc2-server1"].ask("PUT", "/v1/agent/join/10.0.0.1?wan=1").status, 200)


@slow
class PortTests(SinglePortCase):
    def test_tags(self):
        """
        The tag C{port}, which tells where to send calls, is the gossip port 8302 in the WAN pool, but the server port
        8300 in the LAN pool.
        """
        server = self.start()["server1"]
        for query, port in (("", "8300"), ("?wan=1", "8302")):
            members = json.loads(server.ask("GET", f"/v1/agent/members{query}").body)
            self.assertEqual({member["Tags"]["port"] for member in members}, {port})

    def test_uncompressedState(self):
        """A WAN join over the single port succeeds if its state is not compressed, and so begins with another byte."""
        self.start()
        self.patch(stream, "COMPRESSED_BYTES_MAX", 0)
        self.assert_joins()

    def test_raft(self):
        """A Raft connection is closed at the WAN port, but stays open at the server port."""
        self.start()
        raft = bytes([FirstByte.RAFT])
        self.assertEqual(self.are_open(self.connect(raft), self.connect(raft, 8300)), [False, True])

    def test_allowedNetworks(self):
        """A connection for calls at the WAN port stays open only if it comes from C{serf_wan_allowed_cidrs}."""
        inside = self.start(serf_wan_allowed_cidrs=["10.0.0.0/24", "10.1.0.0/24"]).wire.host("inside", "10.1.0.9")
        self.assertEqual(self.are_open(self.connect(RPC), self.connect(RPC, host=inside)), [False, True])

    def test_connectionsPerClient(self):
        """
        C{rpc_max_conns_per_client} limits the sum of an address's connections for calls at the server port and the WAN
        port.
        """
        self.start(limits={"rpc_max_conns_per_client": 3})
        self.assertEqual(self.are_open(self.connect(RPC, 8300), self.connect(RPC), self.connect(RPC)), [True] * 3)
        self.assertEqual(self.are_open(self.connect(RPC)), [False])

    def test_callsLeaveRoomForGossip(self):
        """A server that has used up its connections for calls still gossips."""
        self.patch(gossip, "STREAMS_MAX", 2)
        host = self.start(limits={"rpc_max_conns_per_client": 3}).wire.hosts["dc2-server1"]
        self.assertIn(False, self.are_open(*[self.connect(RPC, host=host) for _ in range(4)]))
        self.assert_joins()

    def test_shareOfFiles(self):
        """
        The WAN port still accepts connections for calls after the LAN gossip port and the server port have reached
        their shares of the open files.
        """
        self.patch(memory_agent, "FILES", 200)
        self.start()
        others = [self.connect(data, port) for data, port in ((b"", 8301), (RPC, 8300)) for _ in range(70)]
        self.assertEqual(self.are_open(others[69], others[-1]), [False, False])
        self.assertEqual(self.are_open(*[self.connect(RPC) for _ in range(6)]), [True] * 6)

    def test_silentTime(self):
        """A silent connection is closed, even if the server port would wait for ever."""
        self.start(limits={"rpc_handshake_timeout": "0s"})
        silent = self.connect()
        self.assertEqual(self.are_open(silent, after=4) + self.are_open(silent, after=2), [True, False])

    def test_silentNumber(self):
        """Too many silent connections close the oldest of them, and no other."""
        self.start()
        self.patch(wan_port, "SILENT_MAX", 2)
        call = self.connect(RPC)
        self.cluster.advance(1)
        self.assertEqual(self.are_open(call, *[self.connect() for _ in range(3)]), [True, False, True, True])
        self.assert_joins()

    def test_lifetime(self):
        """A connection for calls outlasts the timeouts of gossip."""
        self.start()
        self.assertEqual(self.are_open(self.connect(RPC), after=100), [True])

    def test_flowControl(self):
        """
        A connection for calls at the WAN port is served directly on the transport's own connection, without another
        wrapper.
        """
        connections = self.start()["server1"].agent.delegate.port.port.connections
        self.assertEqual({type(connection.transport) for connection in connections}, {Encoded})


@slow
class SecuredPortTests(SinglePortCase):
    def dial(self, kind, port):
        """Return whether the first server keeps a TLS connection that shows its own certificate."""
        network = WrappedNetwork(self.cluster.client, Encoded) if port == 8302 else self.cluster.client
        dialer, client = Dialer(network, self.cluster["server1"].agent.delegate.port.port.tls.outgoing), Collector()
        try:
            self.cluster.result(dialer.dial(Peer("server1", f"10.0.0.1:{port}", "dc1"), kind, client))
        except ServerUnreachable:
            return False
        return self.are_open(client)[0]

    def test_raftInsideTLS(self):
        """In a secured cluster, the WAN port accepts calls inside TLS but not Raft, which the server port accepts."""
        self.start(secure=True)
        attempts = ((FirstByte.RAFT, 8302), (FirstByte.RAFT, 8300), (FirstByte.RPC, 8302))
        self.assertEqual([self.dial(*attempt) for attempt in attempts], [False, True, True])

    def test_withoutCertificate(self):
        """
        The kind of connection with which client agents ask for their first certificate is closed at the WAN port, but
        accepted at the server port.
        """
        port = self.start(secure=True)["server1"].agent.delegate.port.port
        self.patch(port, "tls", SimpleNamespace(insecure=port.tls.incoming, incoming=None))
        first = bytes([FirstByte.TLS_INSECURE])
        self.assertEqual(self.are_open(self.connect(first), self.connect(first, 8300)), [False, True])

    def test_requiresTLS(self):
        """In a secured cluster, the WAN port closes a connection for calls without TLS."""
        self.start(secure=True)
        self.assertEqual(self.are_open(self.connect(RPC)), [False])


@slow
class FederationTests(SinglePortCase):
    @slow
    def test_secured(self):
        """A datacenter is invited, replicates, and serves snapshots and subscriptions without its server ports."""
        self.make(3, secure=True)
        self.block_server_ports()
        server = self.cluster.start()["server2"]
        self.wait_for_writes()
        self.assertEqual(self.ask(server, "GET", "/v1/snapshot?dc=dc2").status, 200)
        assert_subscribes(self.cluster, server, "dc2", self.cluster.management_token)
        self.cluster.advance(60)
        self.assertEqual(json.loads(self.ask(server, "GET", "/v1/txconsul/diagnosis").body)["Findings"], [])

    @slow
    def test_routerPings(self):
        """The router pings the servers of its own datacenter only at their server ports."""
        pinged, take_output = set(), Router.take_output

        def record(router):
            pings = take_output(router)
            pinged.update((ping.server.datacenter == router.datacenter, ping.server.port) for ping in pings)
            return pings

        self.patch(Router, "take_output", record)
        self.start(2).advance(REBALANCE_SECONDS + 10)
        self.assertEqual(pinged - {(True, 8300)}, {(False, 8302)})

    def test_doctorAsksOwnDatacenter(self):
        """The doctor finds a second cluster with the name of its own datacenter, by calls to the WAN ports."""
        server, other = self.make().servers
        other.configuration["datacenter"] = "dc1"
        self.cluster.start().advance(30)
        findings = json.loads(server.ask("GET", "/v1/txconsul/diagnosis").body)["Findings"]
        self.assertIn("shared-datacenter-name", [finding["Problem"] for finding in findings])

    @slow
    def test_threeRounds(self):
        """
        Both datacenters accept each other's writes after each restart, while the servers change from C{direct} to a
        single-port transport in three rounds and back, secured or not.
        """
        rounds = ["single accept=plain send=plain", "single accept=plain"]
        for secure in (False, True):
            self.start(secure=secure, wan="direct")
            for wan in (*rounds, "single", *reversed(rounds), "direct"):
                for server in self.cluster.servers:
                    self.restart([server], wan)
                    self.wait_for_writes()

    @slow
    def test_storedAddresses(self):
        """Secured datacenters that change at the same time find each other, although they stored the former ports."""
        self.start(secure=True, wan="direct")
        for wan in ("single", "direct"):
            self.cluster.advance(90)
            self.restart(self.cluster.servers, wan)
            self.wait_for_writes()

    def redeem_after_change(self, port, **settings):
        first, second = self.make(secure=True, wan="direct").servers
        first.configuration["ports"] = {"serf_wan": port}
        first.start()
        self.cluster.advance(20)
        second.invitation = self.cluster.invite("datacenter", Datacenter="dc2")
        self.restart([first], "single")
        second.configuration.update(settings, transports={"wan": "single"})
        second.start()
        self.cluster.until(lambda: second.leads)
        self.wait_for_writes()

    @slow
    def test_openInvitation(self):
        """
        A datacenter can join with an invitation that was issued before the primary changed to a single-port transport.
        """
        self.redeem_after_change(8302)

    def test_openInvitationWithOtherPort(self):
        """
        If the primary has a WAN port other than the default, a datacenter joins with an invitation from before the
        change of transport and that port in C{retry_join_wan}.
        """
        self.redeem_after_change(9302, retry_join_wan=["10.0.0.1:9302"])
