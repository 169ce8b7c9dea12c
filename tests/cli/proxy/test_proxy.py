"""Two programs without mesh support and their proxies, on a simulated network."""

from random import Random
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.protocol import DatagramProtocol, Factory, Protocol, connectionDone
from twisted.logger import globalLogPublisher
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from simulation.agents_tls import openssl_time
from tests import slow
from tests.agent.certificates.lockout import LOCK_OUT, run_ca
from txconsul.agent.local.config_entry_merging import ServiceEntries
from txconsul.agent.mesh.subscription_values import SubscriptionReader
from txconsul.cli.proxy.local_agent import ProxyAgent
from txconsul.cli.proxy.proxy import RETRY_SECONDS, BuiltinProxy
from txconsul.cli.proxy.registration import SelfRegistration
from txconsul.cli.proxy.settings import BuiltinProxySettings, Public, UpstreamPort
from txconsul.client.mesh.lockout import CALLER_SECONDS
from txconsul.net.http_client.agent_settings import ClientSettings
from txconsul.net.tls.client import ClientTLS
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC

#: The error of the agents' clocks in seconds; see L{tests.agent.certificates.test_auto_encrypt}.
BEHIND = 3400


class Program(Protocol):
    """Responds in capital letters."""

    def dataReceived(self, data: bytes) -> None:
        """See L{Protocol}."""
        assert self.transport is not None
        self.transport.write(data.upper())


class Customer(Protocol):
    """Records the responses."""

    def __init__(self) -> None:
        self.heard = b""
        self.lost = False

    def dataReceived(self, data: bytes) -> None:
        """See L{Protocol}."""
        self.heard += data

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        """See L{Protocol}."""
        self.lost = True


@slow
class ProxyTests(SynchronousTestCase):
    """C{web} connects to C{db}, each with its own proxy on its own host."""

    def setUp(self) -> None:
        """Create an agent, and the program C{db}."""
        self.cluster = cluster = MemoryCluster(1, configuration={"connect": {"ca_config": {"leaf_cert_ttl": "1h"}}})
        self.agent = cluster["server1"]
        self.agent.wall_offset = openssl_time() - BEHIND - BEGAN_UTC - cluster.clock.now
        cluster.start()
        self.addCleanup(cluster.stop)
        self.logged: list[str] = []
        observe = lambda event: self.logged.append(str(event.get("error", "")))  # noqa: E731
        globalLogPublisher.addObserver(observe)
        self.addCleanup(globalLogPublisher.removeObserver, observe)
        self.db = cluster.wire.host("db", "10.9.0.1")
        self.web = cluster.wire.host("web", "10.9.0.2")
        cluster.result(self.db.listen("tcp:80:interface=127.0.0.1", Factory.forProtocol(Program)))

    def run_proxy(
        self, network: Any, settings: BuiltinProxySettings | None = None, id: str = "", files: int = 1024
    ) -> BuiltinProxy:
        """Start a proxy, and wait until it has its configuration."""
        agent = ProxyAgent(network, ClientSettings(f"{self.agent.address}:8500"))
        proxy = BuiltinProxy(agent, Random(1), network.clock.seconds, settings=settings, id=id, files=files)
        if settings is not None and settings.public is not None:
            SelfRegistration(agent, settings.service, settings.public).setServiceParent(proxy)
        proxy.startService()
        self.addCleanup(lambda: proxy.running and self.cluster.result(proxy.stopService()))
        self.cluster.advance(3)
        return proxy

    def both(self) -> tuple[BuiltinProxy, BuiltinProxy]:
        """Return the proxies of C{db} and of C{web}."""
        db = BuiltinProxySettings("db", Public("10.9.0.1", 8443, ("127.0.0.1", 80)))
        return self.run_proxy(self.db, db), self.run_proxy(
            self.web, BuiltinProxySettings("web", None, (UpstreamPort("db", 8181),))
        )

    def visit(self, data: bytes, port: int = 8181, seconds: float = 2.0) -> Customer:
        """Send data from the program C{web} to a local port, and return the response."""
        customer = Customer()
        connecting = self.web.connect(f"tcp:127.0.0.1:{port}", Factory.forProtocol(lambda: customer))  # type: ignore[arg-type]
        self.cluster.result(connecting)
        assert customer.transport is not None
        customer.transport.write(data)
        self.cluster.advance(seconds)
        return customer

    @slow
    def test_droppedRoots(self) -> None:
        """A drop of old roots ends a call to an instance that has left the catalog and does not close it."""
        db, _ = self.both()
        customer = self.visit(b"hello")
        self.cluster.result(db.stopService())
        self.assertEqual(run_ca(self, self.cluster, self.agent, *LOCK_OUT).status, 0)
        self.cluster.advance(CALLER_SECONDS)
        self.assertTrue(customer.lost)

    def test_callAfterDrop(self) -> None:
        """A connection from after a drop of old roots works."""
        run_ca(self, self.cluster, self.agent, *LOCK_OUT)
        self.both()
        customer = self.visit(b"hello")
        self.assertEqual((customer.heard, customer.lost), (b"HELLO", False))

    def test_reaches(self) -> None:
        """All data is transmitted in both directions; if one side ends, so does the other."""
        self.both()
        customer = self.visit(b"hello")
        self.assertEqual((customer.heard, customer.lost), (b"HELLO", False))
        data = Random(2).randbytes(1 << 20)
        assert customer.transport is not None
        customer.transport.write(data)
        self.cluster.advance(30)
        self.assertEqual(customer.heard, b"HELLO" + data.upper())
        self.db.kill()
        self.cluster.advance(1)
        self.assertTrue(customer.lost)

    def test_redirect(self) -> None:
        """After a redirect, a connection reaches the target, and accepts the certificate of that service."""
        self.run_proxy(self.db, BuiltinProxySettings("db", Public("10.9.0.1", 8443, ("127.0.0.1", 80))))
        self.run_proxy(self.web, BuiltinProxySettings("web", None, (UpstreamPort("old", 8181),)))
        self.write({"Kind": "service-resolver", "Name": "old", "Redirect": {"Service": "db"}})
        self.assertEqual(self.visit(b"hello").heard, b"HELLO")

    def test_intentions(self) -> None:
        """A connection that an intention denies is closed without a response, and the log names the caller."""
        self.both()
        rule = {"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Action": "deny"}]}
        self.assertEqual(self.agent.ask("PUT", "/v1/config", rule).status, 200)
        customer = self.visit(b"hello")
        self.assertEqual((customer.heard, customer.lost), (b"", True))
        self.assertTrue(any("/svc/web may not come in" in line for line in self.logged), self.logged)

    @slow
    def test_required(self) -> None:
        """If the proxy does not support a required restriction, it refuses all connections, and logs the reason."""
        self.both()
        providers = {"Providers": [{"Name": "p"}]}
        extension = {
            "Name": "builtin/lua",
            "Required": True,
            "Arguments": {"ProxyType": "connect-proxy", "Listener": "inbound", "Script": "x"},
        }
        web = {"Name": "web", "Action": "allow"}
        mesh = {"Kind": "mesh", "HTTP": {"SanitizeXForwardedClientCert": True}}
        jwt = {"Kind": "jwt-provider", "Name": "p", "JSONWebKeySet": {"Local": {"JWKS": "eyJrZXlzIjpbXX0="}}}
        self.write(jwt)
        self.write({"Kind": "service-defaults", "Name": "db", "Protocol": "http"})
        for name, entry, why in (
            ("db", {"Kind": "service-intentions", "Name": "db", "JWT": providers, "Sources": [web]}, "token (JWT)"),
            ("*", {"Kind": "service-intentions", "Name": "*", "JWT": providers, "Sources": [web]}, "token (JWT)"),
            ("db", {"Kind": "service-defaults", "Name": "db", "EnvoyExtensions": [extension]}, "builtin/lua"),
            (
                "web",
                {"Kind": "service-defaults", "Name": "web", "EnvoyExtensions": [extension]},
                "outbound connections are refused",
            ),
            ("global", {"Kind": "proxy-defaults", "Name": "global", "EnvoyExtensions": [extension]}, "builtin/lua"),
            ("mesh", mesh, "SanitizeXForwardedClientCert"),
        ):
            before = self.agent.ask("GET", f"/v1/config/{entry['Kind']}/{name}")
            self.assertEqual(self.visit(b"hello").heard, b"HELLO")
            self.write(entry)
            self.logged.clear()
            customer = self.visit(b"hello")
            self.assertEqual((customer.heard, customer.lost), (b"", True), entry)
            self.assertTrue(any(why in line for line in self.logged), (why, self.logged))
            if before.status == 200:
                self.write(before.json())
            else:
                self.assertEqual(self.agent.ask("DELETE", f"/v1/config/{entry['Kind']}/{name}").status, 200)
            self.cluster.advance(1)

    def test_registeredProtocols(self) -> None:
        """
        A proxy refuses connections because of a Lua extension only if its registration gives the service, or the
        upstream, the protocol HTTP. The log names the extension.
        """

        def register(name: str, port: int, **proxy: Any) -> None:
            proxy |= {"DestinationServiceName": name, "LocalServicePort": 80}
            service = {"Kind": "connect-proxy", "Name": f"{name}-proxy", "Port": port, "Proxy": proxy}
            answer = self.agent.ask("PUT", "/v1/agent/service/register", {**service, "Address": "10.9.0.1"})
            self.assertEqual(answer.status, 200, answer.body)
            self.cluster.advance(3)

        for name, listener in (("db", "inbound"), ("web", "outbound")):
            script = {"Name": "builtin/lua", "Arguments": {"Listener": listener, "Script": "x"}}
            self.write({"Kind": "service-defaults", "Name": name, "EnvoyExtensions": [script]})
        upstream, http = {"DestinationName": "db", "LocalBindPort": 8181}, {"protocol": "http"}
        register("db", 8443)
        register("web", 8444, Upstreams=[upstream])
        self.run_proxy(self.db, id="db-proxy")
        self.run_proxy(self.web, id="web-proxy")
        self.assertEqual(self.visit(b"hello").heard, b"HELLO")  # scripts do not apply to TCP
        register("db", 8443, Config=http)
        self.assertEqual(self.visit(b"hello").heard, b"")
        self.assertIn("inbound connections are refused: extension builtin/lua", str(self.logged))
        register("db", 8443)
        register("web", 8444, Upstreams=[{**upstream, "Config": http}])
        self.assertEqual(self.visit(b"hello").heard, b"")
        self.assertIn("outbound connections are refused: extension builtin/lua", str(self.logged))

    def write(self, entry: dict[str, Any]) -> None:
        """Write a configuration entry, and wait until the proxies have it."""
        answer = self.agent.ask("PUT", "/v1/config", entry)
        self.assertEqual(answer.status, 200, answer.body)
        self.cluster.advance(1)

    def test_limits(self) -> None:
        """
        Two proxies connect only if the TLS versions, cipher suites and curves of the C{mesh} entry's two directions
        overlap.
        """
        self.both()
        suite = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"
        old, new = {"TLSMaxVersion": "TLSv1_2", "CipherSuites": [suite]}, {"TLSMinVersion": "TLSv1_3"}
        for incoming, outgoing, heard in (
            (old, {}, b"HELLO"),
            ({}, old, b"HELLO"),
            (new, {}, b"HELLO"),
            (old, new, b""),
            (new, old, b""),
            (old, {**old, "CipherSuites": [suite.replace("256_GCM_SHA384", "128_GCM_SHA256")]}, b""),
            ({"ECDHCurves": ["P-384", "X25519"]}, {"ECDHCurves": ["P-384"]}, b"HELLO"),
            ({"ECDHCurves": ["X25519"]}, {"ECDHCurves": ["P-384"]}, b""),
            (new, {"ECDHCurves": ["P-256"]}, b""),
        ):
            self.write({"Kind": "mesh", "TLS": {"Incoming": incoming, "Outgoing": outgoing}})
            self.assertEqual(self.visit(b"hello").heard, heard, (incoming, outgoing))

    def test_rateLimits(self) -> None:
        """The log says once that rate limits have no effect."""
        self.both()
        for rate in (1, 2):
            limits = {"InstanceLevel": {"RequestsPerSecond": rate}}
            self.write({"Kind": "service-defaults", "Name": "db", "Protocol": "http", "RateLimits": limits})
        self.assertEqual(sum("RateLimits have no effect" in line for line in self.logged), 1)

    def test_fullHouse(self) -> None:
        """
        A proxy with a limit of two connections refuses the third and logs why. After one has ended, it accepts the
        next.
        """
        db = BuiltinProxySettings("db", Public("10.9.0.1", 8443, ("127.0.0.1", 80), connections_max=2))
        self.run_proxy(self.db, db)
        self.run_proxy(self.web, BuiltinProxySettings("web", None, (UpstreamPort("db", 8181),)))
        first, *others = (self.visit(b"a") for _ in range(3))
        self.assertEqual([one.heard for one in (first, *others)], [b"A", b"A", b""])
        self.assertTrue(any("max_inbound_connections" in line for line in self.logged), self.logged)
        assert first.transport is not None
        first.transport.loseConnection()
        self.cluster.advance(1)
        self.assertEqual(self.visit(b"a").heard, b"A")

    def test_openFiles(self) -> None:
        """A listener accepts only as many connections as its share of the file descriptors allows."""
        self.run_proxy(self.db, BuiltinProxySettings("db", Public("10.9.0.1", 8443, ("127.0.0.1", 80))))
        self.run_proxy(
            self.web, BuiltinProxySettings("web", None, (UpstreamPort("db", 8181), UpstreamPort("db", 8182))), files=16
        )
        self.assertEqual([self.visit(b"a").heard for _ in range(3)], [b"A", b"A", b""])

    def test_strangers(self) -> None:
        """
        A proxy closes the connection of a client that sends plain text or nothing, and the client gets no reply from
        the service.
        """
        self.both()
        for data in (b"hello", b""):
            customer = Customer()
            factory: Any = Factory.forProtocol(lambda customer=customer: customer)
            self.cluster.result(self.web.connect("tcp:10.9.0.1:8443", factory))
            assert customer.transport is not None
            customer.transport.write(data)
            self.cluster.advance(12)
            self.assertTrue(customer.lost)
            self.assertNotIn(b"HELLO", customer.heard)

    def test_impostor(self) -> None:
        """If the server has the certificate of another service, no data is sent."""
        self.run_proxy(self.db, BuiltinProxySettings("other", Public("10.9.0.1", 8443, ("127.0.0.1", 80))))
        proxy = {"DestinationServiceName": "db"}
        lie = {"Kind": "connect-proxy", "Name": "db-proxy", "Address": "10.9.0.1", "Port": 8443, "Proxy": proxy}
        self.assertEqual(self.agent.ask("PUT", "/v1/agent/service/register", lie).status, 200)
        self.run_proxy(self.web, BuiltinProxySettings("web", None, (UpstreamPort("db", 8181),)))
        customer = self.visit(b"hello")
        self.assertEqual((customer.heard, customer.lost), (b"", True))
        self.assertTrue(any("/svc/other answers instead of" in line for line in self.logged), self.logged)

    def test_nobodyThere(self) -> None:
        """Without an instance, or if its program does not listen, the connection ends."""
        db, _ = self.both()
        self.cluster.result(db.stopService())
        self.cluster.advance(1)  # until the other proxy has heard of it
        self.assertTrue(self.visit(b"hello").lost)
        self.assertIn("no healthy instances found", self.logged)
        self.run_proxy(self.db, BuiltinProxySettings("db", Public("10.9.0.1", 8443, ("127.0.0.1", 81))))
        self.assertTrue(self.visit(b"hello").lost)
        self.assertTrue(any("10.9.0.1:81" in line or "127.0.0.1:81" in line for line in self.logged), self.logged)

    def test_registration(self) -> None:
        """A proxy opens and closes its upstream ports as its registration changes, and an open port carries traffic."""
        self.run_proxy(self.db, BuiltinProxySettings("db", Public("10.9.0.1", 8443, ("127.0.0.1", 80))))
        proxy: dict[str, Any] = {"DestinationServiceName": "web"}
        sidecar = {"Kind": "connect-proxy", "Name": "web-proxy", "Port": 8443, "Proxy": proxy}
        for ports in ([8181], [8182], []):
            proxy["Upstreams"] = [{"DestinationName": "db", "LocalBindPort": port} for port in ports]
            self.assertEqual(self.agent.ask("PUT", "/v1/agent/service/register", sidecar).status, 200)
            if ports == [8181]:
                self.run_proxy(self.web, id="web-proxy")
            self.cluster.advance(1)
            self.assertEqual([port for port in (8181, 8182) if self.web.port_at("TCP", "127.0.0.1", port)], ports)
            for port in ports:
                self.assertEqual(self.visit(b"a", port).heard, b"A")

    @slow
    def test_formerService(self) -> None:
        """After a proxy is registered for another service, a deny still closes the connections of the former one."""
        proxy = {"DestinationServiceName": "db", "LocalServicePort": 80}
        sidecar = {"Kind": "connect-proxy", "Name": "sidecar", "Address": "10.9.0.1", "Port": 8443, "Proxy": proxy}
        self.agent.ask("PUT", "/v1/agent/service/register", sidecar)
        self.run_proxy(self.db, id="sidecar")
        self.run_proxy(self.web, BuiltinProxySettings("web", None, (UpstreamPort("db", 8181),)))
        customer = self.visit(b"hello")
        proxy["DestinationServiceName"] = "other"
        self.agent.ask("PUT", "/v1/agent/service/register", sidecar)
        self.cluster.advance(3)
        self.assertEqual((customer.heard, customer.lost), (b"HELLO", False))
        self.write({"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Action": "deny"}]})
        self.cluster.advance(3)
        self.assertTrue(customer.lost)

    def test_defaults(self) -> None:
        """
        Until a proxy has received C{proxy-defaults}, only its upstreams listen. Its public listener then opens at that
        entry's address, although the agent has not merged the entry into the registration.
        """
        self.patch(ServiceEntries, "_start_query", lambda entries, registration: None)
        entry = {"Kind": "proxy-defaults", "Name": "global", "Config": {"bind_address": "127.0.0.1"}}
        proxy = {"DestinationServiceName": "web", "Upstreams": [{"DestinationName": "db", "LocalBindPort": 8181}]}
        sidecar = {"Kind": "connect-proxy", "Name": "web-proxy", "Address": "10.9.0.2", "Port": 8443, "Proxy": proxy}
        for path, body in (("/v1/config", entry), ("/v1/agent/service/register", sidecar)):
            self.assertEqual(self.agent.ask("PUT", path, body).status, 200)
        released: Deferred[None] = Deferred()
        self.delay("proxy-defaults", released)

        def listening() -> list[bool]:
            places = (("127.0.0.1", 8181), ("127.0.0.1", 8443), ("10.9.0.2", 8443))
            return [bool(self.web.port_at("TCP", *place)) for place in places]

        self.run_proxy(self.web, id="web-proxy")
        self.cluster.advance(20)
        self.assertEqual(listening(), [True, False, False])
        self.assertEqual(sum("not known yet" in error for error in self.logged), 1)
        released.callback(None)
        self.cluster.advance(1)
        self.assertEqual(listening(), [True, True, False])

    def delay(self, kind: str, released: Deferred[None]) -> None:
        """Let the agent hold back the subscriptions of one kind."""
        read = SubscriptionReader.read

        async def read_late(reader: SubscriptionReader, wanted: Any, min_index: int) -> Any:
            if wanted.kind == kind and not released.called:
                waiting: Deferred[None] = Deferred()  # the end of a stream cancels only this one
                released.addCallback(lambda _: None if waiting.called else waiting.callback(None))
                await waiting
            return await read(reader, wanted, min_index)

        self.patch(SubscriptionReader, "read", read_late)

    def test_withoutIntentions(self) -> None:
        """
        Until a proxy has received its intentions, only its upstreams listen, although the default is to allow. Its
        public listener opens when they arrive.
        """
        proxy = {"DestinationServiceName": "web", "Upstreams": [{"DestinationName": "db", "LocalBindPort": 8181}]}
        sidecar = {"Kind": "connect-proxy", "Name": "web-proxy", "Address": "10.9.0.2", "Port": 8443, "Proxy": proxy}
        self.assertEqual(self.agent.ask("PUT", "/v1/agent/service/register", sidecar).status, 200)
        released: Deferred[None] = Deferred()
        self.delay("intentions", released)

        def listening() -> list[bool]:
            return [bool(self.web.port_at("TCP", *place)) for place in (("127.0.0.1", 8181), ("10.9.0.2", 8443))]

        self.run_proxy(self.web, id="web-proxy")
        self.cluster.advance(20)
        self.assertEqual(listening(), [True, False])
        released.callback(None)
        self.cluster.advance(1)
        self.assertEqual(listening(), [True, True])

    def test_metrics(self) -> None:
        """Each proxy sends the connections and bytes of its listeners to the address in its registration."""
        lines: list[str] = []

        class Statsd(DatagramProtocol):
            def datagramReceived(self, datagram: bytes, addr: Any) -> None:
                lines.extend(datagram.decode().splitlines())

        self.cluster.result(self.db.datagrams("udp:8125:interface=0.0.0.0", Statsd()))
        telemetry = {"statsd_address": "10.9.0.1:8125", "disable_hostname": True}
        for name, network, port in (("db", self.db, 80), ("web", self.web, 81)):
            proxy = {
                "DestinationServiceName": name,
                "LocalServicePort": port,
                "Config": {"telemetry": telemetry},
                "Upstreams": [{"DestinationName": "db", "LocalBindPort": 8181}] if name == "web" else [],
            }
            sidecar = {"Kind": "connect-proxy", "Name": f"{name}-proxy", "Port": 8443, "Proxy": proxy}
            sidecar["Address"] = {"db": "10.9.0.1", "web": "10.9.0.2"}[name]
            self.assertEqual(self.agent.ask("PUT", "/v1/agent/service/register", sidecar).status, 200)
            self.run_proxy(network, id=f"{name}-proxy")
        self.visit(b"hello")
        self.cluster.advance(10)
        self.assertIn("consul.proxy.web.upstream.conns.web.service.db:1.000000|g", lines)
        self.assertIn("consul.proxy.db.inbound.conns.db:1.000000|g", lines)
        for metric in ("web.upstream.rx_bytes.web.service.db", "db.inbound.rx_bytes.db", "db.inbound.tx_bytes.db"):
            self.assertIn(f"consul.proxy.{metric}:5.000000|c", lines)
        self.web.kill()
        self.cluster.advance(10)
        self.assertIn("consul.proxy.db.inbound.conns.db:0.000000|g", lines)

    def test_wrongTelemetry(self) -> None:
        """A wrong address for metrics is logged, and the proxy runs without."""
        for value, problem in (("127.0.0.1:8125", "object"), ({"statsd_address": 8125}, "statsd_address")):
            public = Public("10.9.0.1", 8443, ("127.0.0.1", 80))
            proxy = self.run_proxy(self.db, BuiltinProxySettings("db", public, telemetry=value))
            self.assertTrue(self.db.port_at("TCP", "10.9.0.1", 8443))
            self.assertRegex("\n".join(self.logged), f"telemetry: .*{problem}")
            self.cluster.result(proxy.stopService())

    def test_busyPort(self) -> None:
        """A port that is in use is opened as soon as it is free."""
        port = self.cluster.result(self.web.listen("tcp:8181:interface=127.0.0.1", Factory.forProtocol(Program)))
        self.both()
        self.cluster.result(port.stopListening())
        self.cluster.advance(RETRY_SECONDS)
        self.assertEqual(self.visit(b"a").heard, b"A")

    @slow
    def test_renewed(self) -> None:
        """Certificates are renewed while the proxies run, and new connections use them."""
        db, _ = self.both()
        before = db._admission.options.options
        self.cluster.advance(3500)
        self.assertIsNot(db._admission.inbound.present()[0].incoming, before)
        self.assertEqual(self.visit(b"a").heard, b"A")

    def test_agentAway(self) -> None:
        """Proxies that start while their agent is down carry traffic after the agent has started."""
        self.cluster.result(self.agent.stop())
        self.both()
        self.agent.start()
        self.cluster.advance(200)
        self.assertEqual(self.visit(b"a").heard, b"A")

    def test_found(self) -> None:
        """
        A running proxy is registered with a passing check, and registers again after it was deregistered. When it
        stops, its registration is removed.
        """
        db, _ = self.both()
        for _ in range(2):
            (found,) = self.agent.ask("GET", "/v1/health/connect/db?passing").json()
            self.assertEqual((found["Service"]["ID"], found["Service"]["Port"]), ("db-proxy", 8443))
            self.agent.ask("PUT", "/v1/agent/service/deregister/db-proxy")
            self.cluster.advance(11)
        self.cluster.result(db.stopService())
        self.cluster.advance(1)
        self.assertEqual(self.agent.ask("GET", "/v1/health/connect/db").json(), [])

    def test_anonymous(self) -> None:
        """TLS without a client certificate is refused."""
        self.both()
        customer = Customer()
        from twisted.protocols.tls import TLSMemoryBIOFactory

        inner: Any = Factory.forProtocol(lambda: customer)  # type: ignore[arg-type]
        factory = TLSMemoryBIOFactory(ClientTLS(verify=False).creator(None), True, inner, self.cluster.clock)
        self.cluster.result(self.web.connect("tcp:10.9.0.1:8443", factory))
        assert customer.transport is not None
        customer.transport.write(b"hello")
        self.cluster.advance(2)
        self.assertEqual((customer.heard, customer.lost), (b"", True))
