"""A client agent has all data of its registered proxies, and configures them without servers or an authority."""

import json
import re
from typing import Any

from twisted.internet.defer import Deferred

from tests import slow
from tests.agent.cluster.envoys import SECRET, hosts
from tests.agent.cluster.memory_mesh import ACL, PUBLIC, MeshTestCase, named_sources
from txconsul.agent.cache.agent_cache import AgentCache
from txconsul.agent.cache.cache_settings import CACHED
from txconsul.agent.cache.leaves.leaf_certificates import LeafCertificates
from txconsul.agent.tokens.proxy_tokens import PROXY_SOURCE
from txconsul.connect.proxies.envoy_protobuf import ENDPOINT, LISTENER
from txconsul.connect.proxies.envoy_protobuf import SECRET as SECRETS
from txconsul.features.envoy.proxies import queries
from txconsul.features.envoy.proxies.queries import SharedWatch
from txconsul.testing.cache_disk import CacheDisk

GATEWAYS = ("api-gateway", "ingress-gateway", "mesh-gateway", "terminating-gateway")


class ProxiesTestCase(MeshTestCase):
    """A proxy of each kind."""

    def start(self, *arguments: Any, **configuration: Any) -> None:
        """Start the cluster, with a disk for the client agent's cache."""
        self.definitions: list[Any] = []
        super().start(*arguments, cache_disk=CacheDisk(), **configuration)

    def ask(self, method: str, path: str, body: Any = b"", status: int = 200) -> Any:
        """Send a request. A registration is noted in the form of a configuration file."""
        if path == "agent/service/register":
            text = re.sub(r'"[A-Z]\w*":', lambda key: re.sub(r"\B([A-Z])", r"_\1", key[0]).lower(), json.dumps(body))
            self.definitions.append({**json.loads(text), "token": SECRET})
        return super().ask(method, path, body, status)

    def register_all(self) -> list[str]:
        """Register the proxies with their entries, and return their IDs."""
        self.add_instance("db", "10.1.0.1")
        self.ask("POST", "query", {"Name": "near", "Service": {"Service": "db"}})
        self.ask("PUT", "config", {"Kind": "mesh", "Peering": {"PeerThroughMeshGateways": True}})
        listeners = [{"Port": 81, "Services": [{"Name": "db"}]}]
        self.write("ingress-gateway", "ingress-gateway", Listeners=listeners, TLS={"Enabled": True})
        self.write("terminating-gateway", "terminating-gateway", Services=[{"Name": "old"}])
        self.write("api-gateway", "api-gateway", Listeners=[{"Name": "a", "Port": 82, "Protocol": "tcp"}])
        self.write("tcp-route", "db", Parents=[{"Name": "api-gateway"}], Services=[{"Name": "db"}])
        upstreams = [
            {"DestinationName": "db", "LocalBindPort": 9000},
            {"DestinationName": "near", "DestinationType": "prepared_query", "LocalBindPort": 9001},
            {"DestinationName": "db", "DestinationPeer": "other", "LocalBindPort": 9002},
        ]
        sidecar = {"Proxy": {"Mode": "transparent", "Upstreams": upstreams}}
        self.ask("PUT", "agent/service/register", {"Name": "web", "Port": 80, "Connect": {"SidecarService": sidecar}})
        for kind in GATEWAYS:
            self.gateway(kind)
        self.cluster.advance(12)
        return ["web-sidecar-proxy", *GATEWAYS]

    def add_instance(self, name: str, address: str) -> None:
        """Register an instance on a node of its own."""
        service = {"Service": name, "Port": 1, "Connect": {"Native": True}}
        self.ask("PUT", "catalog/register", {"Node": address, "Address": address, "Service": service})

    def stop_server(self) -> None:
        """Kill the server, and wait until the queries have failed."""
        self.cluster["server1"].kill()
        self.cluster.advance(20)

    def restart_client(self) -> None:
        """Kill the client agent, and start it again. In memory, only services of its configuration come back."""
        self.cluster["client1"].kill()
        self.cluster["client1"].configuration["services"] = self.definitions
        self.cluster["client1"].start()
        self.cluster.advance(0.5)

    def token(self, service: str = "web") -> Any:
        """Create a token with a service identity."""
        return self.ask("PUT", "acl/token", {"ServiceIdentities": [{"ServiceName": service}]}).json()


@slow
class WithoutEnvoyTests(ProxiesTestCase):
    """The queries run while no Envoy is connected."""

    def count_queries(self) -> set[Any]:
        """Return a set that has the running queries."""
        running: set[Any] = set()
        start, stop = SharedWatch.__init__, SharedWatch.stop
        self.patch(SharedWatch, "__init__", lambda watch, *more: running.add(watch) or start(watch, *more))
        self.patch(SharedWatch, "stop", lambda watch: running.remove(watch) or stop(watch))
        return running

    @slow
    def test_everyKind(self) -> None:
        """
        For each kind of proxy, an Envoy that first connects while the server is down gets the same configuration as
        with the server running, also after a restart of the client agent.
        """
        self.start(acl=ACL)
        ids = self.register_all()
        self.stop_server()
        from_memory = [self.connect(id, token=SECRET)[0].has for id in ids]
        self.disconnect()
        self.restart_client()
        from_disk = [self.connect(id, token=SECRET)[0].has for id in ids]
        self.disconnect()
        self.cluster["server1"].start()
        self.cluster.advance(30)
        for id, *earlier in zip(ids, from_memory, from_disk, strict=True):
            has = self.connect(id, token=SECRET)[0].has
            self.assertTrue(has[LISTENER], id)
            self.assertEqual(earlier, [has, has], id)

    def test_mergedDefaults(self) -> None:
        """The first response about a proxy after a restart without servers has the values of config entries."""
        self.start(acl=ACL)
        self.write("proxy-defaults", "global", Config={"envoy_stats_bind_addr": "127.0.0.1:9102"})
        self.sidecar()
        self.cluster.advance(2)
        self.stop_server()
        self.restart_client()
        config = self.ask("GET", "agent/service/web-sidecar-proxy").json()["Proxy"]["Config"]
        self.assertEqual(config["envoy_stats_bind_addr"], "127.0.0.1:9102")

    def test_runningEnvoy(self) -> None:
        """An Envoy that connects again just after the agent's restart never loses an upstream's instances."""
        self.start(acl=ACL)
        self.add_instance("db", "10.1.0.1")
        self.sidecar("db")
        token = self.token()["SecretID"]
        self.connect(token=token)
        self.cluster.advance(6)
        self.stop_server()
        self.disconnect()
        self.restart_client()
        envoy, _ = self.connect(token=token, listeners={PUBLIC: "old"})
        self.assertEqual(envoy.received.count(ENDPOINT), 1)
        self.assertIn("10.1.0.1", str(envoy.has[ENDPOINT]))

    def test_oneToken(self) -> None:
        """
        When Envoy connects with a token other than the registration's, the agent's cache grows by only one entry, not
        by a second copy of all the proxy's data.
        """
        self.start(acl=ACL)
        self.sidecar("db")
        self.cluster.advance(2)
        count = len(self.cluster["client1"].agent.cache)
        self.connect(token=self.token()["SecretID"])
        self.assertEqual(len(self.cluster["client1"].agent.cache), count + 1)  # the agent still merges the defaults

    def test_everyReadIsCached(self) -> None:
        """
        Every read that proxies make goes through the agent cache with caching enabled, because only cached responses
        are stored on disk.
        """
        reads: set[tuple[str, bool]] = set()
        call = AgentCache.call

        def record(cache: AgentCache, method: str, request: Any, context: Any) -> Any:
            if context.source == PROXY_SOURCE:
                reads.add((method, method in CACHED and request.options.use_cache))
            return call(cache, method, request, context)

        self.patch(AgentCache, "call", record)
        self.start()
        self.register_all()
        self.assertEqual([method for method, is_cached in reads if not is_cached], [])
        self.assertGreaterEqual(len(reads), 17, reads)

    def test_changesWhileAway(self) -> None:
        """
        An Envoy that reconnects without servers gets the intention and the redirect that were added while it was away,
        although the token that registered its proxy has been deleted.
        """
        self.start(acl=ACL, default_intention_policy="allow")
        registering, envoys = self.token(), self.token()["SecretID"]
        sidecar = {"Proxy": {"Upstreams": [{"DestinationName": "db", "LocalBindPort": 9000}]}}
        service = {"Name": "web", "Port": 80, "Connect": {"SidecarService": sidecar}}
        headers = {"X-Consul-Token": registering["SecretID"]}
        self.cluster["client1"].ask("PUT", "/v1/agent/service/register", service, headers)
        self.connect(token=envoys)
        self.disconnect()
        self.ask("DELETE", f"acl/token/{registering['AccessorID']}")
        self.cluster.advance(40)
        self.add_instance("replica", "10.1.0.2")
        self.write("service-resolver", "db", Redirect={"Service": "replica"})
        self.deny("shop")
        self.stop_server()
        envoy, _ = self.connect(token=envoys)
        self.assertEqual(named_sources(envoy), ["shop"])
        self.assertIn("10.1.0.2", str(envoy.has[ENDPOINT]))

    def test_end(self) -> None:
        """
        The queries for a proxy without an Envoy stop when the proxy is deregistered, and also when its token is
        deleted.
        """
        running = self.count_queries()
        self.start(acl=ACL)
        self.sidecar("db")
        self.cluster.advance(2)
        of_web = [f"the {name} of web" for name in ("certificate", "defaults", "intentions", "peers")]
        of_every_proxy = ["the CA's roots", "the mesh entry mesh", *of_web]
        of_upstream = ["the discovery chain of db", *["the instances of db in dc1"] * 2]
        self.assertCountEqual([one.name for one in running], of_every_proxy + of_upstream)
        self.ask("PUT", "agent/service/deregister/web")
        self.cluster.advance(1)
        self.assertEqual(running, set())
        token = self.token()
        service = {"Name": "web", "Port": 80, "Connect": {"SidecarService": {}}}
        self.cluster["client1"].ask("PUT", "/v1/agent/service/register", service, {"X-Consul-Token": token["SecretID"]})
        self.cluster.advance(2)
        self.assertCountEqual([one.name for one in running], of_every_proxy)
        self.ask("DELETE", f"acl/token/{token['AccessorID']}")
        self.cluster.advance(40)
        self.assertEqual(running, set())

    def test_withoutGRPC(self) -> None:
        """An agent without a gRPC port runs no queries for a registered sidecar."""
        running = self.count_queries()
        self.start(ports={"grpc": -1})
        self.sidecar("db")
        self.cluster.advance(2)
        self.assertEqual(running, set())

    def test_builtinProxy(self) -> None:
        """
        After a request for a certificate with C{proxy-id}, the cached reads that the built-in proxy needs are answered
        even after a restart without servers.
        """
        self.start(ports={"grpc": -1}, acl=ACL)
        self.register_all()
        self.ask("GET", "agent/connect/ca/leaf/web?proxy-id=web-sidecar-proxy")
        self.cluster.advance(2)
        self.cluster.advance(6)
        self.stop_server()
        self.restart_client()
        for path, status in (
            ("agent/connect/ca/roots?", 200),
            ("config/mesh/mesh?", 200),
            ("config/proxy-defaults/global?", 404),
            ("config/service-defaults/web?", 404),
            ("connect/intentions/match?by=destination&name=web&", 200),
            ("health/connect/db?passing=1&", 200),
            ("query/near/execute?connect=true&", 200),
        ):
            self.ask("GET", f"{path}cached", status=status)

    def test_routesOfBuiltinProxy(self) -> None:
        """An upstream's chain and the instances of its targets are answered after a restart without servers."""
        self.start(ports={"grpc": -1})
        subsets = {"new": {"Filter": "Service.Port == 2"}, "old": {"OnlyPassing": True}}
        self.write("service-resolver", "other", Subsets=subsets, DefaultSubset="old")
        failover = {"*": {"Service": "other", "ServiceSubset": "old"}}
        self.write("service-resolver", "db", Subsets=subsets, DefaultSubset="new", Failover=failover)
        self.sidecar("db")
        self.ask("GET", "agent/connect/ca/leaf/web?proxy-id=web-sidecar-proxy")
        self.cluster.advance(8)
        self.stop_server()
        self.restart_client()
        for path in (
            "discovery-chain/db?",
            "health/connect/db?filter=Service.Port+%3D%3D+2&",
            "health/connect/other?passing=1&",
        ):
            self.ask("GET", f"{path}cached")


@slow
class WithoutAuthorityTests(ProxiesTestCase):
    """The agent has no certificates, as after a restart without stored ones, and the authority does not sign."""

    def setUp(self) -> None:
        """Register the proxies."""
        self.is_signing = False
        self.unsigned: list[Deferred[None]] = []
        sign = LeafCertificates._sign

        async def sign_later(leaves: LeafCertificates, *arguments: Any) -> Any:
            if not self.is_signing:
                self.unsigned.append(Deferred())
                await self.unsigned[-1]
            return await sign(leaves, *arguments)

        self.patch(LeafCertificates, "_sign", sign_later)
        self.start()
        self.register_all()

    def test_running(self) -> None:
        """
        While the CA does not sign, each reconnected Envoy keeps its own certificates and still gets new listeners and
        intentions. New certificates follow when signing resumes.
        """
        secrets = {
            "web-sidecar-proxy": ["leaf"],
            "api-gateway": ["leaf"],
            "ingress-gateway": ["leaf", "ingress-leaf"],
            "terminating-gateway": ["leaf:old"],
        }
        listeners = dict.fromkeys([PUBLIC, "default:0.0.0.0:8443", "db:0.0.0.0:81"], "old")
        envoys = {id: self.connect(id, listeners, secrets=names)[0] for id, names in secrets.items()}
        self.deny("shop")
        self.deny("shop", "old")
        self.assertEqual(named_sources(envoys["web-sidecar-proxy"]), ["shop"])
        self.assertIn("/svc/shop", str(envoys["terminating-gateway"].has[LISTENER]))
        for id, envoy in envoys.items():
            self.assertTrue(envoy.has[LISTENER] and "earlier" not in str(envoy.has[LISTENER]), id)
            self.assertEqual(
                [envoy.has[SECRETS][name] for name in secrets[id]], [{"name": "earlier"}] * len(secrets[id])
            )
        self.is_signing = True
        for waiting in self.unsigned:
            waiting.callback(None)
        self.cluster.advance(3)
        for id, envoy in envoys.items():
            for name in secrets[id]:
                self.assertIn("PRIVATE KEY", str(envoy.has[SECRETS][name]))

    def test_new(self) -> None:
        """
        While the CA does not sign, a new sidecar's Envoy gets nothing, and a new terminating gateway gets nothing that
        refers to the missing certificate.
        """
        self.assertEqual(self.connect()[0].received, [])
        self.assertNotIn("leaf:old", str(self.connect("terminating-gateway")[0].has))


@slow
class ReleaseTests(ProxiesTestCase):
    """A client agent releases only the data that no proxy needs."""

    def setUp(self) -> None:
        self.start()
        self.add_instance("api", "10.1.0.1")

    def files(self) -> set[str]:
        self.cluster.advance(6)
        return set(self.cluster["client1"].cache_disk.contents)

    def test_otherProxy(self) -> None:
        """
        A service's stored data survives when a gateway stops using that service, so a sidecar that still uses it gets
        its instances after a restart without servers.
        """
        self.sidecar("api")
        self.gateway("ingress-gateway")
        for listeners in ([{"Port": 81, "Services": [{"Name": "api"}]}], []):
            self.write("ingress-gateway", "ingress-gateway", Listeners=listeners)
            self.cluster.advance(6)
        self.stop_server()
        self.restart_client()
        envoy, _ = self.connect()
        self.cluster.advance(5)
        self.assertEqual(hosts(envoy), ["10.1.0.1"])

    def test_neededAgain(self) -> None:
        """
        Removing a service from a terminating gateway deletes some cache files, and adding it again brings the same
        files back.
        """
        self.gateway("terminating-gateway")
        found = []
        for services in ([{"Name": "old"}], [], [{"Name": "old"}]):
            self.write("terminating-gateway", "terminating-gateway", Services=services)
            found.append(self.files())
        self.assertLess(found[1], found[0])
        self.assertEqual(found[2], found[0])

    def test_outage(self) -> None:
        """Nothing is deleted while the data for a changed registration cannot be read, however long that takes."""
        self.patch(queries, "INCOMPLETE_SECONDS", 1)
        self.sidecar("api")
        before = self.files()
        self.stop_server()
        for name in ("db", "cache"):
            self.sidecar(name)
            self.cluster.advance(20)
        self.assertEqual(self.files(), before)

    def test_lastingFailure(self) -> None:
        """
        If one upstream's query always fails, a removed upstream's cache files are kept at first, and deleted at the
        next change after C{INCOMPLETE_SECONDS}.
        """
        self.patch(queries, "INCOMPLETE_SECONDS", 20)
        self.write("service-resolver", "far", Redirect={"Datacenter": "unknown"})
        self.sidecar("far", "api", "db")
        before = self.files()
        self.sidecar("far", "api")
        self.cluster.advance(30)
        self.assertFalse(before - self.files())
        self.add_instance("api", "10.1.0.2")
        self.assertTrue(before - self.files())
