"""Two peered clusters of several servers: exported services are visible in the other cluster, also after elections."""

import base64
import gc
import json
from collections.abc import Callable
from typing import Any

from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.python.failure import Failure

from tests import slow
from tests.agent.cluster.connected import Connected
from tests.cli.invoking import invoke
from tests.clusters import MemoryClusterTestCase
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.command import Command
from txconsul.records.peering import PeeringGenerateTokenRequest
from txconsul.state.commands import encode_command
from txconsul.testing import MemoryCluster

SHARED = {"Kind": "exported-services", "Name": "default", "Services": [{"Name": "web", "Consumers": [{"Peer": "two"}]}]}


class TwoClusters(MemoryClusterTestCase):
    """The cluster C{one} has a service C{web} that C{two} may use, and another one."""

    def setUp(self) -> None:
        self.start(3, 1, datacenters=("dc1", "dc2"), seconds=5)

    def peer(self) -> list[str]:
        """Make them peers; C{two} dials. Return the addresses in the token."""
        token = self.ask("server2", "POST", "peering/token", {"PeerName": "two"})["PeeringToken"]
        self.ask("dc2-server3", "POST", "peering/establish", {"PeerName": "one", "PeeringToken": token})
        self.cluster.advance(1)
        return list(json.loads(base64.b64decode(token))["ServerAddresses"])

    def share(self) -> None:
        """Have the services, and share the one."""
        check = {"CheckID": "web", "TTL": "1h", "Status": "passing"}
        self.ask("server1", "PUT", "agent/service/register", {"Name": "web", "Port": 80, "Check": check})
        self.ask("server1", "PUT", "agent/service/register", {"Name": "hidden", "Port": 81})
        self.ask("server1", "PUT", "config", SHARED)
        self.cluster.advance(1)

    def seen(self, name: str = "web", agent: str = "dc2-server1") -> list[tuple[str, str]]:
        """The nodes of a service's instances and their state, as the other cluster sees them."""
        found = self.ask(agent, "GET", f"health/service/{name}?peer=one&stale")
        return [(one["Node"]["Node"], one["Checks"][0]["Status"]) for one in found]

    def state(self, agent: str, name: str) -> tuple[str, Any, Any]:
        """The state of a peering, and its imported and exported services."""
        found = self.ask(agent, "GET", f"peering/{name}")
        return found["State"], found["StreamStatus"]["ImportedServices"], found["StreamStatus"]["ExportedServices"]


@slow
class UnusedPeeringTests(TwoClusters):
    def test_nothingStays(self) -> None:
        """Deleting a peering without imported data makes no tables for it, which each later write would visit."""
        self.ask("server1", "POST", "peering/token", {"PeerName": "two"})
        self.ask("server1", "DELETE", "peering/two")
        self.cluster.advance(1)
        self.assertEqual(self.ask("server1", "GET", "peerings"), [])
        for one in self.cluster.servers:
            self.assertEqual(one.agent.server.store.tables.imported, {})

    def test_concurrentTokens(self) -> None:
        """
        Concurrent requests for peering tokens with the same peer name get the same peering. A request for another name
        is proposed without waiting for them.
        """
        leader = self.cluster.leader()
        tokens, log = leader.agent.server.context.peering, leader.agent.server.consensus
        calls = [tokens.generate_token(PeeringGenerateTokenRequest(peer_name=name)) for name in ("a", "a", "b", "a")]
        self.assertEqual([request.peering.name for request in log.unapplied()], ["a", "b"])
        gc.collect()
        calls.append(tokens.generate_token(PeeringGenerateTokenRequest(peer_name="b")))
        ids = [json.loads(base64.b64decode(self.cluster.result(call)))["PeerID"] for call in calls]
        first, second = [peering["ID"] for peering in self.ask("server1", "GET", "peerings")]
        self.assertEqual(ids, [first, first, second, first, second])


class SlowDiskTests(TwoClusters):
    @slow
    def test_activeWhenUsable(self) -> None:
        """A peering is not active before the peer's roots are stored."""
        for server in self.cluster.servers:
            server.disk.sync_seconds = lambda: 0.1
        token = self.ask("server2", "POST", "peering/token", {"PeerName": "two"})["PeeringToken"]
        self.ask("dc2-server3", "POST", "peering/establish", {"PeerName": "one", "PeeringToken": token})
        for _ in range(200):
            if (peering := self.ask("server1", "GET", "peering/two"))["State"] == "ACTIVE":
                break
            self.cluster.advance(0.01)
        self.assertEqual((peering["State"], len(peering.get("PeerCAPems", ()))), ("ACTIVE", 1))


@slow
class PeeringTests(TwoClusters):
    """The servers connect directly."""

    def setUp(self) -> None:
        super().setUp()
        self.peer()

    def test_shared(self) -> None:
        """
        Exported services are visible at every agent of the other cluster, with each change, until the export ends.
        """
        self.assertEqual(self.state("server3", "two"), ("ACTIVE", None, None))
        self.share()
        for agent in ("dc2-server1", "dc2-server2", "dc2-server3", "dc2-client1"):
            self.assertEqual((self.seen("web", agent), self.seen("hidden", agent)), ([("server1", "passing")], []))
        self.assertEqual(self.state("server1", "two"), ("ACTIVE", None, ["web"]))
        for agent in ("dc2-server2", "dc2-client1"):
            self.assertEqual(self.state(agent, "one"), ("ACTIVE", ["web"], None))
        self.ask("server1", "PUT", "agent/check/fail/web")
        self.cluster.advance(1)
        self.assertEqual(self.seen(), [("server1", "critical")])
        self.ask("server1", "DELETE", "config/exported-services/default")
        self.cluster.advance(1)
        self.assertEqual(self.seen(), [])

    def test_imported(self) -> None:
        """The list of imported services has no proxies, and its blocking query returns when it changes."""
        client = self.cluster["dc2-client1"]
        first = client.ask("GET", "/v1/imported-services")
        self.assertEqual(first.json(), [])
        waiting = client.request("GET", f"/v1/imported-services?index={first.headers['x-consul-index']}")
        self.share()
        self.assertEqual(self.successResultOf(waiting).json(), [{"Service": "web", "SourcePeer": "one"}])
        for peer, expected in (
            ("one", b"Service  Source Peer\nweb      one\n"),
            ("x", b"No imported services found\n"),
        ):
            outcome = invoke("services", "imported-services", f"-filter=SourcePeer=={peer}", agent=Connected(client))
            self.assertEqual(outcome.out, expected)
        self.assertEqual(self.ask("server1", "GET", "imported-services"), [])

    def test_gateways(self) -> None:
        """
        An exported mesh service has no instances at the peer until the exporting cluster has a mesh gateway. Then the
        peer sees the gateway's address, until the export ends.
        """
        self.share()
        self.ask("server3", "PUT", "agent/service/register", {"Name": "web", "Port": 80, "Connect": {"Native": True}})
        path = "health/connect/web?peer=one&stale"
        self.assertEqual(self.ask("dc2-client1", "GET", path), [])
        gateway = {"Kind": "mesh-gateway", "Name": "mesh", "Address": "10.0.0.9", "Port": 8443}
        self.ask("server2", "PUT", "agent/service/register", gateway)
        self.cluster.advance(2)
        (one,) = self.ask("dc2-client1", "GET", path)
        self.assertEqual((one["Service"]["Address"], one["Service"]["Port"]), ("10.0.0.9", 8443))
        self.assertEqual(self.state("server3", "two"), ("ACTIVE", None, ["web"]))
        self.ask("server1", "DELETE", "config/exported-services/default")
        self.cluster.advance(2)
        self.assertEqual(self.ask("dc2-client1", "GET", path), [])

    def test_gatewayAfterExport(self) -> None:
        """A service that is no longer exported does not appear at the peer with the first mesh gateway."""
        self.share()
        self.ask("server3", "PUT", "agent/service/register", {"Name": "web", "Port": 80, "Connect": {"Native": True}})
        self.ask("server1", "DELETE", "config/exported-services/default")
        self.cluster.advance(1)
        self.ask("server2", "PUT", "agent/service/register", {"Kind": "mesh-gateway", "Name": "mesh", "Port": 8443})
        self.cluster.advance(2)
        self.assertEqual(self.ask("dc2-client1", "GET", "health/connect/web?peer=one&stale"), [])

    def test_newSocketPath(self) -> None:
        """An imported instance gets its new socket path."""
        self.share()
        for path in ("/run/1.sock", "/run/2.sock"):
            self.ask("server1", "PUT", "agent/service/register", {"Name": "web", "SocketPath": path})
            self.cluster.advance(2)
            self.assertEqual(
                self.ask("dc2-server1", "GET", "health/service/web?peer=one")[0]["Service"]["SocketPath"], path
            )

    def test_newSocketPathWithOlderServer(self) -> None:
        """An imported instance keeps its socket path while a server of its datacenter would ignore the change."""
        self.share()
        self.patch(self.cluster.leader("dc2").agent.server.leader, "servers_before", lambda release: ["old.dc2"])
        for path in ("/run/1.sock", "/run/2.sock"):
            self.ask("server1", "PUT", "agent/service/register", {"Name": "web", "SocketPath": path})
            self.cluster.advance(2)
        (imported,) = self.ask("dc2-server1", "GET", "health/service/web?peer=one")
        self.assertEqual(imported["Service"]["SocketPath"], "/run/1.sock")

    def test_invalidText(self) -> None:
        """A service with text that is not UTF-8, which RPC can carry, does not hold up the others."""
        self.share()
        for name in "api", "a\udcff":
            request = RegisterRequest(node="odd", service=NodeService(id=name, service=name, tags=("\udcff",)))
            self.cluster.leader().agent.server.consensus.propose(encode_command(Command.REGISTER, request), request)
        self.ask("server1", "PUT", "config", {**SHARED, "Services": [{"Name": "*", "Consumers": [{"Peer": "two"}]}]})
        self.ask("server1", "PUT", "agent/service/register", {"Name": "later", "Check": {"TTL": "1h"}})
        self.cluster.advance(1)
        self.assertEqual(self.seen("later"), [("server1", "critical")])

    def test_otherLeaders(self) -> None:
        """After elections on either side, the new leaders connect, and changes from the meantime arrive."""
        for datacenter in ("dc1", "dc2", "dc1"):
            leader = self.cluster.leader(datacenter)
            assert leader is not None
            leader.kill()
            self.cluster.until(lambda datacenter=datacenter: self.cluster.leader(datacenter) is not None, 30)
            leader.start()
            self.cluster.advance(30)
        self.share()
        self.cluster.advance(5)
        self.assertEqual(self.seen(), [("server1", "passing")])

    def test_ended(self) -> None:
        """
        When the dialing cluster deletes the peering, its peering and imported services are gone. The other cluster
        shows the peering as terminated until it deletes it too.
        """
        self.share()
        self.ask("dc2-server1", "DELETE", "peering/one")
        self.cluster.advance(2)
        self.assertEqual(self.ask("dc2-server1", "GET", "peerings"), [])
        self.assertEqual(self.state("server1", "two")[0], "TERMINATED")
        self.assertEqual(self.seen(), [])
        self.ask("server1", "DELETE", "peering/two")
        self.cluster.advance(2)
        self.assertEqual(self.ask("server1", "GET", "peerings"), [])

    def test_noTokenAfterEnd(self) -> None:
        """A terminated peering gives no token. After the deletion that the error advises, a new one works."""
        self.ask("dc2-server1", "DELETE", "peering/one")
        self.cluster.advance(2)
        refused = self.cluster["client1"].ask("POST", "/v1/peering/token", {"PeerName": "two"})
        self.assertIn(b"txconsul peering delete -name=two", refused.body)
        self.ask("server1", "DELETE", "peering/two")
        self.cluster.advance(2)
        self.peer()
        self.assertEqual(self.state("server1", "two")[0], "ACTIVE")

    def test_earlierTokenAfterEnd(self) -> None:
        """An unused token is refused after its peering has ended."""
        self.ask("server1", "POST", "peering/token", {"PeerName": "three"})  # keeps the port open
        token = self.ask("server1", "POST", "peering/token", {"PeerName": "two"})
        self.ask("dc2-server1", "DELETE", "peering/one")
        self.cluster.advance(2)
        refused = self.cluster["dc2-server1"].ask("POST", "/v1/peering/establish", {"PeerName": "one", **token})
        self.assertIn(b"the peering of this token has ended", refused.body)

    def test_tokenForTerminatedDialer(self) -> None:
        """The dialing side can use a new token without deleting its terminated peering."""
        self.share()
        self.ask("server1", "DELETE", "peering/two")
        self.cluster.advance(2)
        self.peer()
        self.assertEqual(self.seen(), [("server1", "passing")])

    def test_endedByWhoIsCalled(self) -> None:
        """
        When the accepting cluster deletes the peering, the dialing cluster shows it as terminated and loses the
        imported services.
        """
        self.share()
        self.ask("server1", "DELETE", "peering/two")
        self.cluster.advance(2)
        self.assertEqual(self.ask("server1", "GET", "peerings"), [])
        self.assertEqual(self.state("dc2-server1", "one")[0], "TERMINATED")
        self.assertEqual(self.seen(), [])


@slow
class MissedDeletionTests(TwoClusters):
    """The importer dials, and is down while the exporter deletes the peering."""

    PASSING = [("server1", "passing")]

    def setUp(self) -> None:
        self.cluster = MemoryCluster(1, datacenters=("dc1", "dc2")).start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(5)
        token = self.ask("server1", "POST", "peering/token", {"PeerName": "two"})["PeeringToken"]
        self.ask("dc2-server1", "POST", "peering/establish", {"PeerName": "one", "PeeringToken": token})
        self.share()
        self.snapshot = self.cluster["server1"].ask("GET", "/v1/snapshot").body

    def miss_deletion(self, *, restarts_exporter: bool = False) -> None:
        """Return five seconds after the importer has a leader again."""
        self.cluster["dc2-server1"].kill(silent=True)
        self.ask("server1", "DELETE", "peering/two")
        self.cluster.advance(30)
        if restarts_exporter:
            self.cluster["server1"].kill()
            self.cluster["server1"].start()
            self.cluster.advance(30)
        self.cluster["dc2-server1"].start()
        while self.cluster.leader("dc2") is None:
            self.cluster.advance(0.5)
        self.cluster.advance(5)

    def test_importsRemoved(self) -> None:
        """The instances go after ten seconds of refusals, even if the exporter has restarted. The peering stays."""
        self.miss_deletion(restarts_exporter=True)
        self.assertEqual(self.seen(), self.PASSING)
        self.cluster.advance(7)
        self.assertEqual((self.seen(), self.state("dc2-server1", "one")[0]), ([], "FAILING"))

    def test_restoredPeer(self) -> None:
        """The instances return when the exporter is restored from a snapshot that has the peering."""
        self.miss_deletion()
        self.cluster.advance(10)
        self.assertEqual(self.seen(), [])
        self.ask("server1", "PUT", "snapshot", self.snapshot)
        self.cluster.advance(90)
        self.assertEqual(self.seen(), self.PASSING)

    def test_shortRefusal(self) -> None:
        """The instances never go if the exporter is restored within ten seconds."""
        self.miss_deletion()
        self.ask("server1", "PUT", "snapshot", self.snapshot)
        for _ in range(60):
            self.cluster.advance(0.5)
            self.assertEqual(self.seen(), self.PASSING)

    def test_unreachablePeer(self) -> None:
        """The instances stay while the exporter is only down."""
        self.cluster["server1"].kill()
        self.cluster.advance(120)
        self.assertEqual(self.seen(), self.PASSING)


class _Pipe(Protocol):
    """One of the two connections of a relay."""

    def __init__(self) -> None:
        self.other: _Pipe | None = None
        self.early = b""

    def dataReceived(self, data: bytes) -> None:
        if self.other is None:
            self.early += data
        else:
            self.other.send(data)

    def send(self, data: bytes) -> None:
        assert self.transport is not None
        self.transport.write(data)

    def close(self) -> None:
        assert self.transport is not None
        self.transport.loseConnection()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.connected = False
        if self.other is not None:
            self.other.close()


class Gateway:
    """In place of Envoy: a host that relays each connection to the next of some addresses."""

    def __init__(self, cluster: MemoryCluster, host: str, targets: Callable[[], list[str]]) -> None:
        self.address = f"{host}:8443"
        self.works = True
        self._targets = targets
        self._pipes: list[_Pipe] = []
        self._network = cluster.wire.host(host, host)
        self._network.listen("tcp:8443", Factory.forProtocol(self._accept))  # type: ignore[arg-type]

    @property
    def connections(self) -> int:
        return sum(pipe.connected and pipe.other is not None for pipe in self._pipes)

    def fail(self) -> None:
        """Close all connections, and each new one."""
        self.works = False
        for pipe in self._pipes:
            pipe.close()

    def _accept(self) -> _Pipe:
        near, targets = _Pipe(), self._targets()
        self._pipes.append(near)

        def join(far: Any) -> None:
            near.other, far.other = far, near
            far.send(near.early)

        target = targets[len(self._pipes) % len(targets)] if self.works else "10.0.0.1:1"
        self._network.connect(f"tcp:{target}", Factory.forProtocol(_Pipe)).addCallbacks(join, lambda _: near.close())
        return near


@slow
class ThroughGatewaysTests(TwoClusters):
    """Each cluster has two mesh gateways: C{inbound} in the one that is called, C{outbound} in the one that dials."""

    SERVERS = ["10.0.0.1:8503", "10.0.0.2:8503", "10.0.0.3:8503"]

    def setUp(self) -> None:
        super().setUp()
        self.inbound = [Gateway(self.cluster, f"10.0.9.{n}", lambda: self.SERVERS) for n in (1, 2)]
        self.outbound = [Gateway(self.cluster, f"10.1.9.{n}", self.known_addresses) for n in (1, 2)]

    def known_addresses(self) -> list[str]:
        """The addresses that the dialing cluster has of its peer."""
        leader = self.cluster.leader("dc2")
        assert leader is not None
        assert leader.agent is not None
        return list(leader.agent.server.store.peerings.all()[0].addresses)

    def register(self) -> None:
        """Register the gateways. Those that are called are reachable only at their WAN addresses."""
        for number, (inbound, outbound) in enumerate(zip(self.inbound, self.outbound, strict=True)):
            for agent, lan, wan in (
                ("client1", "10.7.7.7", inbound.address),
                ("dc2-client1", outbound.address, "10.7.7.7"),
            ):
                gateway = {"Kind": "mesh-gateway", "Name": "mesh", "ID": f"mesh{number}", "Port": 8443}
                tagged = {"wan": {"Address": wan.partition(":")[0], "Port": 8443}}
                check = {"TTL": "1h", "Status": "passing"}
                details = {"Address": lan.partition(":")[0], "TaggedAddresses": tagged, "Check": check}
                self.ask(agent, "PUT", "agent/service/register", gateway | details)
        self.cluster.advance(2)

    def switch(self, on: bool, *agents: str) -> None:
        for agent in agents:
            self.ask(agent, "PUT", "config", {"Kind": "mesh", "Peering": {"PeerThroughMeshGateways": on}})
        self.cluster.advance(1)

    def forbid_direct_calls(self) -> None:
        for caller in self.cluster.agents:
            for server in ("server1", "server2", "server3"):
                self.cluster.wire.block(caller, server, "TCP", 8503)

    def connections(self) -> list[int]:
        """The open connections through the outbound and the inbound gateways."""
        return [sum(gateway.connections for gateway in side) for side in (self.outbound, self.inbound)]

    def assertStreams(self) -> None:
        """A change reaches the peer."""
        if self.seen():
            self.ask("server1", "PUT", "agent/service/deregister/web")
        self.cluster.advance(1)
        self.assertEqual(self.seen(), [])
        self.share()
        self.assertEqual(self.seen(), [("server1", "passing")])

    def peer_through_gateways(self) -> None:
        self.register()
        self.switch(True, "server1", "dc2-server1")
        self.assertEqual(self.peer(), [gateway.address for gateway in self.inbound])
        self.assertEqual(self.connections(), [1, 1])

    def test_refusedToken(self) -> None:
        """
        Establishing a peering with an outdated token fails, and leaves the existing peering unchanged apart from its
        index and stream status.
        """
        token = self.ask("server2", "POST", "peering/token", {"PeerName": "two"})
        self.peer_through_gateways()
        before = self.ask("dc2-server1", "GET", "peering/one")
        token = json.loads(base64.b64decode(token["PeeringToken"])) | {"ManualServerAddresses": ["10.9.9.9:1"]}
        request = {"PeerName": "one", "PeeringToken": base64.b64encode(json.dumps(token).encode()).decode()}
        self.assertEqual(self.cluster["dc2-server1"].ask("POST", "/v1/peering/establish", request).status, 500)
        after = self.ask("dc2-server1", "GET", "peering/one")
        changed = {name for name in {*before, *after} if before.get(name) != after.get(name)}
        self.assertEqual(changed - {"StreamStatus"}, {"ModifyIndex"})

    def test_through(self) -> None:
        """Servers that cannot call each other become peers, and find each new leader behind the gateways."""
        self.forbid_direct_calls()
        self.peer_through_gateways()
        for datacenter in ("dc1", "dc2"):
            leader = self.cluster.leader(datacenter)
            assert leader is not None
            leader.kill()
            self.cluster.advance(20)
            leader.start()
            self.cluster.advance(15)
            self.assertStreams()
            self.assertEqual(self.connections(), [1, 1])

    def test_noGateways(self) -> None:
        """
        If peering through mesh gateways is on but there is no gateway, no new token is issued. An earlier token still
        works, with the servers' own addresses.
        """
        token = self.ask("server2", "POST", "peering/token", {"PeerName": "two"})["PeeringToken"]
        self.switch(True, "server1", "dc2-server1")
        refused = self.cluster["client1"].ask("POST", "/v1/peering/token", {"PeerName": "two"})
        self.assertIn(b"no mesh gateway instances are registered", refused.body)
        self.ask("dc2-client1", "POST", "peering/establish", {"PeerName": "one", "PeeringToken": token})
        self.assertStreams()
        self.assertEqual(self.known_addresses(), self.SERVERS)

    def test_switching(self) -> None:
        """A running peering moves to the gateways, and back."""
        self.register()
        self.assertEqual((self.peer(), self.connections()), (self.SERVERS, [0, 0]))
        self.switch(True, "server1")
        self.assertEqual(self.known_addresses(), [gateway.address for gateway in self.inbound])
        self.switch(True, "dc2-server1")
        self.cluster.advance(6)
        self.assertEqual(self.connections(), [1, 1])
        self.assertStreams()
        self.switch(False, "server1", "dc2-server1")
        self.assertEqual((self.known_addresses(), self.connections()), (self.SERVERS, [0, 0]))
        self.assertStreams()

    def test_gatewayFails(self) -> None:
        """
        If the mesh gateway in use fails on either side, the peering moves to the other gateway, although the health
        checks still pass.
        """
        self.peer_through_gateways()
        for side in (self.outbound, self.inbound):
            next(gateway for gateway in side if gateway.connections).fail()
            self.cluster.advance(15)
            self.assertEqual(self.connections(), [1, 1])
            self.assertStreams()

    def test_allLocalGatewaysFail(self) -> None:
        """The peer's gateways are called directly, until a local one works again."""
        self.peer_through_gateways()
        for gateway in self.outbound:
            gateway.fail()
        self.cluster.advance(15)
        self.assertEqual(self.connections(), [0, 1])
        self.assertStreams()
        self.outbound[1].works = True
        self.cluster.advance(7)
        self.assertEqual(self.connections(), [1, 1])
        self.assertStreams()

    def test_deleted(self) -> None:
        """The end of a peering reaches the peer, and no connection stays."""
        self.peer_through_gateways()
        self.ask("dc2-server1", "DELETE", "peering/one")
        self.cluster.advance(10)
        self.assertEqual((self.state("server1", "two")[0], self.connections()), ("TERMINATED", [0, 0]))
