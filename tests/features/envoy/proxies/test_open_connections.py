"""What an agent sends, and when, for the connections that outlive a change. L{tests.mesh} has real traffic."""

import json
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.memory_mesh import ACL, SECRET, MeshTestCase
from tests.features.envoy.resources.envoy import Envoy
from tests.features.envoy.resources.snapshots import found
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT, FILTER, LISTENER, URLS
from txconsul.features.envoy.resources.called_clusters import KEEP_SECONDS, KEPT_MAX, CalledClusters
from txconsul.features.envoy.resources.resource import encode_resource
from txconsul.features.envoy.xds_server import REPLACEMENT_SECONDS

AUTH = "auth.default.dc1.internal"


def extension(name: str, **arguments: Any) -> dict[str, Any]:
    return {"EnvoyExtensions": [{"Name": f"builtin/{name}", "Arguments": arguments}]}


def names_in(envoy: Envoy) -> set[str]:
    """Return the names of an Envoy's clusters, without their datacenters."""
    return {name.partition(".")[0] for name in envoy.has[CLUSTER]}


@slow
class CalledClusterTests(MeshTestCase):
    """The sidecar has the upstreams C{auth} and C{db}. Then it loses them, and all that calls another service."""

    def setUp(self) -> None:
        self.start()
        self.write("proxy-defaults", "global", Config={"protocol": "http"})
        self.sidecar("auth", "db")
        self.envoy = self.connect()[0]
        (self.auth,) = [name for name in self.envoy.has[CLUSTER] if name.startswith(AUTH)]

    def kept(self) -> set[str]:
        """Undo all settings, and return the clusters that Envoy still has, apart from that of its service."""
        self.cluster.advance(1)
        self.write("service-defaults", "web", Protocol="http")
        self.deny("shop")
        self.sidecar()
        self.cluster.advance(3)
        return names_in(self.envoy) - {"local_app"}

    def authorize_by(self, **target: Any) -> None:
        self.write("service-defaults", "web", **extension("ext-authz", Config={"GrpcService": {"Target": target}}))

    def test_upstreams(self) -> None:
        """Envoy loses the cluster of a removed upstream within seconds if no filter calls that cluster."""
        self.assertEqual(self.kept(), set())

    def test_localAuthorizer(self) -> None:
        """
        Envoy keeps the cluster of a local C{ext-authz} server after the extension is removed, for connections that are
        still open.
        """
        self.authorize_by(URI="127.0.0.1:9191")
        self.assertEqual(self.kept(), {"local_ext_authz"})

    def test_authorizerWithFailover(self) -> None:
        """
        Envoy keeps the cluster of an upstream that C{ext-authz} called, and its failover targets, after the extension
        and the upstream are removed.
        """
        self.write("service-resolver", "auth", Failover={"*": {"Service": "standby"}})
        self.authorize_by(Service={"Name": "auth"})
        self.assertEqual(self.kept(), {"auth", "failover-target~0~auth", "failover-target~1~auth"})

    def test_keyServer(self) -> None:
        """Envoy keeps the cluster that fetches a JWT provider's keys after the intentions stop naming that provider."""
        self.write("jwt-provider", "login", JSONWebKeySet={"Remote": {"URI": "http://127.0.0.1:9191/keys"}})
        sources = [{"Name": "shop", "Action": "allow"}]
        self.write("service-intentions", "web", Sources=sources, JWT={"Providers": [{"Name": "login"}]})
        self.assertEqual(self.kept(), {"jwks_cluster_login"})

    def test_tracer(self) -> None:
        """
        Envoy keeps the cluster of an upstream that collected its traces after the tracing setting and the upstream are
        removed.
        """
        zipkin = {"@type": URLS["Zipkin"], "collector_cluster": self.auth}
        tracing = {"@type": URLS["Tracing"], "provider": {"name": "zipkin", "typed_config": zipkin}}
        self.sidecar("auth", "db", envoy_listener_tracing_json=json.dumps(tracing))
        self.assertEqual(self.kept(), {"auth"})

    def test_script(self) -> None:
        """
        Envoy keeps the cluster of an upstream that a Lua script called after the script and the upstream are removed.
        """
        script = f"function envoy_on_request(handle) handle:httpCall('{self.auth}', {{}}, '', 1000) end"
        self.write("service-defaults", "web", **extension("lua", Listener="inbound", Script=script))
        self.assertEqual(self.kept(), {"auth"})

    def test_end(self) -> None:
        """
        A cluster that is kept for open connections is still there after 600 seconds, Envoy's drain time, and is removed
        after C{KEEP_SECONDS} without any other change.
        """
        self.authorize_by(URI="127.0.0.1:9191")
        self.kept()
        self.cluster.advance(600)
        before = names_in(self.envoy)
        self.cluster.advance(KEEP_SECONDS - 600)
        self.assertEqual((before, names_in(self.envoy)), ({"local_app", "local_ext_authz"}, {"local_app"}))

    def test_lateSubscription(self) -> None:
        """
        Envoy gets the intentions filter of an old filter chain even if it subscribes to it after the stream's first
        configuration.
        """
        self.envoy.say(FILTER, resource_names_subscribe=["intentions~~~old~"])
        self.cluster.advance(1)
        self.assertIn("intentions~~~old~", self.envoy.has[FILTER])


@slow
class EqualRulesTests(MeshTestCase):
    """The sidecar of an HTTP service gets no new listener, which would drain its connections."""

    def setUp(self) -> None:
        self.start()
        self.sidecar(protocol="http")
        self.intend("a", "b")
        self.envoy = self.connect()[0]
        self.envoy.received.clear()

    def intend(self, *sources: str) -> None:
        self.write("service-intentions", "web", Sources=[{"Name": name, "Action": "deny"} for name in sources])
        self.cluster.advance(1)

    def test_otherOrder(self) -> None:
        """The order of the sources in the entry changes no listener."""
        self.intend("b", "a")
        self.assertEqual(self.envoy.received, [])

    def test_otherService(self) -> None:
        """The intentions of another service change no listener."""
        self.deny("a", "db")
        self.assertEqual(self.envoy.received, [])


@slow
class ReplacedListenerTests(MeshTestCase):
    """An ingress gateway has a TCP listener for C{blue}. Its Envoy accepts no new cluster until a test allows it."""

    def setUp(self) -> None:
        self.start()
        self.gateway("ingress-gateway")
        self.listen("blue")
        self.envoy = self.connect("ingress-gateway")[0]
        self.acknowledgements: list[dict[str, Any]] = []
        self.say = self.envoy.say

        def say(url: str, **fields: Any) -> None:
            if url == CLUSTER:
                self.acknowledgements.append(fields)
            else:
                self.say(url, **fields)

        self.patch(self.envoy, "say", say)
        self.envoy.received.clear()

    def listen(self, service: str, port: int = 9000) -> None:
        listener = {"Port": port, "Protocol": "tcp", "Services": [{"Name": service}]}
        self.write("ingress-gateway", "ingress-gateway", Listeners=[listener])
        self.cluster.advance(1)

    def listeners(self) -> tuple[list[str], int]:
        """Return the services of Envoy's listeners, and the number of responses that have changed them."""
        return [name.partition(":")[0] for name in self.envoy.has[LISTENER]], self.envoy.received.count(LISTENER)

    def accept_clusters(self) -> None:
        while self.acknowledgements:
            self.say(CLUSTER, **self.acknowledgements.pop())
            self.cluster.advance(0.1)

    def test_ready(self) -> None:
        """
        When a listener changes to a new service, Envoy keeps the old listener until it has accepted the new cluster.
        Then one response replaces the listener.
        """
        self.listen("green")
        before = self.listeners()
        self.accept_clusters()
        self.assertEqual((before, self.listeners()), ((["blue"], 0), (["green"], 1)))

    def test_neverReady(self) -> None:
        """One response replaces the listener after a limited time, if the new cluster does not become ready."""
        self.listen("green")
        self.cluster.advance(REPLACEMENT_SECONDS)
        self.assertEqual(self.listeners(), (["green"], 1))

    def test_furtherChanges(self) -> None:
        """
        Changing a listener's service every second does not keep postponing its replacement, although Envoy accepts no
        new cluster.
        """
        for name in ("green", "red", "pink"):
            self.listen(name)
        self.assertIn(self.listeners()[0], (["red"], ["pink"]))

    def test_laterChange(self) -> None:
        """
        After one replacement of a listener has been sent without its cluster being accepted, the next replacement waits
        for its cluster again.
        """
        self.listen("green")
        self.cluster.advance(REPLACEMENT_SECONDS)
        self.listen("red")
        self.assertEqual(self.listeners()[0], ["green"])

    def test_removed(self) -> None:
        """A removed listener does not wait for a new one at another port."""
        self.listen("green", 19000)
        self.assertEqual(self.listeners(), ([], 1))


class KeptClusterTests(SynchronousTestCase):
    """See L{CalledClusters}."""

    def test_earlierStream(self) -> None:
        """Of the clusters from an earlier stream, those that exist only for filters are kept."""
        called = CalledClusters(["db", "local_ext_authz_2", "jwks_cluster_a", "local_access_log"])
        kept = called.apply({CLUSTER: {}, ENDPOINT: {}}, [], 0)[CLUSTER]
        self.assertEqual([*kept], ["local_ext_authz_2", "jwks_cluster_a", "local_access_log"])

    def test_missing(self) -> None:
        """A called cluster or a failover target that does not exist is not kept."""
        called, auth = CalledClusters([]), encode_resource(CLUSTER, {"name": "auth"})._replace(members=("standby",))
        called.apply({CLUSTER: {"auth": auth}, ENDPOINT: {}}, ["auth", "missing"], 0)
        self.assertEqual([*called.apply({CLUSTER: {}, ENDPOINT: {}}, [], 0)[CLUSTER]], ["auth"])

    def test_stillCalled(self) -> None:
        """
        Clusters that a filter still calls do not count toward C{KEPT_MAX}, so they do not push out a kept cluster.
        """
        called = CalledClusters(["local_ext_authz"])
        clusters = {name: encode_resource(CLUSTER, {"name": name}) for name in map(str, range(KEPT_MAX))}
        for _ in range(2):
            kept = called.apply({CLUSTER: clusters, ENDPOINT: {}}, clusters, 0)[CLUSTER]
        self.assertIn("local_ext_authz", kept)

    def test_bound(self) -> None:
        """If more than C{KEPT_MAX} clusters are kept for open connections, the oldest is removed."""
        called = CalledClusters([])
        for name in map(str, range(KEPT_MAX + 2)):
            resources = {CLUSTER: {name: encode_resource(CLUSTER, {"name": name})}, ENDPOINT: {}}
            kept = called.apply(resources, [name], 0)[CLUSTER]
        self.assertEqual([*kept], [*map(str, range(1, KEPT_MAX + 2))])


@slow
class RenewalTests(MeshTestCase):
    """The sidecar calls two instances of a gRPC service in C{dc2}, through a mesh gateway."""

    def prepare(self, protocol: str = "grpc", rules: str = "", mode: str = "remote") -> None:
        """Connect an Envoy. @param rules: those of its token, if ACLs are to be enabled."""
        acl = {"acl": {**ACL, "tokens": {**ACL["tokens"], "replication": SECRET}}} if rules else {}
        self.start(("dc1", "dc2"), ports={"grpc": 8502}, primary_datacenter="dc1", **acl)
        self.cluster.advance(5)
        self.write("proxy-defaults", "global", Config={"protocol": protocol}, MeshGateway={"Mode": mode})
        self.write("service-resolver", "far", Redirect={"Service": "api", "Datacenter": "dc2"})
        gateway = {"Service": "mesh-gateway", "Kind": "mesh-gateway", "Port": 1}
        self.register("10.7.0.9", Service=gateway)
        for host in ("10.7.0.1", "10.7.0.2"):
            self.set_instance(host, "passing")
        self.sidecar("far")
        token = ""
        if rules:
            self.ask("PUT", "acl/policy", {"Name": "proxy", "Rules": rules})
            token = self.ask("PUT", "acl/token", {"Policies": [{"Name": "proxy"}]}).json()["SecretID"]
        self.envoy = self.connect(token=token)[0]

    def register(self, host: str, **fields: Any) -> None:
        self.ask("PUT", "catalog/register", {"Datacenter": "dc2", "Node": host, "Address": host, **fields})

    def set_instance(self, host: str, status: str) -> None:
        service = {"Service": "api", "Port": 1, "Connect": {"Native": True}}
        self.register(host, Service=service, Check={"Name": "up", "Status": status})

    def replacements(self, seconds: int) -> list[int]:
        """Let time pass, and return the seconds in which the clusters have changed."""
        times = []
        for second in range(1, seconds + 1):
            self.envoy.received.clear()
            self.cluster.advance(1)
            times += [second] * self.envoy.received.count(CLUSTER)
        return times

    def durations(self) -> list[str]:
        return found(self.envoy.has[CLUSTER], "max_connection_duration")

    def test_healthy(self) -> None:
        """
        Envoy's clusters do not change and have no maximum connection duration while all remote gRPC instances are
        healthy, also if one is added or gets a warning.
        """
        self.prepare()
        self.set_instance("10.7.0.3", "passing")
        self.set_instance("10.7.0.1", "warning")
        self.assertEqual((self.replacements(35), self.durations()), ([], []))

    def test_critical(self) -> None:
        """
        After a remote gRPC instance turns critical, Envoy's clusters are changed twice, after 3 and 31 seconds, to
        replace its connections.
        """
        self.prepare()
        self.set_instance("10.7.0.1", "critical")
        self.assertEqual(self.replacements(70), [3, 31])

    def test_gone(self) -> None:
        """A sidecar's connections are replaced after an instance has gone, although another has taken its place."""
        self.prepare()
        self.set_instance("10.7.0.3", "passing")
        self.ask("PUT", "catalog/deregister", {"Datacenter": "dc2", "Node": "10.7.0.1"})
        self.assertEqual(self.replacements(5), [3])

    def test_flapping(self) -> None:
        """A remote instance that fails ten times in a minute changes Envoy's clusters only three times."""
        self.prepare()
        count = 0
        for status in ("critical", "passing") * 10:
            self.set_instance("10.7.0.1", status)
            count += len(self.replacements(3))
        self.assertEqual(count, 3)

    def test_newStream(self) -> None:
        """
        A reconnected Envoy gets changed clusters, which replaces its connections, if an instance came during the old
        stream and went in between.
        """
        self.prepare()
        self.set_instance("10.7.0.3", "passing")
        self.disconnect()
        self.ask("PUT", "catalog/deregister", {"Datacenter": "dc2", "Node": "10.7.0.3"})
        self.assertNotEqual(self.connect()[0].has[CLUSTER], self.envoy.has[CLUSTER])

    def test_remoteGateway(self) -> None:
        """
        A sidecar that uses the local mesh gateway gets its clusters changed once, to replace its connections, after the
        remote gateway turns critical.
        """
        self.prepare(mode="local")
        self.register("10.7.0.9", Check={"Name": "up", "Status": "critical"})
        self.assertEqual(len(self.replacements(25)), 1)

    def test_http1(self) -> None:
        """
        For an HTTP/1.1 upstream, connections have a maximum duration of 30 seconds, and a failing instance changes no
        cluster.
        """
        self.prepare("http")
        self.set_instance("10.7.0.1", "critical")
        self.assertEqual((self.replacements(5), self.durations()), ([], ["30s"]))

    def test_healthByPermissions(self) -> None:
        """
        Connections have no maximum duration if the proxy's token may see all remote instances. If some or all are
        hidden from it, the maximum is 30 seconds.
        """
        own = 'service "web" { policy = "write" }'
        own += ' service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }'
        for denied, expected in (("node other", []), ("node 10.7.0.1", ["30s"]), ("service api", ["30s"])):
            kind, name = denied.split()
            self.prepare(rules=f'{own} {kind} "{name}" {{ policy = "deny" }}')
            self.assertEqual(self.durations(), expected, denied)
