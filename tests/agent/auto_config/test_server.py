"""What a server with C{auto_config.authorization} accepts and refuses."""

import json
from base64 import b64encode

from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm
from twisted.internet.defer import Deferred, DeferredList
from twisted.web.resource import Resource
from twisted.web.server import Site
from twisted.web.static import Data

from simulation.agents_tls import openssl_time
from tests import slow
from tests.agent.auto_config.datacenter import ROOT, DatacenterTestCase
from tests.agent.auto_config.intro_tokens import KEY, authorization, intro_token
from tests.agent.certificates.issued import BEHIND
from txconsul.agent.auto_config.messages import (
    InitialConfigurationRequest,
    InitialConfigurationResponse,
    decode_response,
    encode_request,
)
from txconsul.agent.auto_config.server import FORWARDED_MAX
from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.api.rpc.methods import AUTO_CONFIG
from txconsul.connect.ca import signing
from txconsul.connect.ca.spiffe import UNKNOWN_DOMAIN, AgentID, ServiceID, SpiffeID
from txconsul.errors import RemoteError
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.one_shot_call import one_shot_call


def csr(id: SpiffeID, *names: str) -> str:
    """A signing request."""
    return signing.new_request(id, KEY, names, ())


@slow
class ServerTests(DatacenterTestCase):
    def start_call(self, host: str, body: bytes) -> Deferred[bytes]:
        """Call a server, without a certificate."""
        dialer = Dialer(self.cluster.client, InternalTLS(self.client._load_configuration()).outgoing)
        return one_shot_call(dialer, self.cluster.clock, Peer(host, f"{host}:8300", "dc1"), AUTO_CONFIG, body, 10)

    def send(self, body: bytes) -> InitialConfigurationResponse:
        """Call the first server."""
        return decode_response(self.cluster.result(self.start_call(self.server.address, body)))

    def ask(self, node: str = "web", **fields: str) -> InitialConfigurationResponse:
        """Request the configuration of a node, by default with a JWT for it."""
        return self.send(
            encode_request(InitialConfigurationRequest(**{"node": node, "jwt": intro_token(node), **fields}))
        )

    def refusal(self, node: str = "web", **fields: str) -> str:
        """The error for such a request."""
        return str(self.assertRaises(RemoteError, self.ask, node, **fields))

    def test_refused(self) -> None:
        """An invalid request gets the reason, and creates no token."""
        self.create()
        self.start_servers()
        domain = self.server.ask("GET", "/v1/connect/ca/roots").json()["TrustDomain"]
        web = AgentID(UNKNOWN_DOMAIN, "dc1", "web")
        for fields, reason in [
            ({"jwt": ""}, "Permission denied: Failed JWT authorization: missing jwt"),
            ({"jwt": "a.b.c"}, "error parsing token"),
            ({"jwt": intro_token("web", ec.generate_private_key(ec.SECP256R1()))}, "no known key"),
            ({"jwt": intro_token("web", iss="other")}, "invalid issuer"),
            ({"jwt": intro_token("web", aud="dc2")}, "aud claim does not match"),
            ({"jwt": intro_token("web", exp=1)}, "token is expired"),
            ({"jwt": intro_token("db")}, "Permission denied: Failed JWT claim assertion"),
            ({"jwt": intro_token("web", sub=None)}, "Failed JWT claim assertion"),
            ({"datacenter": "dc2"}, 'invalid datacenter "dc2"'),
            ({"segment": "a"}, "Consul Enterprise"),
            ({"partition": "a"}, "Consul Enterprise"),
            ({"csr": "x"}, "PEM"),
            ({"csr": csr(AgentID(UNKNOWN_DOMAIN, "dc1", "db"))}, "is not for the correct node (web)"),
            ({"csr": csr(AgentID(UNKNOWN_DOMAIN, "dc2", "web"))}, "from a different datacenter"),
            ({"csr": csr(ServiceID(domain, "dc1", "web"))}, "SPIFFE ID is not an Agent ID"),
            ({"csr": csr(web, "server.dc1.consul")}, "does not allow the name of a server"),
            ({"csr": csr(web, "*.dc1.consul")}, "does not allow the name of a server"),
        ]:
            self.assertIn(reason, self.refusal(**fields))
        for body in (b"\x80", b"\xa1\xff"):
            self.assertIn("protobuf", str(self.assertRaises(RemoteError, self.send, body)))
        self.assertEqual(self.node_tokens(), [])
        self.assertEqual(len(self.logged("auto_config: refused")), 1)
        self.assertEqual(self.ask(csr=csr(web), jwt=intro_token("web") + "\n").signed.issued_cert.agent, "web")

    def test_nodeNames(self) -> None:
        """
        The server refuses a node name that is empty, too long, not ASCII, or has the syntax of assertions or regular
        expressions, even if the JWT names it. C{Web_1.example} is accepted.
        """
        self.create()
        self.start_servers()
        for name in ("", 'a" or "b', "a`b", "a b", "web\n", r"\x77eb", "a|b", ".*", "(a)", "${node}", "é", "a" * 257):
            self.assertIn("Invalid request field. node", self.refusal(name))
        self.assertEqual(
            self.ask("Web_1.example", jwt=intro_token("web_1.example")).settings["node_name"], "Web_1.example"
        )

    def test_assertionsAndLeeway(self) -> None:
        """
        A JWT is refused if an assertion about a list claim fails or if it has expired. A JWT that lacks C{exp} or
        C{nbf} is accepted when its other time is 400 seconds away, within the leeway of ten minutes.
        """
        settings = authorization(
            list_claim_mappings={"/host/groups": "groups"},
            claim_assertions=['value.node_name == "${node}"', '"agents" in list.groups'],
            expiration_leeway="10m",
            not_before_leeway="10m",
            clock_skew_leeway="-1s",
        )
        self.create(auto_config=settings)
        self.start_servers()
        now = openssl_time() - BEHIND + self.cluster.clock.now - 1000
        host = {"groups": ["agents"]}
        self.assertIn("claim assertion", self.refusal(jwt=intro_token("web", host={"groups": ["users"]})))
        self.assertIn("expired", self.refusal(jwt=intro_token("web", host=host, exp=now - 30)))
        for times in ({"nbf": now - 400, "exp": None}, {"nbf": None, "exp": now + 400}):
            self.assertEqual(self.ask(jwt=intro_token("web", host=host, **times)).settings["node_name"], "web")

    def test_keysFromURL(self) -> None:
        """
        The server verifies JWTs with keys from C{jwks_url}, but only if C{jwt_supported_algs} includes their algorithm.
        """
        url = "http://10.255.0.1:8080/"
        self.create()
        keys = Data(json.dumps({"keys": [json.loads(ECAlgorithm.to_jwk(KEY.public_key()))]}).encode(), "text/json")
        keys.isLeaf = True
        self.cluster.result(self.cluster.client.listen("tcp:8080", Site(keys, reactor=self.cluster.clock)))
        for algorithm in ("RS256", "ES256"):
            self.server.kill()
            self.server.configuration["auto_config"] = authorization(
                jwt_validation_pub_keys=[], jwks_url=url, jwt_supported_algs=[algorithm]
            )
            self.start_servers()
            if algorithm == "RS256":
                self.assertIn("failed to verify id token signature", self.refusal())
        self.assertEqual(self.ask().settings["node_name"], "web")

    def test_oidcDiscovery(self) -> None:
        """The keys can come from an OpenID provider, which must then be the issuer."""
        url = "http://10.255.0.1:8080"
        root, well_known = Resource(), Resource()
        keys = {"keys": [json.loads(ECAlgorithm.to_jwk(KEY.public_key()))]}
        metadata = {"issuer": url, "jwks_uri": f"{url}/keys", "id_token_signing_alg_values_supported": ["ES256"]}
        root.putChild(b"keys", Data(json.dumps(keys).encode(), "application/json"))
        root.putChild(b".well-known", well_known)
        well_known.putChild(b"openid-configuration", Data(json.dumps(metadata).encode(), "application/json"))
        self.create(auto_config=authorization(jwt_validation_pub_keys=[], bound_issuer="", oidc_discovery_url=url))
        self.start_servers()
        self.assertIn("connection refused", self.refusal(jwt=intro_token("web", iss=url)))
        self.cluster.result(self.cluster.client.listen("tcp:8080", Site(root, reactor=self.cluster.clock)))
        self.settings["intro_token"] = intro_token("client1", iss=url)
        self.cluster.advance(60)
        self.start_client()
        self.assert_registers()
        self.assertIn("Failed JWT authorization", self.refusal(jwt=intro_token("web", iss="other")))

    @slow
    def test_manyAtFollower(self) -> None:
        """
        A follower forwards at most C{FORWARDED_MAX} requests at a time and refuses the rest. A second burst of requests
        gets the same result.
        """
        self.create(3)
        leader = self.start_servers()
        follower = next(server for server in self.cluster.servers if server is not leader)
        body = encode_request(InitialConfigurationRequest(node="web", jwt=intro_token("web")))
        for _ in range(2):
            calls = [self.start_call(follower.address, body) for _ in range(FORWARDED_MAX + 5)]
            results = self.cluster.result(DeferredList(calls, consumeErrors=True))
            errors = [result.getErrorMessage() for is_success, result in results if not is_success]
            self.assertEqual(errors, [f"this server forwards {FORWARDED_MAX} requests for auto_config already"] * 5)

    def test_onlyOwnTokenIsKept(self) -> None:
        """
        A node that sends the token that was made for it gets that token back. A node that sends another node's token or
        the management token gets a different one.
        """
        self.create()
        self.start_servers()
        web = str(self.ask().settings["acl.tokens.agent"])
        self.assertEqual(self.ask(token=web).settings["acl.tokens.agent"], web)
        for token in (web, "root"):
            self.assertNotIn(self.ask("db", token=token).settings["acl.tokens.agent"], (web, "root"))

    def test_presentGossipKey(self) -> None:
        """After a change of the gossip key, clients get the new one."""
        self.create()
        self.start_servers()
        key = b64encode(bytes(32)).decode()
        for method in ("POST", "PUT"):
            self.assertEqual(self.server.ask(method, "/v1/operator/keyring", {"Key": key}, ROOT).status, 200)
        self.assertEqual(self.ask().settings["encrypt"], key)

    def test_unable(self) -> None:
        """A server that cannot configure agents says why."""
        self.create()
        usual = self.server.configuration
        secondary = {"primary_datacenter": "dc0", "acl": {"enabled": True, "enable_token_replication": True}}
        for settings, reason in [
            ({"bootstrap_expect": 3}, "No cluster leader"),
            ({"auto_config": {}}, "Auto Config is disabled"),
            ({"connect": {"enabled": False}}, "Connect must be enabled"),
            (secondary, "requires local token usage"),
        ]:
            self.server.kill()
            self.server.rebuild(self.server.node_id)  # a former primary would keep its own tokens
            self.server.configuration = usual | settings
            self.server.start()
            self.cluster.advance(10)
            self.assertIn(reason, self.refusal())
