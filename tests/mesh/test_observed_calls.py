"""The callers that real Envoys and uvicorn report."""

import contextlib
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from threading import Thread

from tests.mesh.harness import MeshTestCase, Service, examples
from tests.mesh.harness.uvicorn import RawCaller, start_uvicorn, wait_for_instance
from tests.mesh.jwt_issuer import ISSUER, Issuer, requiring
from tests.mesh.peering_steps import export, intend, upstream
from tests.real.process import own_address
from txconsul.features.envoy.resources.call_log import WITH_HANDSHAKES
from txconsul.features.envoy.resources.extensions.versions import satisfies
from txconsul.records.mesh.call_constants import PATH, SETTING

OBSERVED = {"Config": {SETTING: True}}
_APPLICATION_DATA = 23


def counts(cluster, destination):
    """Return the counts of a destination's callers, by their sources and results."""
    calls = cluster.agent.call("GET", f"{PATH}?destination={destination}")["Calls"]
    return {(one["Source"], one["Allowed"]): one["Count"] for one in calls}


def gaps(cluster, destination):
    return cluster.agent.call("GET", f"{PATH}?destination={destination}")["Destinations"][0]["Gaps"]


def send_only_certificate(service: Service, context):
    """Begin a handshake of TLS 1.3, and close the connection before the signature that proves the key."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = context.wrap_bio(incoming, outgoing)
    with service.address.connect() as connection:
        while True:
            try:
                tls.do_handshake()
                break
            except ssl.SSLWantReadError:
                connection.sendall(outgoing.read())
                incoming.write(connection.recv(1 << 16))
        kind = 0
        while kind != _APPLICATION_DATA:  # the first encrypted record has the certificate
            head = outgoing.read(5)
            connection.sendall(head + outgoing.read(int.from_bytes(head[3:])))
            kind = head[0]
        connection.shutdown(socket.SHUT_WR)
        with contextlib.suppress(ConnectionError):
            connection.recv(1)


class ObservedCallTests(MeshTestCase):
    """The record outlives a test, so each one has destinations of its own."""

    def test_protocols(self):
        """With the manual's setting, requests by HTTP/2 and gRPC count, and those without a required JWT as denied."""
        cluster, issuer = self.cluster, Issuer()
        cluster.write(*examples("observed-calls.md", "Let Envoy report").entries())
        cluster.write(Kind="jwt-provider", Name="login", Issuer=ISSUER, JSONWebKeySet=issuer.local)
        cluster.service("seen-grpc", "grpc"), cluster.service("seen-jwt", "http2")
        cluster.allow("web", "seen-grpc")
        sources = [{"Name": "web", "Action": "allow"}]
        cluster.write(Kind="service-intentions", Name="seen-jwt", Sources=sources, **requiring("login"))
        ports = cluster.service("web", upstreams=["seen-grpc", "seen-jwt"]).upstreams
        self.assertEventually(lambda: ports["seen-grpc"].grpc("/a.B/C").trailers.get("grpc-status"), "0")
        self.assertEventually(lambda: ports["seen-jwt"].get("/", issuer.bearer(), http2=True).status, 200)
        self.assertEqual(ports["seen-jwt"].get("/", http2=True).status, 403)
        self.assertEventually(lambda: counts(cluster, "seen-grpc").get(("web", True)), 1)
        self.assertEventually(lambda: counts(cluster, "seen-jwt").keys(), {("web", True), ("web", False)})
        self.assertEqual(gaps(cluster, "seen-jwt"), [])

    def test_usersLogs(self):
        """A user's access log and a Lua extension work beside the log of calls, and that log has no periodic lines."""
        cluster, script = self.cluster, 'function envoy_on_response(one) one:headers():add("x-lua", "yes") end'
        lua = {
            "Name": "builtin/lua",
            "Arguments": {"ProxyType": "connect-proxy", "Listener": "inbound", "Script": script},
        }
        logs = {"Enabled": True, "TextFormat": "logged %REQ(:PATH)%"}
        cluster.write(Kind="proxy-defaults", Name="global", AccessLogs=logs, EnvoyExtensions=[lua], **OBSERVED)
        cluster.allow("web", "seen-logs")
        api, web = (
            cluster.service("seen-logs", "http"),
            self.enterContext(contextlib.closing(RawCaller(cluster, "web"))),
        )
        self.assertEqual(web.request(api.address, "GET /one").headers["x-lua"], "yes")
        self.assertEventually(lambda: counts(cluster, "seen-logs"), {("web", True): 1})
        self.assertEventuallyIn("logged /one", lambda: api.envoy.log)
        self.assertIn("'DownstreamPeriodic'], 'exclude': True}", str(api.envoy.config()))

    def test_uvicorn(self):
        """A Python service counts each request, without any setting."""
        cluster = self.cluster
        cluster.write(Kind="service-defaults", Name="seen-python", Protocol="http")
        cluster.allow("web", "seen-python")
        address, _ = start_uvicorn(cluster, "seen-python", "tests.mesh.web_apps:echo")
        wait_for_instance(cluster, "seen-python", address)
        for name, status in ("web", 200), ("shop", 403):
            with contextlib.closing(RawCaller(cluster, name)) as caller:
                self.assertEqual(caller.request(address, "GET /").status, status)
        self.assertEventually(lambda: counts(cluster, "seen-python"), {("web", True): 1, ("shop", False): 1})
        self.assertEqual(gaps(cluster, "seen-python"), [])

    def test_peer(self):
        """A request that a mesh gateway forwards counts for the peer's service."""
        west, east = self.cluster, self.peer
        west.peer_with(east)
        east.gateway("mesh-gateway"), east.service("seen-peer", "http", proxy=OBSERVED)
        export(east, west, "seen-peer")
        intend(east, "seen-peer", west, "allow")
        port = west.service("web", upstreams=[upstream("seen-peer", east)]).upstreams["seen-peer"]
        self.assertEventually(lambda: port.get("/").status, 200)

        def allowed():
            calls = east.agent.call("GET", f"{PATH}?destination=seen-peer")["Calls"]
            return [(one["Source"], one.get("SourcePeer"), one.get("Intention")) for one in calls if one["Allowed"]]

        self.assertEventually(allowed, [("web", "dc1", ["web", "seen-peer"])])

    def test_halfHandshake(self):
        """A certificate without its signature is no caller of a service that speaks first."""
        cluster, listener = self.cluster, self.enterContext(socket.create_server((own_address()[0], 0)))
        self.addCleanup(listener.shutdown, socket.SHUT_RDWR)

        def greet():
            with contextlib.suppress(OSError):
                while True:
                    with listener.accept()[0] as connection, contextlib.suppress(OSError):
                        connection.sendall(b"hello")
                        connection.recv(10)

        Thread(target=greet, daemon=True).start()
        feed = cluster.service("seen-feed", proxy=OBSERVED, envoy=False)
        host, port = listener.getsockname()
        feed.definition["Connect"]["SidecarService"]["Proxy"] |= {"LocalServiceAddress": host, "LocalServicePort": port}
        cluster.register(feed.definition)
        cluster.allow("*", "seen-feed")
        version = feed.start_envoy().admin.get("/server_info").json()["version"]
        send_only_certificate(feed, RawCaller(cluster, "forged").context)
        for name, data in ("listener", b""), ("talker", b"hi"):
            with feed.address.connect(RawCaller(cluster, name).context) as connection:
                self.assertEqual(connection.recv(5), b"hello")
                connection.sendall(data)
        listener_is_known = satisfies(version.split("/")[1], WITH_HANDSHAKES)
        expected = {("talker", True): 1} | ({("listener", True): 1} if listener_is_known else {})
        self.assertEventually(lambda: counts(cluster, "seen-feed"), expected)
        self.assertEqual(gaps(cluster, "seen-feed") == [], listener_is_known)

    def test_manyThreads(self):
        """No call is lost if Envoy has more threads than the agent keeps streams."""
        cluster = self.new_cluster(server={"limits": {"grpc_max_conns_per_client": 11}}, client=None)
        cluster.allow("*", "db")
        config = {SETTING: True, "balance_inbound_connections": "exact_balance"}
        db = cluster.service("db", proxy={"Config": config}, envoy=False)
        db.start_envoy(threads=4)
        web = RawCaller(cluster, "web").context

        def call(_):
            with db.address.connect(web) as connection:
                connection.sendall(b"x")
                return connection.recv(100)

        with ThreadPoolExecutor(8) as pool:
            for total in (40, 80):
                self.assertEqual(set(pool.map(call, range(40))), {b"db: x"})
                self.assertEventually(lambda: counts(cluster, "db"), {("web", True): total})
        self.assertEqual(gaps(cluster, "db"), [])
        self.assertEventually(lambda: db.envoy.stats("local_agent.upstream_cx_active").popitem()[1] <= 3, True)
        self.assertGreater(db.envoy.stats("local_agent.upstream_cx_total").popitem()[1], 5)
