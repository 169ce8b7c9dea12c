"""An Envoy that comes with a configuration keeps it while the agent loads the proxy's data."""

from collections.abc import Callable
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater

from tests import slow
from tests.agent.cluster.memory_mesh import PUBLIC, MeshTestCase
from tests.features.envoy.resources.envoy import Envoy
from txconsul.agent.cache.leaves.leaf_certificates import LeafCertificates
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, FILTER, LISTENER
from txconsul.errors import NoKnownServers, PermissionDenied, StoredDataDropped, TooManyRequests, UnknownMethod
from txconsul.features.envoy.proxies.queries import SharedWatches
from txconsul.features.envoy.proxies.registered_proxies import RegisteredProxies
from txconsul.features.envoy.xds_stream import LOADING_SECONDS, PENDING_SECONDS, PROGRESS_SECONDS

SIDECAR = "web-sidecar-proxy"
#: Proxies, and how the description of a query that lists their services begins.
LISTS = (
    ("ingress-gateway", "ConfigEntry.Get ingress-gateway"),
    ("ingress-gateway", "Catalog.GatewayServices"),
    ("terminating-gateway", "Catalog.GatewayServices"),
    ("api-gateway", "ConfigEntry.Get api-gateway"),
    ("api-gateway", "ConfigEntry.Get bound-api-gateway"),
    ("api-gateway", "ConfigEntry.Get tcp-route"),
    ("mesh-gateway", "Catalog.ListServices"),
    ("mesh-gateway", "ConfigEntry.List service-resolver"),
    ("mesh-gateway", "Internal.ExportedPeeredServices"),
    (SIDECAR, "Internal.IntentionUpstreams "),
    (SIDECAR, "Internal.IntentionUpstreamsDestination"),
    (SIDECAR, "Internal.PeeredUpstreams"),
)


@slow
class LoadingTests(MeshTestCase):
    """
    The queries start when Envoy connects, as after a restart of the agent.

    @ivar first_results: a delay in seconds or an error, by the beginning of a query's method, kind and name.
    """

    def setUp(self) -> None:
        """Start a cluster in which first results can be late."""
        self.patch(RegisteredProxies, "_is_kept", lambda proxies, id: False)
        self.start()
        self.first_results: dict[str, float | Callable[[], Exception]] = {}
        send = SharedWatches.send

        def send_late(watches: SharedWatches, token: str, method: Any, request: Any, index: int) -> Any:
            words = method.name, getattr(request, "kind", ""), getattr(request, "name", "")
            for start, effect in self.first_results.items():
                if not index and f"{' '.join(filter(None, words))} ".startswith(start):
                    if callable(effect):
                        raise effect()
                    return deferLater(self.cluster.clock, effect, send, watches, token, method, request, index)
            return send(watches, token, method, request, index)

        self.patch(SharedWatches, "send", send_late)

    def reconnect(self, id: str = SIDECAR) -> Envoy:
        """Connect an Envoy that has a listener, and wait for four seconds."""
        return self.connect(id, listeners={PUBLIC: "old"})[0]

    def slow_upstreams(self, count: int, seconds: float = PROGRESS_SECONDS - 0.5) -> None:
        """Register a sidecar whose discovery chains arrive at this interval."""
        self.first_results = {f"DiscoveryChain.Get s{number} ": (number + 1) * seconds for number in range(count)}
        self.sidecar(*(f"s{number}" for number in range(count)))

    def test_resultsKeepArriving(self) -> None:
        """
        While the upstreams' data keeps arriving, a reconnected Envoy waits, and then gets one update with all three
        upstreams.
        """
        self.slow_upstreams(3)
        envoy = self.reconnect()
        self.cluster.advance(7)
        self.assertEqual((envoy.received.count(CLUSTER), len(envoy.has[LISTENER])), (1, 4))

    def test_resultsStop(self) -> None:
        """
        A reconnected Envoy gets its first update within five seconds if an upstream's query does not respond at all.
        """
        self.slow_upstreams(1, 1000)
        envoy = self.reconnect()
        self.cluster.advance(0.5)
        self.assertIn(LISTENER, envoy.received)

    def assert_waits_until_limit(self, envoy: Envoy) -> None:
        """An Envoy that has just reconnected gets its first update after the longest wait."""
        self.cluster.advance(LOADING_SECONDS - 5)
        self.assertEqual(envoy.received, [])
        self.cluster.advance(2)
        self.assertIn(LISTENER, envoy.received)

    def test_limit(self) -> None:
        """
        A reconnected Envoy gets its first update after about C{LOADING_SECONDS}, although results for its 20 upstreams
        are still arriving.
        """
        self.slow_upstreams(20)
        self.assert_waits_until_limit(self.reconnect())

    def test_limitForList(self) -> None:
        """
        A reconnected mesh gateway gets its first update after about C{LOADING_SECONDS}, although its list of services
        has not arrived.
        """
        self.gateway("mesh-gateway")
        self.first_results = {"Catalog.ListServices": 1000}
        self.assert_waits_until_limit(self.reconnect("mesh-gateway"))

    def require_late_provider(self) -> None:
        """Let an intention of C{web} name a JWT provider that takes long to load."""
        self.first_results = {"ConfigEntry.Get jwt-provider": 2 * LOADING_SECONDS}
        self.write("service-defaults", "web", Protocol="http")
        self.write("jwt-provider", "login", JSONWebKeySet={"Local": {"Filename": "keys"}})
        sources = [{"Name": "db", "Action": "allow"}]
        self.write("service-intentions", "web", Sources=sources, JWT={"Providers": [{"Name": "login"}]})

    def test_unknownProvider(self) -> None:
        """
        A reconnected Envoy gets no update, even after C{LOADING_SECONDS}, until the JWT provider that an intention
        names is loaded. Its listener then has the JWT filter.
        """
        self.sidecar()
        self.require_late_provider()
        envoy = self.reconnect()
        self.cluster.advance(LOADING_SECONDS + 10)
        self.assertEqual(envoy.received, [])
        self.cluster.advance(LOADING_SECONDS)
        self.assertIn("jwt_authn", str(envoy.has[LISTENER]))

    def test_newEnvoyWithoutProvider(self) -> None:
        """A new sidecar or terminating gateway serves the service only when the provider is known."""
        self.sidecar()
        self.gateway("terminating-gateway")
        self.write("terminating-gateway", "terminating-gateway", Services=[{"Name": "web"}])
        self.require_late_provider()
        envoys = [self.connect(id)[0] for id in (SIDECAR, "terminating-gateway")]
        self.assertEqual(["http.rbac" in str(envoy.has[LISTENER]) for envoy in envoys], [False, False])
        self.cluster.advance(2 * LOADING_SECONDS)
        self.assertEqual(["jwt_authn" in str(envoy.has[LISTENER]) for envoy in envoys], [True, True])

    def test_providerAfterLateIntentions(self) -> None:
        """
        A new Envoy does not serve its HTTP service while a JWT provider is loading, even if the intentions that name
        the provider arrive late.
        """
        self.sidecar()
        self.require_late_provider()
        self.first_results["Intention.Match"] = 2
        envoy = self.connect()[0]
        self.cluster.advance(PENDING_SECONDS + 1)
        self.assertNotIn("http.rbac", str(envoy.has[LISTENER]))

    def test_addedProvider(self) -> None:
        """
        A running Envoy gets a new intention promptly, although the JWT provider that the intention names is still
        loading.
        """
        self.sidecar()
        envoy = self.connect()[0]
        self.require_late_provider()
        self.cluster.advance(PENDING_SECONDS + 1)
        self.assertIn("/svc/db", str(envoy.has[FILTER]))

    def test_afterLongOutage(self) -> None:
        """
        The wait for the CA's roots does not count toward C{LOADING_SECONDS}: a reconnected Envoy still gets all three
        slow upstreams in its first update.
        """
        self.slow_upstreams(3)
        self.first_results["ConnectCA.Roots"] = LOADING_SECONDS
        envoy = self.reconnect()
        self.cluster.advance(LOADING_SECONDS + 7)
        self.assertEqual((envoy.received.count(CLUSTER), len(envoy.has[LISTENER])), (1, 4))

    def test_newEnvoy(self) -> None:
        """An Envoy without a configuration does not wait for all results."""
        self.slow_upstreams(8, 1)
        self.assertIn(LISTENER, self.connect()[0].received)

    def test_laterUpdate(self) -> None:
        """
        After its first update, a reconnected Envoy gets a new upstream's listener without waiting for the data of all
        other new upstreams.
        """
        self.sidecar()
        envoy = self.reconnect()
        self.slow_upstreams(8, 1)
        self.cluster.advance(PENDING_SECONDS + 1)
        self.assertIn("s0:127.0.0.1:9000", envoy.has[LISTENER])

    def test_ownCertificate(self) -> None:
        """
        A reconnected Envoy that already has a certificate gets its first update although the agent's request for a new
        one hangs.
        """
        self.patch(LeafCertificates, "of_service", lambda *_: Deferred())
        self.slow_upstreams(1, 3)
        envoy, _ = self.connect(listeners={PUBLIC: "old"}, secrets=["leaf", "roots"])
        self.assertIn(LISTENER, envoy.received)

    @slow
    def test_slowLists(self) -> None:
        """
        For each query in C{LISTS}, a reconnected Envoy of that kind gets no update until the query's late result has
        arrived.
        """
        sidecar = {"SidecarService": {"Proxy": {"Mode": "transparent"}}}
        self.ask("PUT", "agent/service/register", {"Name": "web", "Port": 80, "Connect": sidecar})
        listener = {"Port": 81, "Protocol": "http", "Services": [{"Name": "*"}]}
        self.write("ingress-gateway", "ingress-gateway", Listeners=[listener])
        self.write("api-gateway", "api-gateway", Listeners=[{"Name": "a", "Port": 82, "Protocol": "tcp"}])
        parent = {"Kind": "api-gateway", "Name": "api-gateway"}
        self.write("tcp-route", "route", Parents=[parent], Services=[{"Name": "web"}])
        for id, query in LISTS:
            if id != SIDECAR:
                self.gateway(id)
            self.first_results = {query: 7}
            envoy = self.reconnect(id)
            self.cluster.advance(2)
            self.assertEqual(envoy.received, [], query)
            self.cluster.advance(2)
            self.assertIn(LISTENER, envoy.received, query)
            self.disconnect()

    def test_failedList(self) -> None:
        """The update waits for a list whose query has failed, unless a retry cannot be expected to succeed."""
        self.gateway("mesh-gateway")
        passing, lasting = (NoKnownServers, TooManyRequests), (PermissionDenied, UnknownMethod, StoredDataDropped)
        for error in (*passing, *lasting):
            self.first_results = {"Catalog.ListServices": lambda error=error: error("no list")}
            self.assertEqual(bool(self.reconnect("mesh-gateway").received), error in lasting, error)
            self.disconnect()
