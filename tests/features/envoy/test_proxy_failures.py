"""The mesh never fails open: whatever else fails, Envoy gets its intentions, and only with a token that permits it."""

from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater

from tests import slow
from tests.agent.cluster.envoys import ANONYMOUS
from tests.agent.cluster.memory_mesh import ACL, PUBLIC, MeshTestCase, named_sources, rules_of
from txconsul.connect import envoy_validation
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT, LISTENER, ROUTE
from txconsul.errors import Unavailable
from txconsul.features.envoy.proxies import update_rate
from txconsul.features.envoy.proxies.queries import SharedWatches
from txconsul.features.envoy.proxies.registered_proxies import RegisteredProxies
from txconsul.features.envoy.resources.builders import endpoints
from txconsul.features.envoy.xds_stream import LOGGED_QUERIES_MAX, RESUME_SECONDS
from txconsul.net.grpc.client import CallFailed, SingleCall
from txconsul.net.grpc.server import StatusCode
from txconsul.system.scheduling.time_slices import TimeSlicer

EXT_AUTHZ = {
    "Name": "builtin/ext-authz",
    "Arguments": {"ProxyType": "connect-proxy", "Config": {"GrpcService": {"Target": {"URI": "127.0.0.1:9191"}}}},
}
LOOKAHEAD = "/(?!public).*"


@slow
class FailedQueryTests(MeshTestCase):
    """Queries that fail, or never return."""

    def setUp(self) -> None:
        """Start a cluster in which queries can be broken. They run only while Envoy is connected."""
        self.patch(RegisteredProxies, "_is_kept", lambda proxies, id: False)
        self.start()
        self.broken: dict[tuple[str, str], Any] = {}
        read = SharedWatches.send

        def read_unless_broken(watches: SharedWatches, token: str, method: Any, request: Any, index: int) -> Any:
            name = getattr(request, "name", "") or getattr(request, "service_name", "")
            broken = self.broken.get((method.name, name))
            return read(watches, token, method, request, index) if broken is None else broken()

        self.patch(SharedWatches, "send", read_unless_broken)

    def unavailable(self) -> None:
        """Fail a query."""
        raise Unavailable("out of order")

    def test_unreachableDatacenter(self) -> None:
        """
        If a failover datacenter is unreachable, Envoy still gets its listeners and new intentions, and the failure is
        logged once.
        """
        self.write("service-resolver", "db", Failover={"*": {"Datacenters": ["dc2"]}})
        self.sidecar("db")
        envoy, _ = self.connect()
        self.assertEqual([*envoy.has[LISTENER]], [PUBLIC, "db:127.0.0.1:9000"])
        self.cluster.advance(30)
        self.deny("shop")
        self.assertEqual(named_sources(envoy), ["shop"])
        self.assertEqual(self.logged("the instances of db in dc2"), 1)

    @slow
    def test_lostDatacenter(self) -> None:
        """When a datacenter goes down, its last instances stay, and this is logged once."""
        self.start(("dc1", "dc2"), ports={"grpc": 8502}, primary_datacenter="dc1")
        self.cluster.advance(20)
        db = {"Name": "db", "Port": 81, "Connect": {"SidecarService": {}}}
        self.cluster["dc2-server1"].ask("PUT", "/v1/agent/service/register", db)
        self.write("service-resolver", "db", Redirect={"Datacenter": "dc2"})
        self.sidecar("db")
        envoy, _ = self.connect()
        self.cluster.result(self.cluster["dc2-server1"].stop())
        self.cluster.advance(200)
        self.deny("shop")
        self.assertEqual(named_sources(envoy), ["shop"])
        self.assertIn(self.cluster["dc2-server1"].address, str(envoy.has[ENDPOINT]))
        self.assertEqual(self.logged("the instances of db in dc2"), 1)

    def test_sidecar(self) -> None:
        """Only the upstream without a discovery chain is missing, until its query works again."""
        self.broken["DiscoveryChain.Get", "db"] = self.unavailable
        self.broken["Health.ServiceNodes", "api"] = self.broken["Peering.TrustBundleListByService", "web"] = Deferred
        self.sidecar("db", "api")
        envoy, _ = self.connect()
        self.deny("shop")
        self.assertEqual([*envoy.has[LISTENER]], [PUBLIC, "api:127.0.0.1:9001"])
        self.assertEqual(named_sources(envoy), ["shop"])
        self.broken.clear()
        self.cluster.advance(6)
        self.assertIn("db:127.0.0.1:9000", envoy.has[LISTENER])
        self.assertEqual((self.logged("out of order"), self.logged("no response yet")), (1, 2))

    def test_manyFailures(self) -> None:
        """The log names only some of many failed queries, and counts the others."""
        names = [f"s{number}" for number in range(LOGGED_QUERIES_MAX + 3)]
        self.broken = {("DiscoveryChain.Get", name): Deferred for name in names}
        self.sidecar(*names)
        self.connect()
        self.assertEqual((self.logged("no response yet"), self.logged("proxy count=3")), (LOGGED_QUERIES_MAX, 1))

    def test_unexpectedError(self) -> None:
        """A query is repeated after any exception."""
        self.broken["DiscoveryChain.Get", "db"] = lambda: 1 / 0
        self.sidecar("db")
        envoy, _ = self.connect()
        self.cluster.advance(20)
        self.broken.clear()
        self.cluster.advance(6)
        self.assertEqual(len(envoy.has[LISTENER]), 2)
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)

    def test_required(self) -> None:
        """Envoy gets no configuration while the query for the C{mesh} config entry fails."""
        self.sidecar()
        self.broken["ConfigEntry.Get", "mesh"] = self.unavailable
        envoy, _ = self.connect()
        self.cluster.advance(20)
        self.assertEqual(envoy.received, [])

    def test_intentions(self) -> None:
        """
        While the query for intentions fails, a new Envoy gets only its upstream listeners, and one that is already
        running gets no update. Both get the public listener once the query works.
        """
        self.sidecar("db")
        self.broken["Intention.Match", ""] = self.unavailable
        (new, _), (running, _) = self.connect(), self.connect(listeners={PUBLIC: "old"})
        self.cluster.advance(20)
        self.assertEqual(([*new.has[LISTENER]], running.received), (["db:127.0.0.1:9000"], []))
        self.assertEqual(self.logged("the intentions are not known"), 1)
        self.broken.clear()
        self.cluster.advance(6)
        self.assertEqual([envoy.has[LISTENER][PUBLIC]["name"] for envoy in (new, running)], [PUBLIC] * 2)

    def test_defaults(self) -> None:
        """
        While the query for service defaults fails, a sidecar gets only its upstream listeners and a mesh gateway gets
        none, which is logged. The missing listeners arrive once the query works.
        """
        self.sidecar("db")
        self.gateway("mesh-gateway")
        for count, failure in enumerate(
            (self.unavailable, lambda: deferLater(self.cluster.clock, 20, self.unavailable))
        ):
            for name in ("web", "mesh-gateway"):
                self.broken["ConfigEntry.ResolveServiceConfig", name] = failure
            (sidecar, _), (gateway, _) = self.connect(), self.connect("mesh-gateway")
            self.cluster.advance(10)
            self.assertEqual(([*sidecar.has[LISTENER]], gateway.has[LISTENER]), (["db:127.0.0.1:9000"], {}))
            self.broken.clear()
            self.cluster.advance(20)
            self.assertEqual((PUBLIC in sidecar.has[LISTENER], len(gateway.has[LISTENER])), (True, 1))
            self.assertEqual(self.logged("service-defaults are not known"), 2 * (count + 1))
            self.disconnect()

    def test_defaultsAfterRestart(self) -> None:
        """An Envoy that has listeners keeps them if the query fails only briefly, and loses them otherwise."""
        self.sidecar()
        for seconds, removed in ((0, []), (RESUME_SECONDS, [PUBLIC])):
            self.broken["ConfigEntry.ResolveServiceConfig", "web"] = self.unavailable
            envoy, _ = self.connect(listeners={PUBLIC: "old"})
            self.cluster.advance(seconds)
            self.assertEqual([PUBLIC] if PUBLIC not in envoy.has[LISTENER] else [], removed)
            self.broken.clear()
            self.cluster.advance(6)
            self.assertEqual(envoy.has[LISTENER][PUBLIC]["name"], PUBLIC)
            self.disconnect()

    def test_defaultsOfNewUpstream(self) -> None:
        """
        If the query for service defaults fails after an upstream is added, the public listener stays, and the upstream
        gets its listener.
        """
        self.sidecar()
        envoy, _ = self.connect()
        self.broken["ConfigEntry.ResolveServiceConfig", "web"] = self.unavailable
        self.sidecar("db")
        self.cluster.advance(4)
        self.assertEqual([*envoy.has[LISTENER]], [PUBLIC, "db:127.0.0.1:9000"])

    def test_gateways(self) -> None:
        """Each kind of gateway serves the services whose queries work."""
        self.broken["DiscoveryChain.Get", "db"] = self.broken["Health.ServiceNodes", "db"] = Deferred
        self.broken["FederationState.ListMeshGateways", ""] = self.unavailable
        self.sidecar()
        self.ask("PUT", "agent/service/register", {"Name": "db", "Port": 81})
        listeners = [{"Port": port, "Services": [{"Name": name}]} for port, name in ((81, "db"), (82, "web"))]
        self.write("ingress-gateway", "ingress-gateway", Listeners=listeners)
        self.write("terminating-gateway", "terminating-gateway", Services=[{"Name": "db"}, {"Name": "web"}])
        for kind in ("ingress-gateway", "terminating-gateway", "mesh-gateway"):
            self.gateway(kind)
            envoy, _ = self.connect(kind)
            self.assertEqual([name.partition(".")[0] for name in envoy.has[CLUSTER]], ["web"], kind)
            self.assertEqual(len(envoy.has[LISTENER]), 1)

    def test_deregistered(self) -> None:
        """An Envoy that runs on after its deregistration still gets intentions."""
        self.sidecar()
        envoy, _ = self.connect()
        self.ask("PUT", "agent/service/deregister/web")
        self.deny("shop")
        self.assertEqual(named_sources(envoy), ["shop"])


class SliceTests(MeshTestCase):
    """A configuration is computed in several turns."""

    @slow
    def test_changesMeanwhile(self) -> None:
        """No change is lost, and the instances of several steps arrive together."""
        self.patch(update_rate, "TimeSlicer", lambda clock: TimeSlicer(clock, 0.0, 0.02))
        self.patch(endpoints, "_INSTANCES_PER_STEP", 2)
        self.start()
        for port in range(1, 6):
            service = {"Service": "db", "ID": f"db{port}", "Port": port, "Connect": {"Native": True}}
            self.ask("PUT", "catalog/register", {"Node": "n", "Address": "10.1.0.1", "Service": service})
        self.sidecar("db")
        envoy, _ = self.connect()
        for tenths in range(1, 6):
            self.write("service-intentions", "web", Sources=[{"Name": "first", "Action": "deny"}])
            self.cluster.advance(tenths / 10)
            self.deny("second")
            self.cluster.advance(2)
            self.assertEqual(named_sources(envoy), ["second"])
        (assignment,) = envoy.has[ENDPOINT].values()
        self.assertEqual([len(group["lb_endpoints"]) for group in assignment["endpoints"]], [5])


@slow
class InvalidValueTests(MeshTestCase):
    """Values that Envoy cannot use."""

    def setUp(self) -> None:
        """All services use HTTP."""
        self.start()
        self.write("proxy-defaults", "global", Config={"protocol": "http"})

    def test_setting(self) -> None:
        """An invalid timeout is ignored, and logged once."""
        self.sidecar(local_request_timeout_ms="30s")
        envoy, _ = self.connect()
        self.deny("shop")
        self.deny("bär")
        self.assertEqual(named_sources(envoy), ["b%C3%A4r"])  # as in its certificate
        self.assertEqual(self.logged("local_request_timeout_ms is ignored"), 1)

    def test_restriction(self) -> None:
        """An invalid address closes its listener, and no other."""
        self.sidecar("db")
        envoy, _ = self.connect()
        for config in ({"bind_port": "x"}, {"bind_address": ["127.0.0.1", "::1"]}):
            self.sidecar("db", **config)
            self.cluster.advance(3)
            self.assertEqual([*envoy.has[LISTENER]], ["db:127.0.0.1:9000"])

    def test_refused(self) -> None:
        """An invalid regular expression is refused by both APIs for intentions."""
        permissions = [{"Action": "deny", "HTTP": {"PathRegex": LOOKAHEAD}}]
        entry = {"Kind": "service-intentions", "Name": "web", "Sources": [{"Name": "a", "Permissions": permissions}]}
        exact = "connect/intentions/exact?source=a&destination=web"
        for path, body in (("config", entry), (exact, {"SourceType": "consul", "Permissions": permissions})):
            self.assertIn(b"PathRegex is not valid", self.ask("PUT", path, body, 500).body)

    def test_stored(self) -> None:
        """
        An invalid regular expression that is already stored makes its intention deny everything from that source, and
        its route is left out. Both are logged, and other intentions and routes still reach Envoy.
        """
        self.patch(envoy_validation, "validate_entry", lambda entry: ())
        sources = [
            {"Name": name, "Permissions": [{"Action": "deny", "HTTP": {"PathRegex": regex}}]}
            for name, regex in (("bad", LOOKAHEAD), ("good", "/admin.*"))
        ]
        self.write("service-intentions", "web", Sources=sources)
        self.write("service-router", "db", Routes=[{"Match": {"HTTP": {"PathRegex": r}}} for r in (LOOKAHEAD, "/a")])
        self.sidecar("db")
        envoy, _ = self.connect()
        self.ask("PUT", "connect/intentions/exact?source=shop&destination=web", {"Action": "deny"})
        self.cluster.advance(1)
        self.assertEqual(named_sources(envoy), ["bad", "shop"])
        self.assertIn("/admin.*", str(rules_of(envoy)))
        self.assertNotIn(LOOKAHEAD, str(envoy.has))
        self.assertEqual(len(envoy.has[ROUTE]["db"]["virtual_hosts"][0]["routes"]), 2)
        self.assertEqual((self.logged("bad => web denies everything"), self.logged("Route[0] is left out")), (1, 1))

    def test_rejectionInLog(self) -> None:
        """Envoy's reason is logged once, without the private key that it quotes."""
        self.sidecar()
        envoy, _ = self.connect()
        reason = f"-----BEGIN EC PRIVATE KEY-----\\nSECRET\\n-----END EC PRIVATE KEY-----{' ' * 5000}: too long"
        for _ in range(2):
            envoy.say(CLUSTER, error_detail={"message": reason})
            self.cluster.advance(1)
        self.assertEqual((self.logged(": too long"), self.logged("SECRET")), (1, 0))

    def test_bindAddresses(self) -> None:
        """Gateways listen only where they are told to, and nowhere else if that is invalid."""
        listeners = [{"Port": 81, "Protocol": "http", "Services": [{"Name": "web"}]}]
        self.write("service-defaults", "db", Protocol="tcp")
        listeners.append({"Port": 82, "Services": [{"Name": "db"}]})
        self.write("ingress-gateway", "ingress-gateway", Listeners=listeners)
        addresses = {
            "a": {"Address": "10.1.0.1", "Port": 1},
            "b": [{"address": "10.1.0.2", "port": "2"}],
            "wrong": "10.1.0.3:3",
            "empty": {"Port": 4},
        }
        for kind, expected in (
            ("ingress-gateway", ["10.1.0.1:81", "10.1.0.1:82", "10.1.0.2:81", "10.1.0.2:82"]),
            ("terminating-gateway", ["10.1.0.1:1", "10.1.0.2:2"]),
            ("mesh-gateway", ["10.1.0.1:1", "10.1.0.2:2"]),
        ):
            self.gateway(kind)
            envoy, _ = self.connect(kind)
            for no_default in (True, "yes"):
                self.gateway(kind, envoy_gateway_no_default_bind=no_default, envoy_gateway_bind_addresses=addresses)
                self.cluster.advance(3)
                sockets = [listener["address"]["socket_address"] for listener in envoy.has[LISTENER].values()]
                self.assertEqual(sorted("{address}:{port_value}".format_map(to) for to in sockets), expected)


@slow
class PermissionTests(MeshTestCase):
    """Every stream needs C{service:write}."""

    def setUp(self) -> None:
        """Register a proxy of each kind."""
        self.start(acl=ACL)
        self.sidecar("db")
        self.names = {"web-sidecar-proxy": "web"}
        for kind in ("ingress-gateway", "terminating-gateway", "mesh-gateway"):
            self.gateway(kind)
            self.names[kind] = kind

    def permit(self, rules: str) -> None:
        """Replace the permissions of the anonymous token, and wait until the client agent has them."""
        name = f"policy{len(self.ask('GET', 'acl/policies').json())}"
        self.ask("PUT", "acl/policy", {"Name": name, "Rules": rules})
        self.ask("PUT", f"acl/token/{ANONYMOUS}", {"Policies": [{"Name": name}]})
        self.cluster.advance(40)

    def assert_refused(self, call: SingleCall) -> None:
        """The stream has ended for lack of the permission."""
        error: Any = self.failureResultOf(call.ended, CallFailed).value
        self.assertEqual(error.status, StatusCode.PERMISSION_DENIED)
        self.assertIn("service:write", str(error))

    def test_withoutPermission(self) -> None:
        """
        A stream without C{service:write} for its own service is refused and gets nothing, whether or not the service
        exists. Write permission for another service is not enough.
        """
        for id in ("web", "unknown"):
            self.assert_refused(self.connect(id)[1])
        self.permit('service_prefix "" { policy = "read" } service "other" { policy = "write" }')
        for id in self.names:
            envoy, call = self.connect(id)
            self.assert_refused(call)
            self.assertEqual(envoy.received, [])

    @slow
    def test_lostLater(self) -> None:
        """
        The stream of each kind of proxy ends when its token loses C{service:write}. Before that, a sidecar that may not
        read its upstream gets only its public listener.
        """
        self.permit("".join(f'service "{name}" {{ policy = "write" }}\n' for name in self.names.values()))
        streams = [self.connect(id) for id in self.names]
        self.assertEqual([*streams[0][0].has[LISTENER]], [PUBLIC])
        for envoy, call in streams:
            self.assertIn(LISTENER, envoy.received)
            self.assertNoResult(call.ended)
        self.permit('service_prefix "" { policy = "read" }')
        for _, call in streams:
            self.assert_refused(call)

    def test_registrationTokenDeleted(self) -> None:
        """Restrictions in config entries apply although the agent cannot read them with the registration's token."""
        self.permit('service_prefix "" { policy = "write" }')
        token = self.ask("PUT", "acl/token", {"ServiceIdentities": [{"ServiceName": "api"}]}).json()
        service = {"Name": "api", "Port": 82, "Connect": {"SidecarService": {}}}
        headers = {"X-Consul-Token": token["SecretID"]}
        self.assertEqual(self.cluster["client1"].ask("PUT", "/v1/agent/service/register", service, headers).status, 200)
        self.ask("DELETE", f"acl/token/{token['AccessorID']}")
        envoy, _ = self.connect("api-sidecar-proxy")
        self.assertEqual(len(envoy.has[LISTENER]), 1)
        self.write("service-defaults", "api", EnvoyExtensions=[EXT_AUTHZ])
        self.cluster.advance(3)
        self.assertIn("envoy.filters.network.ext_authz", str(envoy.has[LISTENER]))

    @slow
    def test_linkedServiceLost(self) -> None:
        """A terminating gateway stops serving a service when its token loses the permission for it."""
        self.write("terminating-gateway", "terminating-gateway", Services=[{"Name": "db"}])
        own = 'service "terminating-gateway" { policy = "write" } service_prefix "" { policy = "read" }'
        self.permit(own + ' service "db" { policy = "write" }')
        envoy, _ = self.connect("terminating-gateway")
        self.assertEqual(len(envoy.has[CLUSTER]), 1)
        self.permit(own)
        self.assertNotIn("PRIVATE KEY", str(envoy.has))


@slow
class DefaultPolicyTests(MeshTestCase):
    """C{acl.default_policy} without C{acl.enabled}."""

    def test_everywhere(self) -> None:
        """
        With ACLs disabled, C{acl.default_policy} decides Envoy's rules, the authorization of connections, the check of
        intentions and the topology.
        """
        for policy in ("deny", "allow"):
            self.start(acl={"default_policy": policy})
            self.sidecar("db")
            self.ask("PUT", "agent/service/register", {"Name": "db", "Port": 81, "Connect": {"SidecarService": {}}})
            envoy, _ = self.connect()
            client = {"Target": "db", "ClientCertURI": "spiffe://x.consul/ns/default/dc/dc1/svc/web"}
            (upstream,) = self.ask("GET", "internal/ui/service-topology/web?kind=").json()["Upstreams"]
            allowed = [
                rules_of(envoy).get("action") == "DENY",  # the action of the exceptions
                self.ask("POST", "agent/connect/authorize", client).json()["Authorized"],
                self.ask("GET", "connect/intentions/check?source=web&destination=db").json()["Allowed"],
                upstream["Intention"]["Allowed"],
            ]
            self.assertEqual(allowed, [policy == "allow"] * 4)
