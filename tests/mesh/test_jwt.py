"""Intentions that require JSON web tokens, with real Envoys."""

import json
import ssl
import time
from base64 import urlsafe_b64decode

from tests.mesh.harness import Application, MeshTestCase, Response, certificate_files, examples
from tests.mesh.jwt_issuer import ISSUER, Issuer, requiring
from tests.real.process import COMMAND


class JWTTests(MeshTestCase):
    """The proxies have only their service identities."""

    def key_server(self, issuer: Issuer, host: str = "") -> tuple[Application, str]:
        """Serve keys by HTTPS, and return the CA's file too. @param host: in the certificate, if not its own."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server = self.cluster.application("keys", context)
        server.respond = lambda request: Response(body=issuer.key_set)
        files = certificate_files("keys", host=host or server.address.host)
        context.load_cert_chain(files["cert_file"], files["key_file"])
        return server, files["ca_file"]

    def test_remoteKeys(self) -> None:
        """
        With the manual's example, a sidecar fetches keys by HTTPS, admits only requests with a valid JWT and the
        required role, and forwards the claims. Keys are not fetched from a server whose certificate has another name.
        """
        cluster, issuer = self.cluster, Issuer()
        server, ca = self.key_server(issuer)
        page = examples("intentions.md", "Require a JWT").replace("/etc/ssl/company-ca.pem", ca)
        api = cluster.service("api", "http")
        cluster.write(*page.replace("keys.example.com", server.address).entries())
        upstream = cluster.service("web", upstreams=["api"]).upstreams["api"]
        self.assertEventually(lambda: upstream.get("/", issuer.bearer()).status, 200)
        headers = upstream.get("/", {**issuer.bearer(sub="ann"), "x-claims": "forged"}).json()["headers"]
        self.assertEqual(json.loads(urlsafe_b64decode(headers["x-claims"] + "=="))["sub"], "ann")
        self.assertNotIn("authorization", headers)
        for name, path, headers, status in (
            ("none", "/", {}, 403),
            ("malformed", "/", {"authorization": "Bearer x"}, 403),
            ("other key", "/", Issuer().bearer(), 403),
            ("expired", "/", issuer.bearer(exp=int(time.time()) - 45), 403),
            ("other audience", "/", issuer.bearer(aud="shop"), 403),
            ("other issuer", "/", issuer.bearer(iss="other"), 403),
            ("parameter", f"/?access_token={issuer.token()}", {}, 200),
            ("no role", "/admin", issuer.bearer(), 403),
            ("double slash", "//admin", issuer.bearer(), 403),
            ("escaped slash", "/%2fadmin/%FF", issuer.bearer(), 403),
            ("double slash with role", "//admin", issuer.bearer(roles="admin"), 200),
            ("other role", "/admin", issuer.bearer(roles=["user"]), 403),
            ("role", "/admin", issuer.bearer(roles="admin"), 200),
            ("list of roles", "/admin", issuer.bearer(roles=["user", "admin"]), 200),
        ):
            self.assertEqual(upstream.get(path, headers).status, status, name)

        impostor, _ = self.key_server(issuer, host="127.0.0.1")
        provider = cluster.agent.call("GET", "/v1/config/jwt-provider/login")
        retries = {"NumRetries": 1, "RetryPolicyBackOff": {"MaxInterval": "100ms"}}
        remote = provider["JSONWebKeySet"]["Remote"]
        remote |= {"URI": f"https://{impostor.address}/", "RetryPolicy": retries, "CacheDuration": "1h"}
        remote["JWKSCluster"]["DiscoveryType"] = "STRICT_DNS"
        cluster.write(**provider)
        assert api.envoy is not None
        self.assertEventually(lambda: any(api.envoy.stats("jwks_cluster_login.ssl.fail_verify_san").values()), True)
        self.assertEventually(lambda: upstream.get("/", issuer.bearer()).status, 403)
        self.assertEqual(impostor.requests, [])

    def test_systemAuthorities(self) -> None:
        """Without C{TrustedCA}, keys come only from a server that the CAs of the agent's system verify for its name."""
        issuer = Issuer()
        (server, ca), (impostor, _) = self.key_server(issuer), self.key_server(issuer, host="127.0.0.1")
        cluster = self.new_cluster(client=None, program=("env", f"SSL_CERT_FILE={ca}", *COMMAND))
        cluster.service("api", "http")
        upstream = cluster.service("web", upstreams=["api"]).upstreams["api"]
        for keys, status in (server, 200), (impostor, 403):
            cluster.write(Kind="jwt-provider", Name="p", JSONWebKeySet={"Remote": {"URI": f"https://{keys.address}/"}})
            sources = [{"Name": "web", "Action": "allow"}]
            cluster.write(Kind="service-intentions", Name="api", Sources=sources, **requiring("p"))
            self.assertEventually(lambda: upstream.get("/", issuer.bearer()).status, status)
        self.assertEqual(impostor.requests, [])

    def test_defaultAllow(self) -> None:
        """
        Although intentions allow by default, a terminating gateway denies a request that lacks a JWT of the required
        provider, also when providers have the same issuer. A TCP service that requires a JWT gets no connections, and a
        provider's new keys replace its old ones.
        """
        cluster = self.new_cluster(server={"default_intention_policy": "allow"}, client=None)
        one, two, path = Issuer(), Issuer(), self.directory / "keys.json"
        path.write_bytes(two.key_set)
        header = {"Header": {"Name": "x-token", "ValuePrefix": "is ", "Forward": True}}
        for name, fields in {
            "one": {"Issuer": ISSUER, "JSONWebKeySet": one.local, "Forwarding": {"HeaderName": "x-claims"}},
            "two": {"Issuer": ISSUER, "JSONWebKeySet": {"Local": {"Filename": str(path)}}, "CacheConfig": {"Size": 9}},
            "any": {
                "JSONWebKeySet": two.local,
                "Locations": [header, {"Cookie": {"Name": "id"}}],
                "ClockSkewSeconds": 900,
            },
            "broken": {"JSONWebKeySet": {"Local": {"JWKS": "e30="}}},
        }.items():
            cluster.write(Kind="jwt-provider", Name=name, **fields)
        permissions = [
            {"Action": action, "HTTP": {"PathExact": path}, **requiring(*providers)}
            for action, path, *providers in map(
                str.split,
                ("allow /one one", "allow /both one two", "allow /any any", "allow /broken broken", "deny /deny one"),
            )
        ]
        cluster.write(Kind="service-defaults", Name="api", Protocol="http")
        cluster.write(Kind="service-intentions", Name="api", Sources=[{"Name": "web", "Permissions": permissions}])
        cluster.write(Kind="terminating-gateway", Name="out", Services=[{"Name": "api"}, {"Name": "db"}])
        cluster.external_service("api")
        cluster.external_service("db")
        cluster.gateway("terminating-gateway", "out")
        upstreams = cluster.service("web", upstreams=["api", "db"]).upstreams
        api, db = upstreams["api"], upstreams["db"]

        def statuses(path: str) -> list[int]:
            return [api.get(path, headers).status for headers in ({}, one.bearer(), two.bearer())]

        self.assertEventually(lambda: statuses("/one"), [403, 200, 403])
        self.assertEqual(statuses("/both"), [403, 200, 200])
        self.assertEqual([statuses(path) for path in ("/any", "/broken", "/deny")], [[403] * 3] * 3)
        self.assertNotIn("x-claims", api.get("/open", {"x-claims": "forged"}).json()["headers"])
        late = two.token(iss="other", exp=int(time.time()) - 120)
        self.assertEqual(api.get("/any", {"x-token": f"is {late}"}).json()["headers"]["x-token"], f"is {late}")
        self.assertEqual(api.get("/any", {"cookie": f"id={late}"}).status, 200)
        self.assertEventuallyIn(
            "jwt-provider broken is accepted: JWKS is no JSON web key set", lambda: cluster.agent.log
        )

        self.assertEventually(db.send, b"db: hello")
        for name in ("api", "db"):
            sources = [{"Name": "web", "Action": "allow"}]
            cluster.write(Kind="service-intentions", Name=name, Sources=sources, **requiring("two"))
        self.assertEventually(lambda: statuses("/open"), [403, 403, 200])
        self.assertEventually(db.send, b"")
        cluster.write(Kind="jwt-provider", Name="two", Issuer=ISSUER, JSONWebKeySet=one.local)
        self.assertEventually(lambda: statuses("/open"), [403, 200, 403])
