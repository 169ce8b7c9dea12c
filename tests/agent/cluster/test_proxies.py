"""Envoys at an agent of a cluster: they get each change of their own configuration, and no other."""

from typing import Any

from twisted.internet.protocol import Factory, Protocol
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.envoys import ANONYMOUS, PATH, PORTS, SECRET, Calling, hosts
from tests.clusters import MemoryClusterTestCase
from tests.features.envoy.resources.envoy import Envoy
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT, LISTENER, ROUTE
from txconsul.connect.proxies.envoy_protobuf import SECRET as CERTIFICATE
from txconsul.errors import CallLost, TxconsulError
from txconsul.features.envoy.resources import output
from txconsul.net.grpc.client import CallFailed, SingleCall
from txconsul.net.grpc.server import StatusCode
from txconsul.testing import MemoryCluster


class Silent(Protocol):
    """A client that neither sends nor responds."""

    is_connected = False

    def connectionMade(self) -> None:
        """See L{Protocol}."""
        self.is_connected = True

    def connectionLost(self, reason: Any = None) -> None:
        """See L{Protocol}."""
        self.is_connected = False


@slow
class EnvoysTests(SynchronousTestCase):
    """C{web} at a client agent reaches C{api}, which has an instance at the server."""

    def setUp(self) -> None:
        """Register them."""
        self.cluster = MemoryCluster(1, 1, configuration=PORTS).start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(3)
        self.ask("server1", "config", {"Kind": "service-defaults", "Name": "api", "Protocol": "http"})
        self.register("server1", "api", 80)
        upstreams = [{"DestinationName": "api", "LocalBindPort": 9000}]
        self.register("client1", "web", 8080, Proxy={"Upstreams": upstreams})
        self.cluster.advance(1)

    def ask(self, agent: str, path: str, body: Any) -> None:
        """Change something."""
        answer = self.cluster[agent].ask("PUT", f"/v1/{path}", body)
        self.assertEqual(answer.status, 200, answer.body)

    def register(self, agent: str, name: str, port: int, **sidecar: Any) -> None:
        """A service with a sidecar."""
        self.ask(agent, "agent/service/register", {"Name": name, "Port": port, "Connect": {"SidecarService": sidecar}})

    def call(self, id: str, agent: str = "client1") -> tuple[Envoy, SingleCall]:
        """An Envoy that calls an agent."""
        calling = Calling(id)
        call = SingleCall(PATH, "agent", calling.begin)
        factory: Any = Factory.forProtocol(lambda: call)  # type: ignore[arg-type]
        # a call that is still open ends with the cluster
        self.addCleanup(lambda: call.ended.addErrback(lambda reason: reason.trap(CallLost)))
        self.cluster.client.connect(f"tcp:{self.cluster[agent].address}:8502", factory)
        self.cluster.advance(3)
        return calling.envoy, call

    @slow
    def test_told(self) -> None:
        """
        An Envoy first gets all its resources, and nothing while nothing changes. A new instance then sends only
        endpoints, and an intention only listeners.
        """
        envoy, _ = self.call("web-sidecar-proxy")
        self.assertEqual(envoy.received, [CLUSTER, ENDPOINT, CERTIFICATE, LISTENER, ROUTE])
        self.assertEqual([*envoy.has[LISTENER]], ["public_listener:0.0.0.0:21000", "api:127.0.0.1:9000"])
        self.assertEqual(hosts(envoy), [self.cluster["server1"].address])
        envoy.received.clear()
        self.cluster.advance(700)
        self.assertEqual(envoy.received, [])
        self.register("client1", "api", 80)
        self.cluster.advance(1)
        self.assertEqual(envoy.received, [ENDPOINT])
        self.assertEqual(len(hosts(envoy)), 2)
        self.ask(
            "server1",
            "config",
            {"Kind": "service-intentions", "Name": "web", "Sources": [{"Name": "*", "Action": "deny"}]},
        )
        self.cluster.advance(1)
        self.assertEqual(envoy.received[1:], [LISTENER])

    def test_withoutPeering(self) -> None:
        """If the servers have peering disabled, proxies are configured without peers."""
        self.cluster = MemoryCluster(1, 1, configuration={**PORTS, "peering": {"enabled": False}}).start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(3)
        for agent in ("server1", "client1"):
            self.register(agent, "web", 8080)
            self.assertIn("public_listener:0.0.0.0:21000", self.call("web-sidecar-proxy", agent)[0].has[LISTENER])

    def test_centrally(self) -> None:
        """A proxy's public listener changes from HTTP to TCP when the protocol in C{service-defaults} changes."""
        envoy, _ = self.call("api-sidecar-proxy", "server1")
        self.assertEqual(
            [one["name"] for one in self.filters(envoy)], ["envoy.filters.network.http_connection_manager"]
        )
        self.ask("server1", "config", {"Kind": "service-defaults", "Name": "api", "Protocol": "tcp"})
        self.cluster.advance(10)
        self.assertEqual([one["name"] for one in self.filters(envoy)][-1], "envoy.filters.network.tcp_proxy")

    def filters(self, envoy: Envoy) -> Any:
        """The filters of a proxy's public listener."""
        (listener,) = envoy.has[LISTENER].values()
        return listener["filter_chains"][0]["filters"]

    def test_gateways(self) -> None:
        """Gateways get the services that their entries name, and those that are registered later."""
        listener = {"Port": 8081, "Protocol": "http", "Services": [{"Name": "*"}]}
        self.ask("server1", "config", {"Kind": "ingress-gateway", "Name": "in", "Listeners": [listener]})
        self.ask("server1", "config", {"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "ext"}]})
        for kind in ("ingress", "terminating"):
            name = "in" if kind == "ingress" else "out"
            self.ask("client1", "agent/service/register", {"Kind": f"{kind}-gateway", "Name": name, "Port": 8888})
        ingress, terminating = (self.call(name)[0] for name in ("in", "out"))
        self.assertEqual([*ingress.has[LISTENER]], ["http:0.0.0.0:8081"])
        self.assertEqual([one["name"] for one in ingress.has[ROUTE]["8081"]["virtual_hosts"]], ["api"])
        self.assertEqual(hosts(ingress), [self.cluster["server1"].address])
        self.ask("server1", "config", {"Kind": "service-defaults", "Name": "two", "Protocol": "http"})
        self.register("client1", "two", 82)
        self.ask("client1", "agent/service/register", {"Name": "ext", "Port": 90})
        self.cluster.advance(2)
        self.assertEqual([one["name"] for one in ingress.has[ROUTE]["8081"]["virtual_hosts"]], ["api", "two"])
        (instances,) = terminating.has[ENDPOINT].values()
        self.assertEqual(len(instances["endpoints"][0]["lb_endpoints"]), 1)

    def test_deregistered(self) -> None:
        """
        With C{default_deregister_critical_service_after}, a sidecar on whose port nothing listens is deregistered after
        that time. Without the setting it stays.
        """
        connect = {"default_deregister_critical_service_after": "2m"}
        cluster = MemoryCluster(1, configuration={**PORTS, "connect": connect}).start()
        self.addCleanup(cluster.stop)
        for agents, left in ((self.cluster, {"api", "api-sidecar-proxy"}), (cluster, {"api"})):
            agents.advance(3)
            service = {"Name": "api", "Port": 80, "Connect": {"SidecarService": {}}}
            server = agents["server1"]
            self.assertEqual(server.ask("PUT", "/v1/agent/service/register", service).status, 200)
            agents.advance(60)
            self.assertEqual(len(server.ask("GET", "/v1/agent/services").json()), 2)
            agents.advance(120)
            self.assertEqual({*server.ask("GET", "/v1/agent/services").json()}, left)

    def test_updateRate(self) -> None:
        """
        Ten changes in ten seconds reach an Envoy in at most seven updates with a limit of 0.5 a second, and in ten
        without a limit. The last change always arrives.
        """
        counts = []
        for rate in (0.5, -1):
            self.cluster = MemoryCluster(1, configuration={**PORTS, "xds": {"update_max_per_second": rate}}).start()
            self.addCleanup(self.cluster.stop)
            self.cluster.advance(3)
            self.register("server1", "api", 80)
            upstreams = [{"DestinationName": "api", "LocalBindPort": 9000}]
            self.register("server1", "web", 8080, Proxy={"Upstreams": upstreams})
            envoy, _ = self.call("web-sidecar-proxy", "server1")
            self.cluster.advance(20)
            envoy.received.clear()
            for port in range(9001, 9011):
                self.register("server1", "web", 8080, Proxy={"Upstreams": [{**upstreams[0], "LocalBindPort": port}]})
                self.cluster.advance(1)
            self.cluster.advance(5)
            self.assertIn("api:127.0.0.1:9010", envoy.has[LISTENER])
            counts.append(envoy.received.count(LISTENER))
        self.assertEqual(counts[1], 10)
        self.assertLessEqual(counts[0], 7)

    def test_earlyCertificate(self) -> None:
        """Each agent requests the certificate of a registered proxy before its Envoy starts."""
        self.cluster.advance(3)
        self.ask("server1", "kv/later", b"x")
        (later,) = self.cluster["server1"].ask("GET", "/v1/kv/later").json()
        for agent, service in (("server1", "api"), ("client1", "web")):
            leaf = self.cluster[agent].ask("GET", f"/v1/agent/connect/ca/leaf/{service}").json()
            self.assertLess(leaf["ModifyIndex"], later["ModifyIndex"], agent)

    def test_firstConfiguration(self) -> None:
        """An Envoy that starts does not wait for the limit of updates."""
        self.cluster = MemoryCluster(1, configuration={**PORTS, "xds": {"update_max_per_second": 0.1}}).start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(3)
        for name in ("api", "web"):
            self.register("server1", name, 80)
        self.cluster.advance(3)
        envoys = [self.call(f"{name}-sidecar-proxy", "server1")[0] for name in ("api", "web")]
        self.assertEqual([bool(envoy.has[LISTENER]) for envoy in envoys], [True, True])

    def test_silent(self) -> None:
        """An Envoy that no longer responds is disconnected after the configured times."""
        keepalive = {"grpc_keepalive_interval": "3s", "grpc_keepalive_timeout": "2s"}
        cluster = MemoryCluster(1, configuration={**PORTS, "performance": keepalive}).start()
        self.addCleanup(cluster.stop)
        for agents, is_connected in ((self.cluster, True), (cluster, False)):
            silent = Silent()
            factory: Any = Factory.forProtocol(lambda made=silent: made)
            agents.client.connect(f"tcp:{agents['server1'].address}:8502", factory)
            agents.advance(10)
            self.assertEqual(silent.is_connected, is_connected)

    def test_registeredLater(self) -> None:
        """
        An Envoy that connects before its proxy is registered gets nothing at first, and its listeners after the
        registration.
        """
        envoy, _ = self.call("late-sidecar-proxy")
        self.assertEqual(envoy.received, [])
        self.register("client1", "late", 81)
        self.cluster.advance(1)
        self.assertIn(LISTENER, envoy.received)

    def test_refused(self) -> None:
        """A service that is no proxy has no configuration. A request without a node id is refused."""
        for id, reason in (("web", "an ordinary service"), ("", "node.id")):
            _, call = self.call(id)
            error = self.failureResultOf(call.ended, CallFailed).value
            assert isinstance(error, TxconsulError)
            self.assertEqual(error.status, StatusCode.INVALID_ARGUMENT)
            self.assertIn(reason, str(error))

    def test_nonsense(self) -> None:
        """An invalid value is ignored, and the rest of the registration takes effect."""
        envoy, _ = self.call("web-sidecar-proxy")
        for port, config in ((9001, {"connect_timeout_ms": "soon"}), (9002, {"limits": [1]})):
            upstream = {"DestinationName": "api", "LocalBindPort": port, "Config": config}
            self.register("client1", "web", 8080, Proxy={"Upstreams": [upstream]})
            self.cluster.advance(2)
            self.assertIn(f"api:127.0.0.1:{port}", envoy.has[LISTENER])

    def test_fault(self) -> None:
        """
        An exception while encoding one Envoy resource is logged once with its traceback, and other resources are still
        sent.
        """
        encode = output.encode_resource

        def faulty(url: str, message: Any, **more: Any) -> Any:
            return {}["ours"] if message.get("name") == "local_app" else encode(url, message, **more)

        self.patch(output, "encode_resource", faulty)
        envoy, _ = self.call("web-sidecar-proxy")
        self.register("client1", "web", 8080, Proxy={"Upstreams": [{"DestinationName": "api", "LocalBindPort": 9001}]})
        self.cluster.advance(2)
        self.assertIn("api:127.0.0.1:9001", envoy.has[LISTENER])
        [failure] = self.flushLoggedErrors(KeyError)
        self.assertIn("in faulty", failure.getTraceback())

    def protect(self) -> None:
        """Use a cluster with access control."""
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": SECRET, "agent": SECRET}}
        self.cluster = MemoryCluster(1, configuration={**PORTS, "acl": acl}).start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(3)

    def manage(self, path: str, body: Any) -> None:
        """Change something with the management token."""
        answer = self.cluster["server1"].ask("PUT", f"/v1/{path}", body, {"X-Consul-Token": SECRET})
        self.assertEqual(answer.status, 200, answer.body)

    def test_linkedWithoutPermission(self) -> None:
        """A terminating gateway serves the services for which its token has permission, and others once it has."""
        self.protect()
        names = ("old", "legacy")
        entry = {"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": name} for name in names]}
        self.manage("config", entry)
        self.manage("agent/service/register", {"Kind": "terminating-gateway", "Name": "out", "Port": 8443})
        allowed = [{"ServiceName": "out"}, {"ServiceName": "old"}]
        self.manage(f"acl/token/{ANONYMOUS}", {"ServiceIdentities": allowed})
        envoy, _ = self.call("out", "server1")

        def served() -> list[str]:
            return [name.partition(".")[0] for name in envoy.has[CLUSTER]]

        self.assertEqual(served(), ["old"])
        self.manage(f"acl/token/{ANONYMOUS}", {"ServiceIdentities": [*allowed, {"ServiceName": "legacy"}]})
        self.cluster.advance(60)
        self.assertEqual(sorted(served()), ["legacy", "old"])

    def test_mayNot(self) -> None:
        """A token without write permission for the service gets no proxy configuration."""
        self.protect()
        self.manage("agent/service/register", {"Name": "web", "Connect": {"SidecarService": {}}})
        envoy, call = self.call("web-sidecar-proxy", "server1")
        error = self.failureResultOf(call.ended, CallFailed).value
        assert isinstance(error, CallFailed)
        self.assertEqual((error.status, envoy.received), (StatusCode.PERMISSION_DENIED, []))

    def test_ends(self) -> None:
        """After a disconnect there are no updates, and a stopping agent closes the connections of its Envoys."""
        envoy, call = self.call("web-sidecar-proxy")
        call.ended.addErrback(lambda _: None).cancel()
        self.cluster.advance(1)
        self.register("client1", "api", 80)
        self.cluster.advance(1)
        self.assertEqual(len(hosts(envoy)), 1)
        _, call = self.call("web-sidecar-proxy")
        self.cluster.result(self.cluster["client1"].stop())
        self.cluster.advance(1)
        self.failureResultOf(call.ended)

    def test_otherDatacenter(self) -> None:
        """Mesh gateways get each other's addresses, and sidecars those of the gateways that they use."""
        self.cluster = MemoryCluster(
            1, datacenters=("dc1", "dc2"), configuration={"ports": {"grpc": 8502}, "primary_datacenter": "dc1"}
        ).start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(20)
        for agent in ("server1", "dc2-server1"):
            address = self.cluster[agent].address
            wan = {"wan": {"Address": address, "Port": 8444}}
            gateway = {"Kind": "mesh-gateway", "Name": "mesh", "Address": address, "Port": 8443, "TaggedAddresses": wan}
            self.ask(agent, "agent/service/register", gateway)
        self.register("dc2-server1", "db", 90)
        to = {"DestinationName": "db", "Datacenter": "dc2", "LocalBindPort": 9000, "MeshGateway": {"Mode": "remote"}}
        self.register("server1", "web", 80, Proxy={"Upstreams": [to]})
        self.cluster.advance(20)
        (ends,) = self.call("web-sidecar-proxy", "server1")[0].has[ENDPOINT].values()
        (end,) = ends["endpoints"][0]["lb_endpoints"]
        far = {"address": self.cluster["dc2-server1"].address, "port_value": 8444}
        self.assertEqual(end["endpoint"]["address"]["socket_address"], far)
        mesh = self.call("mesh", "dc2-server1")[0]
        self.assertEqual([name.partition(".")[0] for name in mesh.has[CLUSTER]], ["db", "dc1"])


class PeersTests(MemoryClusterTestCase):
    """C{web} in one cluster, and C{shop} in its peer, with an upstream C{api} that is redirected to C{web}."""

    def test_redirected(self) -> None:
        """The proxy gets the gateway of the other cluster as soon as the service is exported."""
        self.start(1, 0, datacenters=("dc1", "dc2"), configuration=PORTS, seconds=5)
        token = self.ask("server1", "POST", "peering/token", {"PeerName": "two"})["PeeringToken"]
        self.ask("dc2-server1", "POST", "peering/establish", {"PeerName": "one", "PeeringToken": token})
        gateway = {"Kind": "mesh-gateway", "Name": "mesh", "Address": "10.0.0.9", "Port": 8443}
        for service in ({"Name": "web", "Port": 80, "Connect": {"SidecarService": {}}}, gateway):
            self.ask("server1", "PUT", "agent/service/register", service)
        redirect = {"Kind": "service-resolver", "Name": "api", "Redirect": {"Service": "web", "Peer": "one"}}
        self.ask("dc2-server1", "PUT", "config", redirect)
        proxy = {"Proxy": {"Upstreams": [{"DestinationName": "api", "LocalBindPort": 9000}]}}
        shop = {"Name": "shop", "Port": 81, "Connect": {"SidecarService": proxy}}
        self.ask("dc2-server1", "PUT", "agent/service/register", shop)
        calling = Calling("shop-sidecar-proxy")
        call = SingleCall(PATH, "agent", calling.begin)
        factory: Any = Factory.forProtocol(lambda: call)  # type: ignore[arg-type]
        self.cluster.client.connect(f"tcp:{self.cluster['dc2-server1'].address}:8502", factory)
        self.cluster.advance(5)

        def ends() -> list[str]:
            (found,) = calling.envoy.has[ENDPOINT].values()
            return [
                end["endpoint"]["address"]["socket_address"]["address"]
                for end in found["endpoints"][0].get("lb_endpoints", [])
            ]

        self.assertEqual(ends(), [])
        exported = {
            "Kind": "exported-services",
            "Name": "default",
            "Services": [{"Name": "web", "Consumers": [{"Peer": "two"}]}],
        }
        self.ask("server1", "PUT", "config", exported)
        self.cluster.advance(5)
        self.assertEqual(ends(), ["10.0.0.9"])
