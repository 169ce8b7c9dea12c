"""Each kind of proxy keeps its configuration while a secondary datacenter cannot check its token."""

from copy import deepcopy

from tests import slow
from tests.agent.cluster.envoys import Stream
from tests.agent.cluster.secured import ask
from tests.agent.cluster.unchecked import UncheckedTestCase
from txconsul.errors import TokenUnchecked
from txconsul.features.envoy.proxies.queries import SharedWatches

GATEWAYS = ("api-gateway", "ingress-gateway", "mesh-gateway", "terminating-gateway")
RULES = 'service_prefix "" { policy = "write" } node_prefix "" { policy = "read" } mesh = "write" peering = "read"'
SECRET = "5ec2e700-0000-4000-8000-000000000002"
ENTRIES = (
    {"Kind": "mesh", "Peering": {"PeerThroughMeshGateways": True}},
    {"Kind": "service-resolver", "Name": "web", "Subsets": {"first": {"Filter": "Service.Port == 1"}}},
    {"Kind": "service-defaults", "Name": "bank", "Destination": {"Addresses": ["192.0.2.9"], "Port": 443}},
    {"Kind": "service-intentions", "Name": "*", "Sources": [{"Name": "*", "Action": "allow"}]},
    {"Kind": "terminating-gateway", "Name": "terminating-gateway", "Services": [{"Name": "old"}, {"Name": "bank"}]},
    {"Kind": "ingress-gateway", "Name": "ingress-gateway", "Listeners": [{"Port": 81, "Services": [{"Name": "web"}]}]},
    {"Kind": "api-gateway", "Name": "api-gateway", "Listeners": [{"Name": "a", "Port": 82, "Protocol": "tcp"}]},
    {"Kind": "tcp-route", "Name": "route", "Parents": [{"Name": "api-gateway"}], "Services": [{"Name": "web"}]},
)
#: The reads of proxies whose results do not depend on the token.
FOR_ALL_TOKENS = {"Catalog.ListDatacenters", "ConnectCA.Roots"}


@slow
class UncheckedProxyTests(UncheckedTestCase):
    def setUp(self):
        """Connect an Envoy of each kind to the client agent of dc2, and record their reads."""
        super().setUp()
        self.reads, send = {}, SharedWatches.send

        def recording(watches, token, method, request, index):
            self.reads[method.name, request] = lambda: send(watches, token, method, request, 1 << 40)
            return send(watches, token, method, request, index)

        self.patch(SharedWatches, "send", recording)
        self.prepare()
        self.write(self.primary, "PUT", "acl/policy", {"Name": "proxies", "Rules": RULES})
        self.write(self.primary, "PUT", "acl/token", {"SecretID": SECRET, "Policies": [{"Name": "proxies"}]})
        for entry in ENTRIES:
            self.write(self.primary, "PUT", "config", entry)
        services = [{"Name": kind, "Kind": kind, "Port": port} for port, kind in enumerate(GATEWAYS, 8441)]
        services.append({"Name": "app", "Port": 80, "Connect": {"SidecarService": {"Proxy": {"Mode": "transparent"}}}})
        for service in (*services, {"Name": "old", "Port": 80}):
            self.write(self.client, "PUT", "agent/service/register", service, SECRET)
        # Without a gateway, dc1 would have an empty route, and lose it when the restarted servers no longer know dc1.
        gateway = {"Service": "far", "Kind": "mesh-gateway", "Port": 8443}
        self.write(self.primary, "PUT", "catalog/register", {"Node": "far", "Address": "192.0.2.7", "Service": gateway})
        self.cluster.advance(5)
        ids = (*GATEWAYS, "app-sidecar-proxy")
        self.envoys = {id: Stream(self, self.client, id, SECRET, self.client.node_name).envoy for id in ids}
        self.cluster.advance(30)

    def test_resources(self):
        """The Envoys of all kinds keep all their resources."""
        before = {id: deepcopy(envoy.has) for id, envoy in self.envoys.items()}
        self.assertIn("first.web.default.dc2", str(before["mesh-gateway"]))
        self.assertIn("192.0.2.9", str(before["app-sidecar-proxy"]))
        self.lose_tokens()
        self.assertEqual([id for id, envoy in self.envoys.items() if envoy.has != before[id]], [])

    def test_everyRead(self):
        """Each read that a proxy makes in its datacenter fails with the error for which the proxy keeps its result."""
        self.lose_tokens()
        waiting = [(name, send()) for (name, request), send in self.reads.items() if request.datacenter != "dc1"]
        outcomes = {}
        for name, response in waiting:
            response.addBoth(
                lambda result, name=name: outcomes.setdefault(name, set()).add(type(getattr(result, "value", None)))
            )
        self.cluster.advance(30)
        unchecked = {name for name, kinds in outcomes.items() if kinds == {TokenUnchecked}}
        self.assertEqual({name for name, _ in waiting} - unchecked, FOR_ALL_TOKENS)

    def test_httpCallers(self):
        """A list of config entries is empty for an HTTP caller, although a proxy has the same token and read."""
        self.lose_tokens()
        self.assertEqual(ask(self.client, "GET", "config/service-resolver", secret=SECRET).json(), [])
