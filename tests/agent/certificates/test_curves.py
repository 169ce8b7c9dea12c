"""C{tls_ecdh_curves}, with real handshakes."""

import contextlib
import re

from OpenSSL import SSL
from twisted.internet.protocol import Factory, Protocol
from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SkipTest

from tests import slow
from tests.agent.certificates.issued import SERVER, Files
from tests.agent.configuring import ConfigurationTestCase
from tests.agent.secure.operated import OperatedTestCase
from tests.real.process import ROOT
from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.local.check_settings import check_environment
from txconsul.errors import ConfigurationError
from txconsul.net.dialing import DialTarget, OutgoingTLS, TLSOptions, dial
from txconsul.net.tls import curves
from txconsul.net.tls.certificates import TLSUnusable, identity
from txconsul.net.tls.contexts import TLSLimits, server_options
from txconsul.testing import MemoryCluster

HYBRID = "X25519MLKEM768"


def need_hybrid():
    """Skip a test with an OpenSSL before 3.5."""
    if SSL.OPENSSL_VERSION_NUMBER < 0x30500000:
        raise SkipTest(f"this needs {HYBRID}")


def accepted(cluster, agent, port, name=None):
    """The curves with which a client can complete a handshake at a port."""
    found = []
    for curve in (HYBRID, "X25519", "P-256", "P-384"):
        options = TLSOptions(OutgoingTLS(limits=TLSLimits(curves=(curve,))), name, verify=False, protocols=(b"h2",))
        dialing = dial(cluster.client, DialTarget(agent.address, port, options), Factory.forProtocol(Protocol), 5.0)
        dialing.addCallbacks(lambda _, curve=curve: found.append(curve), lambda _: None)
        cluster.advance(0.1)
    return found


class SettingTests(ConfigurationTestCase, Files):
    """The setting, and what OpenSSL can apply."""

    def test_blocks(self):
        """
        A TLS block uses its own list of curves, or else that of C{defaults}. Without either, a minimum of TLS 1.3
        selects the hybrid curve and X25519, and otherwise the list is empty.
        """
        tls = self.load(
            hcl='tls { defaults { tls_ecdh_curves = "P-384, X25519" } grpc { tls_ecdh_curves = "P-521" } }'
        ).tls
        self.assertEqual((tls.internal_rpc.curves, tls.grpc.curves), (("P-384", "X25519"), ("P-521",)))
        tls = self.load(hcl='tls { https { tls_min_version = "TLSv1_3" } }').tls
        self.assertEqual((tls.https.curves, tls.grpc.curves), ((HYBRID, "X25519"), ()))

    def test_unknown(self):
        """C{tls_ecdh_curves} is refused if it has an unknown or empty name, or uses OpenSSL's own syntax for lists."""
        for text in ("P-123", "X25519:P-256", "DEFAULT", "X25519,"):
            hcl = f'tls {{ https {{ tls_ecdh_curves = "{text}" }} }}'
            error = self.assertRaises(ConfigurationError, self.load, hcl=hcl)
            self.assertIn("tls.https.tls_ecdh_curves: invalid TLS ECDH curves", str(error))

    def test_missingInOpenSSL(self):
        """A configured curve that OpenSSL lacks is logged once. A list that has only that curve is refused."""
        set_list = curves._set_list
        self.patch(curves, "_set_list", lambda context, names: HYBRID not in names and set_list(context, names))
        curves._is_available.cache_clear()
        self.addCleanup(curves._is_available.cache_clear)
        with capturedLogs() as events:
            InternalTLS(self.load(hcl=f'tls {{ defaults {{ tls_ecdh_curves = "X25519,{HYBRID}" }} }}'))
        (line,) = map(formatEvent, events)
        self.assertIn(f"TLS does not use the curve {HYBRID}", line)
        only = self.load(hcl=f'tls {{ grpc {{ tls_ecdh_curves = "{HYBRID}" }} }}')
        self.assertIn("tls.grpc.tls_ecdh_curves: ", str(self.assertRaises(TLSUnusable, InternalTLS, only)))

    def test_noOtherKeyExchange(self):
        """With a list, TLS 1.2 has no cipher suite that does without a curve."""
        options = server_options(identity(**self.files(SERVER), ca_path=""), verify_incoming=False, curves=("X25519",))
        suites = SSL.Connection(options.getContext(), None).get_cipher_list()
        self.assertEqual({suite.replace("_", "-").partition("-")[0] for suite in suites}, {"TLS", "ECDHE"})

    def test_checks(self):
        """
        Health checks are limited to the agent's curves only with C{enable_agent_tls_for_checks}: only then does a
        handshake with a server that needs another curve fail.
        """
        server = server_options(
            identity(**self.files(SERVER), ca_path=""), verify_incoming=False, curves=("X25519",)
        ).getContext()

        def shake(hcl):
            configuration = self.load(hcl=hcl + ' tls { defaults { tls_ecdh_curves = "P-384" } }')
            tls = check_environment(configuration, MemoryCluster().client).tls
            client, peer = tls.client(False, ()).creator(None).clientConnectionForTLS(None), SSL.Connection(server)
            client.set_connect_state()
            peer.set_accept_state()
            self.assertRaises(SSL.WantReadError, client.do_handshake)
            peer.bio_write(client.bio_read(1 << 16))
            with contextlib.suppress(SSL.WantReadError):
                peer.do_handshake()

        shake("")
        self.assertRaises(SSL.Error, shake, "enable_agent_tls_for_checks = true")


class ChangedLibraryTests(ConfigurationTestCase, Files):
    """A release of C{cryptography} lacks the private function that limits the curves."""

    def setUp(self):
        """Hide OpenSSL's function for lists."""
        super().setUp()
        self.patch(curves, "_set_list", lambda context, names: False)
        for cached in (curves._can_limit, curves._is_available):
            cached.cache_clear()
            self.addCleanup(cached.cache_clear)

    def test_version13(self):
        """Agents with TLS 1.3 as their minimum start, and connect to each other."""
        settings = {**self.files(SERVER), "verify_incoming": True, "verify_outgoing": True}
        configuration = {"tls": {"defaults": {**settings, "tls_min_version": "TLSv1_3"}}}
        with MemoryCluster(
            1, 1, configuration={**configuration, "ports": {"https": 8501, "grpc_tls": 8503}}
        ) as cluster:
            self.assertEqual(cluster["client1"].ask("PUT", "/v1/kv/a", "1").text, "true")

    def test_listIsRefused(self):
        """A configured list is never ignored, even if it equals the default."""
        hcl = f'tls {{ defaults {{ tls_min_version = "TLSv1_3" tls_ecdh_curves = "{HYBRID},X25519" }} }}'
        self.assertIn("cannot be set", str(self.assertRaises(TLSUnusable, InternalTLS, self.load(hcl=hcl))))


@slow
class AgentTests(OperatedTestCase, Files):
    """Whole agents."""

    def limited_handshakes(self):
        """Return a list that gets the curves of each side of each later handshake; None if it has no limit."""
        lists, found = {}, []
        set_list, shake = curves._set_list, SSL.Connection.do_handshake

        def note_list(context, names):
            lists[context] = names
            return set_list(context, names)

        def note_handshake(connection):
            found.append(lists.get(connection.get_context()))
            shake(connection)

        self.patch(curves, "_set_list", note_list)
        self.patch(SSL.Connection, "do_handshake", note_handshake)
        return found

    def test_secured(self):
        """With the example of docs/tls.md, both sides of all connections between agents allow only its curve."""
        need_hybrid()
        if not (page := ROOT / "docs" / "tls.md").is_file():
            raise SkipTest("there is no documentation beside the tests")
        default, https = re.findall(r'tls_ecdh_curves = "(.*)"', page.read_text())
        tls = {"defaults": {"tls_ecdh_curves": default}, "https": {"tls_ecdh_curves": https}}
        found = self.limited_handshakes()
        cluster = self.start(2, 1, configuration={"tls": tls})
        self.assertTrue(self.works(cluster["client1"]))
        self.assertTrue(self.works(self.followers()[0]))
        self.assertEqual(set(found), {HYBRID})

        for agent in cluster.agents.values():
            agent.configuration["tls"] = {"defaults": {"tls_ecdh_curves": "P-384"}}
            self.assertEqual(self.ask(agent, "PUT", "/v1/agent/reload").status, 200)
        found.clear()
        cluster["client1"].kill()
        cluster["client1"].start()
        self.wait(lambda: cluster["client1"].agent and self.works(cluster["client1"]))
        self.assertEqual(set(found), {"P-384"})

    def test_filesAndTransports(self):
        """Agents with certificates from files allow only the configured curve, also for gossip over TLS."""
        settings = {**self.files(SERVER), "verify_incoming": True, "verify_outgoing": True, "tls_ecdh_curves": "P-384"}
        found = self.limited_handshakes()
        with MemoryCluster(
            1, 1, configuration={"tls": {"defaults": settings}, "transports": {"lan": "tls"}}
        ) as cluster:
            self.assertEqual(cluster["client1"].ask("PUT", "/v1/kv/a", "1").text, "true")
        self.assertEqual(set(found), {"P-384"})

    def test_ports(self):
        """HTTPS and gRPC accept only the curves of their blocks, and a reload changes them."""
        need_hybrid()
        files = self.files(SERVER)
        tls = {"defaults": {**files, "tls_ecdh_curves": "P-384"}, "https": {"tls_ecdh_curves": f"{HYBRID},P-256"}}
        with MemoryCluster(configuration={"tls": tls, "ports": {"https": 8501, "grpc_tls": 8503}}) as cluster:
            agent = cluster["server1"]
            self.assertEqual(accepted(cluster, agent, 8501), [HYBRID, "P-256"])
            self.assertEqual(accepted(cluster, agent, 8503), ["P-384"])
            agent.configuration["tls"] = {"defaults": {**files, "tls_min_version": "TLSv1_3"}}
            self.assertEqual(agent.ask("PUT", "/v1/agent/reload").status, 200)
            self.assertEqual([accepted(cluster, agent, port) for port in (8501, 8503)], [[HYBRID, "X25519"]] * 2)

    def test_peers(self):
        """Both ends of a peering use C{tls.grpc}."""
        need_hybrid()
        configuration = {"tls": {"grpc": {"tls_ecdh_curves": "P-384"}}, "ports": {"grpc_tls": 8503}}
        found = self.limited_handshakes()
        with MemoryCluster(datacenters=("dc1", "dc2"), configuration=configuration) as cluster:
            one, two = cluster["server1"], cluster["dc2-server1"]
            cluster.advance(5)
            token = one.ask("POST", "/v1/peering/token", {"PeerName": "two"}).json()
            self.assertEqual(two.ask("POST", "/v1/peering/establish", {"PeerName": "one", **token}).status, 200)
            cluster.advance(1)
            self.assertEqual(two.ask("GET", "/v1/peering/one").json()["State"], "ACTIVE")
            self.assertEqual(set(found), {"P-384"})
            one.configuration["tls"] = {"grpc": {"tls_ecdh_curves": "X25519"}}
            self.assertEqual(one.ask("PUT", "/v1/agent/reload").status, 200)
            self.assertEqual(accepted(cluster, one, 8503), ["X25519"])
