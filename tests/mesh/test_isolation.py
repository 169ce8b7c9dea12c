"""Callers get only what intentions and routes give them."""

import contextlib
import posixpath
import re
import socket
import ssl
import threading
from urllib.parse import unquote

from tests.mesh.harness import Address, MeshTestCase, new_address

GREETING = b"private feed"
#: Nearly as many characters as an entry may deny.
MANY_DENIED = {f"partner-portal-{number:04}": "deny" for number in range(1000)}


class HandshakeTests(MeshTestCase):
    """A TCP service that sends first. The callers are TLS clients with the certificates of services."""

    def setUp(self) -> None:
        listener = socket.create_server((new_address().host, 0))
        self.feed = Address(*listener.getsockname())

        def serve() -> None:
            with listener, contextlib.suppress(OSError):
                while True:
                    with listener.accept()[0] as connection, contextlib.suppress(OSError):
                        connection.sendall(GREETING)

        threading.Thread(target=serve, daemon=True).start()
        self.addCleanup(listener.shutdown, socket.SHUT_RDWR)
        self.contexts: dict[tuple[str, ssl.TLSVersion], ssl.SSLContext] = {}
        self.sessions: dict[tuple[str, ssl.TLSVersion], ssl.SSLSession | None] = {}
        self.resumed: set[ssl.TLSVersion] = set()

    def hears(self, proxy: Address, server_name: str, caller: str, version: ssl.TLSVersion) -> bool:
        """Whether a caller gets the greeting. It offers the session of its last connection that did."""
        key = caller, version
        if key not in self.contexts:
            leaf, file = self.cluster.agent.call("GET", f"/v1/agent/connect/ca/leaf/{caller}"), self.directory / caller
            file.write_text(leaf["CertPEM"] + leaf["PrivateKeyPEM"])
            context = self.contexts[key] = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode, context.maximum_version = False, ssl.CERT_NONE, version
            context.load_cert_chain(file)
        options = {"server_hostname": server_name, "session": self.sessions.get(key)}
        with contextlib.suppress(OSError), self.contexts[key].wrap_socket(proxy.connect(), **options) as connection:
            if connection.recv(100) == GREETING:
                self.sessions[key] = connection.session
                self.resumed |= {version} if connection.session_reused else set()
                return True
        return False

    def check(self, proxy: Address, server_name: str) -> None:
        """Exactly the allowed callers get the greeting, also if they resume a session."""
        versions = (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)

        def listeners() -> list[str]:
            callers = ("web", "we", "web2")
            return [name for name in callers for version in versions if self.hears(proxy, server_name, name, version)]

        for sources, allowed in (
            ({"web": "allow"}, ["web"]),
            ({"web": "deny", "*": "allow"}, ["we", "web2"]),
            ({"*": "allow"}, ["web", "we", "web2"]),
            ({**MANY_DENIED, "web2": "deny", "*": "allow"}, ["web", "we"]),
            ({"we": "deny"}, []),
        ):
            rows = [{"Name": name, "Action": action} for name, action in sources.items()]
            self.cluster.write(Kind="service-intentions", Name="feed", Sources=rows)
            expected = [name for name in allowed for _ in versions]
            self.assertEventually(listeners, expected)
            self.assertEqual(listeners(), expected)
        self.assertEqual(self.resumed, {*versions})

    def test_sidecar(self) -> None:
        """
        A sidecar passes a service's greeting only to the callers that intentions allow, even if they resume a TLS
        session. The service is exported, so the sidecar also trusts the roots of a peer.
        """
        self.cluster.peer_with(self.peer)
        exports = [{"Name": "feed", "Consumers": [{"Peer": "dc3"}]}]
        self.cluster.write(Kind="exported-services", Name="default", Services=exports)
        sources = [{"Name": "guest", "Peer": "dc3", "Action": "allow"}]
        self.cluster.write(Kind="service-intentions", Name="*", Sources=sources)
        feed = self.cluster.service("feed", envoy=False)
        local = {"LocalServiceAddress": self.feed.host, "LocalServicePort": self.feed.port}
        feed.definition["Connect"]["SidecarService"]["Proxy"] |= local
        self.cluster.register(feed.definition)
        feed.start_envoy().wait_for_config("roots+")
        self.check(feed.address, "feed")

    def test_terminatingGateway(self) -> None:
        """
        A terminating gateway passes a service's greeting only to the callers that intentions allow, even if they resume
        a TLS session.
        """
        node = {"Node": "outside", "Address": self.feed.host, "Service": {"Service": "feed", "Port": self.feed.port}}
        self.cluster.agent.call("PUT", "/v1/catalog/register", node)
        self.cluster.write(Kind="terminating-gateway", Name="out", Services=[{"Name": "feed"}])
        trust = self.cluster.agent.call("GET", "/v1/connect/ca/roots")["TrustDomain"]
        self.check(self.cluster.gateway("terminating-gateway", "out").address, f"feed.default.dc1.internal.{trust}")


def served_path(path: str) -> str:
    """The file that the most lenient of servers would find at a path."""
    decoded = unquote(path.partition("?")[0]).replace("\\", "/")
    return posixpath.normpath(re.sub("/+", "/", re.sub(";[^/]*", "", decoded)))


class PathTests(MeshTestCase):
    """Only C{/public/} of C{shop} is published, also under the name C{/short}."""

    ESCAPES = tuple(
        f"{start}{dots}{slash}admin"
        for start in ("/public/", "/public//", "/public/%2F", "/public/%FF/../", "/short", "/short/")
        for dots in ("..", "%2e%2E", ".%2e", "%2E.", "%%32%65%%32%65")
        for slash in ("/", "//", "\\", "%2f", "%5C", ";a/", "%3B/")
    )
    ORDINARY = ("/public/a%2Fb", "/public/a.../..b", "/public/a?next=/../b", "/public/a;b=c")

    def setUp(self) -> None:
        self.cluster.write(Kind="proxy-defaults", Name="global", Config={"protocol": "http"})
        self.shop = self.cluster.service("shop", upstreams=["shop"])

    def check(self, address: Address) -> None:
        """Ordinary paths arrive unchanged, and none arrives that leads out of C{/public}."""
        self.assertEventually(lambda: address.get("/public/x/../a").json()["path"], "/public/a")
        self.assertEqual(tuple(address.get(path).json()["path"] for path in self.ORDINARY), self.ORDINARY)
        requests, escaped = self.shop.application.requests, []
        for path in self.ESCAPES:
            if address.get(path).status == 200 and not served_path(requests[-1].path).startswith("/public/"):
                escaped.append((path, requests[-1].path))
        self.assertEqual(escaped, [])

    def test_apiGateway(self) -> None:
        """An API gateway publishes only its routes' paths, and merges slashes so that they evade no rule."""
        gateway = self.cluster.gateway("api-gateway", "edge")
        self.cluster.allow("edge", "shop")
        listener = {"Name": "web", "Port": gateway.address.port, "Protocol": "http"}
        self.cluster.write(Kind="api-gateway", Name="edge", Listeners=[listener])
        rules = [
            {"Matches": [{"Path": {"Match": "prefix", "Value": path}}], "Services": [{"Name": name}], **more}
            for path, name, more in (
                ("/public/", "shop", {}),
                ("/public/closed", "absent", {}),
                ("/short", "shop", {"Filters": {"URLRewrite": {"Path": "/public/"}}}),
            )
        ]
        self.cluster.write(Kind="http-route", Name="shop", Parents=[{"Name": "edge"}], Rules=rules)
        self.check(gateway.address)
        self.assertEqual(gateway.address.get("/public//closed").status, 503)
        self.assertEqual(gateway.address.get("/short/a").json()["path"], "/public/a")

    def test_ingressGateway(self) -> None:
        """
        An ingress gateway whose router publishes only C{/public/} forwards ordinary paths unchanged, and forwards no
        path that leads out of it by an encoded C{..}.
        """
        routes = [
            {"Match": {"HTTP": {"PathPrefix": path}}, "Destination": {"Service": "shop", "PrefixRewrite": "/public/"}}
            for path in ("/public/", "/short")
        ]
        self.cluster.write(Kind="service-router", Name="site", Routes=routes)
        gateway = self.cluster.gateway("ingress-gateway", "edge")
        self.cluster.allow("edge", "shop")
        listener = {"Port": gateway.address.port, "Protocol": "http", "Services": [{"Name": "site", "Hosts": ["*"]}]}
        self.cluster.write(Kind="ingress-gateway", Name="edge", Listeners=[listener])
        self.check(gateway.address)

    def test_intention(self) -> None:
        """
        A sidecar whose intention allows only C{/public/} forwards ordinary paths unchanged, and forwards no path that
        leads out of it by an encoded C{..}.
        """
        source = {"Name": "shop", "Permissions": [{"Action": "allow", "HTTP": {"PathPrefix": "/public/"}}]}
        self.cluster.write(Kind="service-intentions", Name="shop", Sources=[source])
        self.check(self.shop.upstreams["shop"])
