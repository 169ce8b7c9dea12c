"""C{connect ca replace-key} and C{distrust} in whole clusters in memory."""

import json
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.auto_config.datacenter import DatacenterTestCase
from tests.agent.certificates.lockout import LOCK_OUT, ROOT, LastingEnvoy, LockoutTestCase, run_ca
from tests.agent.cluster.envoys import Stream
from tests.agent.grpc_services.messages import registration
from tests.agent.secure.operated import OperatedTestCase
from tests.cli.invoking import FakeAgent, answer, invoke
from txconsul.agent.pools.tags import BUILD
from txconsul.cli.commands.mesh import ca_rotation
from txconsul.connect.ca.signing import new_key
from txconsul.connect.proxies.envoy_protobuf import LISTENER, SECRET
from txconsul.features.envoy.xds_stream import XDSStream
from txconsul.records.mesh.closing_mark import closing_mark
from txconsul.serf.queries import SerfQueries

SOON = "-timeout=50s"


def with_build(agent, build):
    """Let a running agent announce another program."""
    for pool in filter(None, (agent.agent.pools.lan, agent.agent.pools.wan)):
        pool.change_tags({**pool.tags, "build": build})


class OlderLeaderTests(SynchronousTestCase):
    def test_named(self):
        """If the servers lack the method, the command finds the older ones among the members, and makes no key."""
        builds = {"old": "1.21.4:abcdef12", "new": BUILD}
        members = [{"Name": name, "Status": 1, "Tags": {"role": "consul", "build": builds[name]}} for name in builds]
        responses = {
            "GET /v1/connect/ca/rotation": answer("rpc: can't find method ConnectCA.RotationProgress", 500),
            "GET /v1/agent/members": answer(json.dumps(members)),
        }
        outcome = invoke("connect", "ca", *LOCK_OUT, agent=FakeAgent(responses))
        self.assertEqual((outcome.status, outcome.err.rpartition(": ")[2]), (1, "old\n"))


@slow
class OneDatacenterTests(LockoutTestCase):
    def setUp(self):
        self.start()

    def configure(self, **settings):
        present = self.do(self.server, "GET", "connect/ca/configuration")
        self.do(self.server, "PUT", "connect/ca/configuration", present | {"Config": present["Config"] | settings})

    def test_lockedOut(self):
        """A proxy refuses the certificate of a deleted token afterwards, and accepts its own."""
        envoy, stolen = self.sidecar(self.client), self.stolen(self.client)
        self.assertTrue(envoy.accepts(stolen))
        self.assertRegex(self.ca(*LOCK_OUT), r"Renewing certificates\. Ready agents: dc1 [01] of 2\n  dc1: client1: ")
        self.assertEqual((envoy.accepts(stolen), envoy.accepts(envoy.chain)), (False, True))

    def test_connectionsClosedOnce(self):
        """Envoy drains its listener for a drop, but neither for a repeated command nor for a later new key."""
        envoy = self.sidecar(self.client)
        self.ca(*LOCK_OUT)
        self.assertRegex(name := envoy.incoming, r"roots@\d+")
        self.assertIn("No old root was left", self.ca("distrust"))
        self.ca("replace-key")
        self.cluster.advance(5)
        self.assertEqual((envoy.incoming, len(envoy.roots)), (name, 2))

    def test_outgoingConnectionsClosed(self):
        """A drop changes the listener of an upstream, so that Envoy drains calls to instances with old certificates."""
        self.register(self.client, "web", Proxy={"Upstreams": [{"DestinationName": "db", "LocalBindPort": 9000}]})
        envoy = LastingEnvoy(self.cluster, self.client, "web-sidecar-proxy", ROOT)
        self.ca("replace-key")
        self.cluster.advance(40)
        before = envoy.has[LISTENER]["db:127.0.0.1:9000"]
        self.ca("distrust")
        self.assertNotEqual(envoy.has[LISTENER]["db:127.0.0.1:9000"], before)

    def test_ownListenerChanged(self):
        """A drop also changes the listener of C{envoy_listener_json}, which keeps its own metadata."""
        own = {
            "@type": LISTENER,
            "name": "own",
            "address": {"socket_address": {"address": "127.0.0.1", "port_value": 9000}},
            "metadata": {"filter_metadata": {"team": {"name": "shop"}}},
        }
        upstream = {"DestinationName": "db", "LocalBindPort": 9000, "Config": {"envoy_listener_json": json.dumps(own)}}
        self.register(self.client, "web", Proxy={"Upstreams": [upstream]})
        envoy = LastingEnvoy(self.cluster, self.client, "web-sidecar-proxy", ROOT)
        self.ca("replace-key")
        self.cluster.advance(40)
        self.assertNotIn("txconsul", str(envoy.has[LISTENER]["own"]))
        self.ca("distrust")
        self.assertRegex(str(envoy.has[LISTENER]["own"]), "shop.*closing_mark|closing_mark.*shop")

    def test_twoKeys(self):
        """One C{distrust} drops the roots of two replacements."""
        self.ca("replace-key")
        self.ca("replace-key")
        self.assertEqual(len(self.roots()), 3)
        self.ca("distrust")
        self.assertEqual(len(self.roots()), 1)

    def test_markRises(self):
        """The closing mark rises even if the request has a lower one."""
        for expected in (7, 8):
            self.ca("replace-key")
            [active] = [root["ID"] for root in self.roots() if root["Active"]]
            self.do(self.client, "PUT", "connect/ca/distrust", {"RootID": active, "ClosingMark": 7})
            self.assertEqual([closing_mark(root["Name"]) for root in self.roots()], [expected])

    def test_otherRootID(self):
        """A drop that names a replaced root is refused."""
        [old] = self.roots()
        self.ca("replace-key")
        self.assertIn("RootID", self.do(self.client, "PUT", "connect/ca/distrust", {"RootID": old["ID"]}, status=400))

    def test_configuredKey(self):
        """A configured C{PrivateKey} is removed, so that its certificates are locked out too."""
        self.configure(PrivateKey=new_key("ec", 256, Random(1).randbytes)[1])
        self.cluster.advance(2)
        envoy, stolen = self.sidecar(self.client), self.stolen(self.client)
        self.ca(*LOCK_OUT)
        self.assertFalse(envoy.accepts(stolen))
        self.assertNotIn("PrivateKey", self.do(self.server, "GET", "connect/ca/configuration")["Config"])

    def test_sameKey(self):
        """C{distrust} refuses at once if an old root has the key of the active one."""
        self.configure(PrivateKey=new_key("ec", 256, Random(1).randbytes)[1])
        self.configure(PrivateKeyBits=384)
        self.assertIn("shares a key", self.ca("distrust", status=1))
        [active] = [root["ID"] for root in self.roots() if root["Active"]]
        self.do(self.client, "PUT", "connect/ca/distrust", {"RootID": active}, status=400)

    def test_ownRoot(self):
        """With a C{RootCert}, C{replace-key} refuses and names C{set-config}."""
        key = new_key("ec", 256, Random(1).randbytes)[1]
        self.configure(PrivateKey=key)
        self.configure(RootCert=next(root["RootCert"] for root in self.roots() if root["Active"]))
        self.assertRegex(self.ca(*LOCK_OUT, status=1), "400.*set-config")

    def test_refusedProxy(self):
        """An Envoy whose token was deleted prevents the drop until it has another token."""
        envoy = self.sidecar(self.client, token=self.token_for("web"))
        self.delete(envoy.token)
        self.assertIn("client1: the proxy web-sidecar-proxy is not connected", self.ca(*LOCK_OUT, SOON, status=1))
        self.assertEqual(len(self.roots()), 2)
        envoy.token = self.token_for("web")
        self.ca("distrust")

    def test_force(self):
        """With C{-force}, the roots are dropped after the timeout, and the status is 2."""
        self.register(self.client, "web")
        self.assertIn("web-sidecar-proxy", self.ca(*LOCK_OUT, "-force", "-timeout=1s", status=2).splitlines()[-1])
        self.assertEqual(len(self.roots()), 1)

    def test_stoppedProxy(self):
        """A proxy whose port is closed is neither awaited nor named."""
        self.register(self.client, "web", Checks=[{"TCP": "127.0.0.1:1", "Interval": "1s"}])
        self.ca(*LOCK_OUT)

    def test_unknownProxy(self):
        """A proxy without a stream and without a check is named, and not awaited."""
        self.do(self.client, "PUT", "agent/service/register", {"Kind": "mesh-gateway", "Name": "edge", "Port": 1})
        self.assertIn("the proxy edge is not connected, and may still run", self.ca(*LOCK_OUT, status=2))

    def test_configurationNotSent(self):
        """A connected Envoy is late while the agent has not sent it the new certificate."""
        self.sidecar(self.client)
        self.patch(XDSStream, "_update", lambda stream: None)
        self.assertIn("web-sidecar-proxy waits for its configuration", self.ca(*LOCK_OUT, SOON, status=1))

    def test_registrationLost(self):
        """An Envoy that still listens is late if its agent has lost the registration, and so sends it nothing."""
        LastingEnvoy(self.cluster, self.client, "lost", ROOT, {"public_listener": "1"})
        self.cluster.advance(2)
        self.assertIn("the proxy lost waits for its configuration", self.ca(*LOCK_OUT, "-timeout=20s", status=1))

    def test_onlyCertificateRefused(self):
        """A registered service is late if the token of its only certificate is refused."""
        self.do(self.client, "PUT", "agent/service/register", {"Name": "web"})
        self.stolen(self.client)
        self.assertIn("client1: the token of web is refused", self.ca(*LOCK_OUT, SOON, status=1))

    def test_gateways(self):
        """Every kind of gateway confirms, and a terminating one refuses the old certificate of a caller."""
        linked = {"Kind": "terminating-gateway", "Name": "terminating-gateway", "Services": [{"Name": "db"}]}
        self.do(self.client, "PUT", "config", linked)
        self.do(self.client, "PUT", "agent/service/register", {"Name": "db", "Address": "10.9.0.1", "Port": 1})
        for kind in ("api-gateway", "ingress-gateway", "mesh-gateway", "terminating-gateway"):
            self.do(self.client, "PUT", "agent/service/register", {"Kind": kind, "Name": kind, "Port": 8443})
            envoy = LastingEnvoy(self.cluster, self.client, kind, ROOT)
        stolen = self.stolen(self.client)
        self.cluster.advance(5)
        self.assertTrue(envoy.accepts(stolen))
        self.ca(*LOCK_OUT)
        self.assertEqual((envoy.accepts(stolen), envoy.incoming[:6]), (False, "roots@"))

    def test_agentDown(self):
        """An agent that is down is named, and not awaited."""
        self.client.kill()
        self.assertIn("dc1: client1: the agent is down", self.ca(*LOCK_OUT, at=self.server, status=2))

    def test_lostAnswers(self):
        """An agent whose answers are lost is late."""
        receive = SerfQueries.receive_response

        def lose(queries, response, now):
            if response.from_ != "client1":
                receive(queries, response, now)

        self.patch(SerfQueries, "receive_response", lose)
        self.assertIn("client1: has not answered yet", self.ca(*LOCK_OUT, SOON, status=1))

    def test_permission(self):
        """A service's token can neither replace the key, nor drop roots, nor see the progress."""
        token = self.token_for("web")
        for method, path in (("PUT", "rotation"), ("GET", "rotation"), ("PUT", "distrust")):
            self.do(self.client, method, f"connect/ca/{path}", {} if method == "PUT" else b"", token, 403)

    def test_flagsWithoutDistrust(self):
        """C{-force} without C{-distrust} is refused before a key is made."""
        self.assertIn("need -distrust", self.ca("replace-key", "-force", status=1))
        self.assertEqual(len(self.roots()), 1)


@slow
class WithoutAgentTests(LockoutTestCase):
    def setUp(self):
        self.start(3, 0)
        self.do(self.server, "PUT", "catalog/register", registration("web"))

    def test_connected(self):
        """A proxy without an agent that is connected to a follower has only the new root afterwards."""
        follower = next(server for server in self.cluster.servers if not server.leads)
        secrets = Stream(self, follower, "web-1-proxy").envoy.has
        self.cluster.advance(3)
        self.ca(*LOCK_OUT)
        [name] = [name for name in secrets[SECRET] if name.startswith("roots@")]
        trusted = secrets[SECRET][name]["validation_context"]["trusted_ca"]["inline_string"]
        self.assertEqual(trusted, self.roots()[0]["RootCert"])

    def test_notConnected(self):
        """A proxy without an agent that no server serves is late."""
        self.assertIn("pods: web-1-proxy has no agent, and is not", self.ca(*LOCK_OUT, "-timeout=9s", status=1))


@slow
class TwoDatacentersTests(LockoutTestCase):
    def setUp(self):
        self.start(1, 1, ("dc1", "dc2"))
        self.far = self.cluster["dc2-server1"]

    def cut(self):
        self.cluster.part(["server1", "client1"], ["dc2-server1", "dc2-client1"])

    def test_fromSecondary(self):
        """The command at a client agent of a secondary locks out the certificates of both datacenters in both."""
        agents = self.cluster.clients
        envoys, stolen = [self.sidecar(agent) for agent in agents], [self.stolen(agent) for agent in agents]
        self.ca(*LOCK_OUT)
        self.assertEqual({envoy.accepts(chain) for envoy in envoys for chain in stolen}, {False})
        self.assertEqual({envoy.accepts(other.chain) for envoy in envoys for other in envoys}, {True})

    def test_unreachable(self):
        """An unreachable datacenter is named, and nothing is dropped until it is back."""
        self.cut()
        self.assertIn("\n  dc2: ", self.ca(*LOCK_OUT, "-timeout=20s", at=self.server, status=1))
        self.assertEqual(len(self.roots()), 2)
        self.cluster.mend()
        self.ca("distrust", at=self.server)
        self.assertEqual((len(self.roots()), len(self.roots(self.far))), (1, 1))

    def test_secondaryFirst(self):
        """A secondary refuses the drop before the primary has made it."""
        self.ca("replace-key")
        self.cluster.advance(3)
        body = {"RootID": self.do(self.far, "GET", "connect/ca/roots")["ActiveRootID"]}
        self.assertIn("has not seen the primary", self.do(self.far, "PUT", "connect/ca/distrust", body, status=500))

    def test_interrupted(self):
        """A secondary does not follow the primary's drop by itself, and a second command completes it."""
        self.ca("replace-key")
        body = {"RootID": self.do(self.server, "GET", "connect/ca/roots")["ActiveRootID"]}
        self.cluster.advance(3)
        self.do(self.server, "PUT", "connect/ca/distrust", body)
        self.cluster.advance(60)
        self.assertEqual(len(self.roots(self.far)), 2)
        self.ca("distrust")
        self.assertEqual(len(self.roots(self.far)), 1)

    def test_olderServer(self):
        """With a server of Consul in another datacenter, the command names it and makes no key."""
        with_build(self.far, "1.21.4:abcdef12")
        self.cluster.advance(5)
        self.assertIn("dc2-server1.dc2", self.ca(*LOCK_OUT, at=self.server, status=1))
        self.assertEqual(len(self.roots()), 1)

    def test_unknownOutcome(self):
        """If the primary is lost during the drop, the status is 2, since the roots may be dropped."""
        drop = ca_rotation._Lockout._drop_in_primary
        self.patch(ca_rotation._Lockout, "_drop_in_primary", lambda *arguments: self.cut() or drop(*arguments))
        self.assertIn("It is not known whether dc1", self.ca(*LOCK_OUT, status=2))


@slow
class AutoConfigTests(DatacenterTestCase):
    def setUp(self):
        self.create()
        self.start()
        self.before = self.serial_number()

    def lock_out(self):
        return run_ca(self, self.cluster, self.server, *LOCK_OUT, token="root").status

    def test_ownCertificate(self):
        """The drop waits for the agent's own certificate."""
        self.assertEqual(self.lock_out(), 0)
        self.assertNotEqual(self.serial_number(), self.before)
        self.assert_registers()
        self.assertEqual(self.logged("since the servers refuse it"), [])

    def test_cutOff(self):
        """An agent that was cut off during the drop requests another certificate when the servers refuse its own."""
        self.cluster.part(["server1"], ["client1"])
        self.assertEqual(self.lock_out(), 2)
        self.cluster.advance(300)
        self.cluster.mend()
        self.cluster.advance(90)
        self.assertNotEqual(self.serial_number(), self.before)
        self.assert_registers()


@slow
class RestoreTests(OperatedTestCase):
    def test_droppedRootStaysDropped(self):
        """In a secured cluster, no snapshot from before the drop brings an old root back."""
        server = self.start(1, 0)["server1"]
        self.cluster.advance(2)
        archives = [self.ask(server, "GET", "/v1/snapshot").body]
        for word in ("replace-key", "distrust"):
            self.assertEqual(run_ca(self, self.cluster, server, word, token=self.token).status, 0)
            archives.append(self.ask(server, "GET", "/v1/snapshot").body)
        [active] = self.get(server, "/v1/connect/ca/roots")["Roots"]
        for archive in (*archives, *archives):
            self.assertEqual(self.ask(server, "PUT", "/v1/snapshot", archive).status, 200)
            self.cluster.advance(5)
            roots = self.get(server, "/v1/agent/connect/ca/roots")["Roots"]
            self.assertEqual([(root["ID"], root["Name"]) for root in roots], [(active["ID"], active["Name"])])
