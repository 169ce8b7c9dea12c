"""Which names of the catalog a mesh gateway reads, and for which it has a route."""

from tests import slow
from tests.agent.cluster.memory_mesh import MeshTestCase
from txconsul.connect.proxies.envoy_protobuf import ENDPOINT
from txconsul.features.envoy.proxies.queries import SharedWatches

LIKE_SIDECAR = "web-sidecar-proxy"


@slow
class SidecarNameTests(MeshTestCase):
    """The catalog has C{web}, and a client agent has the gateway."""

    def setUp(self):
        self.start()
        self.gateway("mesh-gateway")
        self.add("web")

    def add(self, name, node="n1", **fields):
        service = {"Service": name, "Port": 1, **fields}
        self.ask("PUT", "catalog/register", {"Node": node, "Address": "10.7.0.1", "Service": service})

    def add_sidecar(self, name, destination):
        self.add(name, Kind="connect-proxy", Proxy={"DestinationServiceName": destination})

    def routes(self, envoy=None):
        return {name.partition(".")[0] for name in (envoy or self.connect("mesh-gateway")[0]).has[ENDPOINT]}

    def test_noQuery(self):
        """A mesh gateway queries the service C{web}, but not the name of its sidecar."""
        self.add_sidecar(LIKE_SIDECAR, "web")
        names, send = set(), SharedWatches.send

        def record(watches, token, method, request, index):
            names.add(getattr(request, "service_name", ""))
            return send(watches, token, method, request, index)

        self.patch(SharedWatches, "send", record)
        self.connect("mesh-gateway")
        self.assertEqual(names & {"web", LIKE_SIDECAR}, {"web"})

    def test_otherSidecars(self):
        """
        A native service that is named C{web-sidecar-proxy} gets a route at the mesh gateway if no sidecar has that
        name.
        """
        self.add_sidecar("proxy", "web")
        self.add(LIKE_SIDECAR, Connect={"Native": True})
        self.assertEqual(self.routes(), {"web", LIKE_SIDECAR})

    def test_ownSidecars(self):
        """A service that shares its name with sidecars has a route if it has sidecars too."""
        self.add_sidecar(LIKE_SIDECAR, "web")
        self.add(LIKE_SIDECAR, node="n2")
        self.add_sidecar(f"{LIKE_SIDECAR}-sidecar-proxy", LIKE_SIDECAR)
        self.assertEqual(self.routes(), {"web", LIKE_SIDECAR})

    def test_resolver(self):
        """A native service that shares its name with sidecars has a route if it has a resolver."""
        self.add_sidecar(LIKE_SIDECAR, "web")
        self.add(LIKE_SIDECAR, node="n2", Connect={"Native": True})
        self.write("service-resolver", LIKE_SIDECAR)
        self.assertEqual(self.routes(), {"web", LIKE_SIDECAR})

    def test_sidecarRemoved(self):
        """
        A native service that shares its name with a sidecar has a route at the mesh gateway once that sidecar is
        deregistered.
        """
        self.add_sidecar(LIKE_SIDECAR, "web")
        self.add(LIKE_SIDECAR, node="n2", Connect={"Native": True})
        envoy, _ = self.connect("mesh-gateway")
        self.ask("PUT", "catalog/deregister", {"Node": "n1", "ServiceID": LIKE_SIDECAR})
        self.cluster.advance(4)
        self.assertEqual(self.routes(envoy), {LIKE_SIDECAR})
