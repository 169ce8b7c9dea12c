"""The endpoints of the mesh, at a client agent in memory, with ACLs that deny by default."""

from random import Random

from twisted.internet.defer import CancelledError
from twisted.internet.endpoints import clientFromString, serverFromString
from twisted.internet.error import CannotListenError
from twisted.internet.protocol import Factory
from twisted.internet.testing import MemoryReactorClock
from twisted.protocols import amp
from twisted.trial.unittest import SynchronousTestCase
from zope.interface.verify import verifyObject

from tests import slow
from tests.agent.certificates.lockout import LOCK_OUT, run_ca
from tests.agent.cluster.memory_mesh import ACL
from tests.client.mesh_programs import Capitals, Greeter, Keeping, ProgramsTestCase, Recorder
from txconsul.cli.proxy.local_agent import ProxyAgent
from txconsul.cli.proxy.proxy import BuiltinProxy
from txconsul.cli.proxy.registration import SelfRegistration
from txconsul.cli.proxy.settings import BuiltinProxySettings, Public, UpstreamPort
from txconsul.client import IMeshTransport
from txconsul.client.mesh.accepting import ADMISSION_SECONDS
from txconsul.client.mesh.data_plane import UNUSED_SECONDS
from txconsul.errors import Unavailable
from txconsul.net.http_client.agent_settings import ClientSettings


class WhoAmI(amp.Command):
    response = ((b"name", amp.Unicode()),)


class Naming(amp.AMP):
    @WhoAmI.responder
    def name(self):
        verifyObject(IMeshTransport, self.transport)
        return {"name": f"{self.transport.caller} of {self.transport.caller_datacenter}"}


@slow
class EndpointTests(ProgramsTestCase):
    def test_amp(self):
        """Twisted's AMP works unchanged over the mesh, and the server learns the caller's service and datacenter."""
        self.serve(protocol=Naming)
        caller = self.call(protocol=amp.AMP)
        self.assertEqual(self.cluster.result(caller.callRemote(WhoAmI)), {"name": "web of dc1"})

    def test_registration(self):
        """
        Listening registers a native mesh instance with a check. Stopping deregisters it first, and the port accepts
        connections until the drain time is over.
        """
        port, _ = self.serve(drain=5)
        (row,) = self.ask("GET", "health/connect/db?passing").json()
        self.assertEqual((row["Service"]["Address"], row["Service"]["Connect"]), ("10.9.0.1", {"Native": True}))
        self.assertIn("service:db-10.9.0.1-8443", [check["CheckID"] for check in row["Checks"]])
        self.failureResultOf(self.listen("db", 8443, Factory()), CannotListenError)
        self.claim("db", 8443)
        stopping = port.stopListening()
        self.assertWorks()
        self.assertEqual(self.ask("GET", "agent/services").json(), {})
        self.cluster.result(stopping)
        self.assertNoConnection("connection refused")

    def test_deniedAfterStop(self):
        """A connection outlasts its port, but not a new deny."""
        port, _ = self.serve()
        caller = self.call()
        self.cluster.result(port.stopListening())
        self.cluster.advance(2 * UNUSED_SECONDS)
        self.assertFalse(caller.is_lost)
        self.deny("web", "db")
        self.cluster.advance(3)
        self.assertTrue(caller.is_lost)

    def test_lastConnectionAfterStop(self):
        """The subscriptions of a stopped port end with its last connection."""
        port, _ = self.serve()
        caller = self.call()
        self.cluster.result(port.stopListening())
        caller.transport.loseConnection()
        self.cluster.advance(1)
        self.assertFalse(port._admission.running)

    def test_strangers(self):
        """No protocol is made for a caller that is denied, has no TLS, or is silent."""
        _, made = self.serve()
        self.assertRefused("run: txconsul intention create other db", self.endpoint(source="other"))
        callers = [self.call_without_tls(), self.call_without_tls(protocol=Recorder)]
        self.cluster.advance(ADMISSION_SECONDS)
        self.assertEqual(([caller.is_lost for caller in callers], made), ([True, True], []))

    def test_earlyData(self):
        """What a caller sends before it is authorized arrives when the protocol reads, also if the caller has left."""

        class Leaving(Greeter):
            def connectionMade(self):
                super().connectionMade()
                self.transport.loseConnection()

        class Pausing(Recorder):
            def connectionMade(self):
                self.transport.pauseProducing()

        _, made = self.serve(protocol=Pausing)
        self.call(protocol=Leaving)
        self.assertEqual(made[0].heard, b"")
        made[0].transport.resumeProducing()
        self.cluster.advance(1)
        self.assertEqual((made[0].heard, made[0].is_lost), (b"hello", True))

    def test_wrongService(self):
        """Another service gets no byte, even if only the case of its name differs. The next instance is tried."""
        self.tokens["DB"] = ACL["tokens"]["initial_management"]
        wrong = [self.serve("other", 1001)[1], self.serve("DB", 1002)[1]]
        self.claim("db", 1001)
        self.claim("db", 1003)
        self.assertNoConnection("/svc/other answers instead of /ns/default/dc/dc1/svc/db")
        self.serve()
        for _ in range(6):
            self.assertWorks()
        self.assertEqual(b"".join(protocol.heard for made in wrong for protocol in made), b"")

    def test_terminatingGateway(self):
        """The error names a terminating gateway, but only for a linked service without an instance in the mesh."""
        self.write("terminating-gateway", "out", Services=[{"Name": "db"}])
        gateway = {"Kind": "terminating-gateway", "Service": "out", "Port": 8444}
        self.ask("PUT", "catalog/register", {"Node": "other", "Address": "10.9.0.1", "Service": gateway})
        ways = {}, {"consistency": "stale"}, {"routing": True}
        for more in ways:
            self.assertNoConnection("db is behind a terminating gateway", self.endpoint(**more))
            self.assertNoConnection("has no healthy instance", self.endpoint("cache", **more))
        self.serve()
        for more in ways:
            self.assertWorks(self.endpoint(**more))

    def test_wrongTrustDomain(self):
        """Each side refuses a certificate with the right name and root that is not of its own trust domain."""
        port, made = self.serve()
        port._admission.inbound.present()[0].trust_domain = "other.consul"
        self.assertRefused("/svc/web is not a service of the trust domain", endpoint := self.endpoint())
        endpoint._source.credentials(endpoint._subscriber.view()).trust_domain = "other.consul"
        self.assertNoConnection("/svc/db is not a service of the trust domain", endpoint)
        self.assertEqual(made, [])

    def test_arguments(self):
        """
        A mesh endpoint connects with the options C{tag}, C{near}, C{datacenter} and C{max_age}, and fails for a tag
        that no instance has. A connection attempt can be cancelled.
        """
        self.serve(tags=["v2"])
        self.assertWorks(self.endpoint(tag="v2", near="_agent"))
        self.assertWorks(self.endpoint(datacenter="dc1", max_age=5))
        self.assertNoConnection("tag=v1 has no healthy instance", self.endpoint(tag="v1"))
        connecting = self.endpoint().connect(Factory())
        connecting.cancel()
        self.failureResultOf(connecting, CancelledError)

    def test_restrictions(self):
        """
        Connections are refused above C{MaxInboundConnections}, and while a config entry requires what only Envoy can
        enforce: HTTP permissions, a JWT, an extension or a custom listener.
        """
        self.serve()
        self.write("proxy-defaults", "global", Config={"protocol": "http"})
        self.write("jwt-provider", "p", JSONWebKeySet={"Local": {"JWKS": "eyJrZXlzIjpbXX0="}})
        web, paths = {"Name": "web", "Action": "allow"}, [{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]
        arguments = {"ProxyType": "connect-proxy", "Listener": "inbound", "Script": "x"}
        lua = [{"Name": "builtin/lua", "Required": True, "Arguments": arguments}]
        for kind, name, fields, reason in (
            ("service-defaults", "db", {"MaxInboundConnections": 1}, "max_inbound_connections"),
            ("service-intentions", "db", {"Sources": [{"Name": "web", "Permissions": paths}]}, "L7 intention"),
            ("service-intentions", "db", {"Sources": [web], "JWT": {"Providers": [{"Name": "p"}]}}, "token (JWT)"),
            ("service-defaults", "db", {"EnvoyExtensions": lua}, "inbound connections are refused"),
            ("proxy-defaults", "global", {"Config": {"envoy_public_listener_json": "{}"}}, "no incoming connections"),
        ):
            self.assertWorks()
            self.write(kind, name, **fields)
            self.cluster.advance(1)
            self.assertRefused(reason)
            self.ask("DELETE", f"config/{kind}/{name}")
            self.cluster.advance(1)
        self.write("service-defaults", "web", EnvoyExtensions=lua)
        self.cluster.advance(1)
        self.assertNoConnection("outbound connections are refused")

    def test_permissions(self):
        """Each missing permission is named, and used as soon as it is granted."""
        policy = self.ask("PUT", "acl/policy", {"Name": "p", "Rules": ""}).json()["ID"]
        token = self.ask("PUT", "acl/token", {"Policies": [{"ID": policy}]}).json()["SecretID"]
        self.tokens, rules = {"db": token, "web": token}, ""
        _, made = self.serve()
        self.assertTrue(self.logged("'service:write' on \"db\""), self.log)
        self.assertEqual((self.call_without_tls(protocol=Recorder).is_lost, made), (True, []))
        endpoint = self.endpoint()
        for missing, rule in (
            ("'service:write' on \"web\"", 'service "web" { policy = "write" }'),
            ("'service:read' on \"db\"", 'service "db" { policy = "write" }'),
            ("'node:read'", 'node_prefix "" { policy = "read" }'),
        ):
            self.assertNoConnection(missing, endpoint)
            rules += f"{rule}\n"
            self.ask("PUT", f"acl/policy/{policy}", {"Name": "p", "Rules": rules})
            self.cluster.advance(45)
        self.assertWorks(endpoint)

    def test_rotation(self):
        """Both sides use the certificates of a new root, and open connections stay."""
        _, made = self.serve()
        first = self.call(endpoint := self.endpoint())
        config = {"PrivateKeyType": "ec", "PrivateKeyBits": 384}
        self.ask("PUT", "connect/ca/configuration", {"Provider": "consul", "Config": config})
        self.cluster.advance(60)
        second = self.call(endpoint)
        for protocols in ((first, second), made):
            self.assertNotEqual(*(one.transport.getPeerCertificate().to_cryptography().issuer for one in protocols))
        first.transport.write(b" again")
        self.cluster.advance(1)
        self.assertEqual((first.heard, second.heard), (b"HELLO AGAIN", b"HELLO"))

    def test_droppedRoots(self):
        """A server closes the connections from before a drop of old roots, and accepts new ones."""
        self.serve()
        first = self.call(endpoint := self.endpoint())
        outcome = run_ca(self, self.cluster, self.agent, *LOCK_OUT, token=ACL["tokens"]["agent"])
        self.assertEqual((outcome.status, first.is_lost), (0, True))
        self.assertWorks(endpoint)

    def test_whenRegistered(self):
        """A call works as soon as the port's Deferred has fired, also if the program has started before its agent."""
        endpoint, _ = self.endpoint(), self.token("db")
        self.agent.kill()
        port = self.successResultOf(self.listen("db", 8443, Keeping(Capitals)))
        self.addCleanup(lambda: self.cluster.result(port.stopListening()))
        registered = port.when_registered()
        self.cluster.advance(3)
        self.assertNoResult(registered)
        self.agent.start()
        self.cluster.result(registered)
        self.assertWorks(endpoint)
        self.successResultOf(port.when_registered())

    def test_stoppedBeforeRegistration(self):
        """The wait for the registration can be cancelled, and fails if the port is stopped first."""
        port = self.successResultOf(self.listen("db", 8443, Keeping(Capitals)))
        cancelled, waiting = port.when_registered(), port.when_registered()
        cancelled.cancel()
        self.cluster.result(port.stopListening())
        self.failureResultOf(cancelled, CancelledError)
        self.failureResultOf(waiting, Unavailable)

    def test_withoutServers(self):
        """Programs restart during an outage, and then their agent too. The intentions still apply."""
        ports = [self.serve()[0], self.serve("web", 8444)[0]]
        self.assertWorks()
        self.assertRefused("/svc/db may not come in", self.endpoint("web", "db"))
        self.cluster.advance(10)
        self.cluster["server1"].kill()
        for restarts_agent in (False, True, False, True):
            for port in ports:
                self.cluster.result(port.stopListening())
            if restarts_agent:
                self.cluster.result(self.agent.stop())
                self.agent.start()
            self.cluster.advance(40)
            ports = [self.serve()[0], self.serve("web", 8444)[0]]
            self.cluster.advance(10)
            self.assertWorks()
            self.assertRefused("/svc/db may not come in", self.endpoint("web", "db"))

    def test_firstReadsStored(self):
        """A server that has run for only a few seconds starts again after its agent has restarted without servers."""
        port, _ = self.serve()
        self.cluster["server1"].kill()
        self.cluster.result(port.stopListening())
        self.cluster.advance(2 * UNUSED_SECONDS)  # the process forgets what it has had
        self.cluster.result(self.agent.stop())
        self.agent.start()
        self.cluster.advance(40)
        port, _ = self.serve()
        self.cluster.advance(10)
        self.assertFalse(port._admission.refusal())

    def test_routesWithoutServers(self):
        """A new caller follows a redirect although its agent has restarted during an outage."""
        ports = [self.serve("other")[0], self.serve("web", 8444)[0]]
        self.write("service-resolver", "db", Redirect={"Service": "other"})
        self.ask("PUT", "connect/intentions/exact?source=web&destination=other", {"Action": "allow"})
        self.assertWorks()
        self.cluster.advance(10)
        self.cluster["server1"].kill()
        for port in ports:
            self.cluster.result(port.stopListening())
        self.cluster.advance(2 * UNUSED_SECONDS)  # the process forgets what it has had
        self.cluster.result(self.agent.stop())
        self.agent.start()
        self.cluster.advance(40)
        self.serve("other")
        self.serve("web", 8444)
        self.cluster.advance(10)
        self.assertWorks()

    def test_storedDataEnds(self):
        """After a deregistration, the agent keeps the private key only until a server responds."""
        port, _ = self.serve()
        self.assertIn(b"PRIVATE KEY", b"".join(self.agent.cache_disk.contents.values()))
        self.cluster.result(port.stopListening())
        self.deny("web", "db")
        self.assertNotIn(b"PRIVATE KEY", b"".join(self.agent.cache_disk.contents.values()))

    def test_sameIDAsInEarlierRelease(self):
        """The instance that a killed server of 0.6.0 has left is removed. That of another address stays."""
        for number, address in ((8443, "10.9.0.1"), (8444, "10.9.0.2")):
            former = {"ID": f"db-{number}", "Name": "db", "Address": address, "Port": number}
            self.ask("PUT", "agent/service/register", {**former, "Connect": {"Native": True}})
            self.serve(number=number)
        self.assertEqual(
            sorted(self.ask("GET", "agent/services").json()), ["db-10.9.0.1-8443", "db-10.9.0.1-8444", "db-8444"]
        )

    def test_builtinProxy(self):
        """A native client calls a sidecar, whose program is its upstream, a native server."""
        _, made = self.serve()
        public = Public("10.9.0.1", 9001, ("127.0.0.1", 9002))
        agent = ProxyAgent(self.host, ClientSettings(f"{self.agent.address}:8500", token=ACL["tokens"]["agent"]))
        settings = BuiltinProxySettings("web", public, (UpstreamPort("db", 9002),))
        proxy = BuiltinProxy(agent, Random(1), self.host.clock.seconds, settings=settings)
        SelfRegistration(agent, "web", public).setServiceParent(proxy)
        proxy.startService()
        self.addCleanup(lambda: self.cluster.result(proxy.stopService()))
        self.cluster.advance(4)
        self.assertWorks(self.endpoint("web"))
        self.assertEqual(made[0].transport.caller, "web")


class StringTests(SynchronousTestCase):
    def test_server(self):
        """The inner endpoint gets its arguments, and binds without an agent. The port stops with the reactor."""
        reactor = MemoryReactorClock()
        port = self.successResultOf(serverFromString(reactor, r"mesh:web:tcp6:8443:interface=\:\:1").listen(Factory()))
        self.assertEqual((port.getHost().host, port.registration.id), ("::1", "web-::1-8443"))
        ((stop, _, _),) = reactor.triggers["before"]["shutdown"]
        stop()
        reactor.pump([0, 0, 0])
        self.assertEqual(reactor.getDelayedCalls(), [])

    def test_invalid(self):
        """A C{mesh:} endpoint string that lacks a required part raises a L{ValueError} that shows the right form."""
        for parse, text in (
            *((serverFromString, text) for text in ("mesh", "mesh:web", "mesh:tcp:8443")),
            *((clientFromString, text) for text in ("mesh:db", "mesh:source=web")),
        ):
            self.assertIn("as in mesh:", str(self.assertRaises(ValueError, parse, MemoryReactorClock(), text)))

    def test_unusable(self):
        """An endpoint without an IP address fails when it is parsed, so that the program does not start."""
        for text in ("mesh:web:unix:socket", "mesh:web:ssl:8443"):
            self.assertIn(
                "an IP address", str(self.assertRaises(ValueError, serverFromString, MemoryReactorClock(), text))
            )

    def test_instance(self):
        """
        The C{id}, C{address}, C{tags} and C{meta} of a C{mesh:} server string go into the instance's registration.
        """
        text = "mesh:web:tcp:8443:id=blue:address=10.0.0.9:tags=a,b:meta=version=2,team=shop"
        port = self.successResultOf(serverFromString(MemoryReactorClock(), text).listen(Factory()))
        expected = {"ID": "blue", "Address": "10.0.0.9", "Tags": ["a", "b"], "Meta": {"version": "2", "team": "shop"}}
        self.assertEqual({name: port.registration._definition[name] for name in expected}, expected)

    def test_invalidArguments(self):
        """A C{mesh:} string is refused if a C{meta} entry has no value, or if C{routing} is not a boolean."""
        self.assertRaises(ValueError, serverFromString, MemoryReactorClock(), "mesh:web:tcp:8443:meta=version")
        self.assertRaises(ValueError, clientFromString, MemoryReactorClock(), "mesh:db:source=web:routing=maybe")
