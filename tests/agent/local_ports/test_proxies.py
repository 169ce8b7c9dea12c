"""No proxy outside a closed site gets one of its addresses, by whichever way it learns of instances or gateways."""

import re

from twisted.internet.protocol import Factory

from tests import slow
from tests.agent.cluster.envoys import PATH, Calling
from tests.closed_sites import ClosedSitesTestCase
from txconsul.connect.proxies.envoy_protobuf import ENDPOINT
from txconsul.features.envoy.proxies.proxy_state import KINDS
from txconsul.net.grpc.client import SingleCall
from txconsul.testing.cache_disk import CacheDisk

#: How all addresses begin that the closed dc2 and the open dc3 have in their catalogs.
PRIVATE, PUBLIC = "192.168.", "198.51."
NETWORKS = {"dc2": PRIVATE, "dc3": PUBLIC}
MODES = ("none", "local", "remote")
PROXIES = ("web-sidecar-proxy", "app-sidecar-proxy", "ingress-gateway", "api-gateway", "mesh-gateway")
#: It gets no address of another datacenter at all.
TERMINATING = "terminating-gateway"


@slow
class ProxyAddressTests(ClosedSitesTestCase):
    """All kinds of proxies run at the office's client agent. The open dc3 shows that each way does carry addresses."""

    def setUp(self):
        self.cluster = cluster = self.federate(3, 1, 1, dial_out=["dc2"], ports={"grpc": 8502})
        self.agent = cluster["client1"]
        self.wait_for_links("dc1", "dc2", "dc3")
        self.write("proxy-defaults", "global", Config={"protocol": "http"})
        self.write("service-intentions", "*", Sources=[{"Name": "*", "Action": "allow"}])
        for datacenter in NETWORKS:
            self.add_instances(datacenter)
        self.add_proxies([name for datacenter in NETWORKS for name in self.add_routes(datacenter)])

    def write(self, kind, name, **fields):
        self.do("dc1", "PUT", "config", {"Kind": kind, "Name": name, **fields})

    def add_instances(self, datacenter):
        """Register C{till} with a sidecar and behind a terminating gateway, and a mesh gateway."""
        network = NETWORKS[datacenter]
        node = {"Node": "machine", "Address": f"{network}1.1", "TaggedAddresses": {"wan": f"{network}1.2"}}
        tagged = {name: {"Address": f"{network}1.3", "Port": 1} for name in ("wan", "lan", "virtual")}
        proxy = {"DestinationServiceName": "till", "TransparentProxy": {"DialedDirectly": True}}
        for service in (
            {"Service": "till-proxy", "Kind": "connect-proxy", "Proxy": proxy, "TaggedAddresses": tagged},
            {"Service": "exit", "Kind": TERMINATING},
            {"Service": "gateway", "Kind": "mesh-gateway", "Address": f"{network}1.4"},
        ):
            self.do(datacenter, "PUT", "catalog/register", {**node, "Service": {**service, "Port": 8443}})

    def add_routes(self, datacenter):
        """Lead to C{till} in a datacenter by a redirect and by a failover, with each mode. Return the services."""
        target = {"Service": "till", "Datacenter": datacenter}
        ways = {"redirect": {"Redirect": target}, "failover": {"Failover": {"*": {"Targets": [target]}}}}
        names = []
        for mode in MODES:
            for way, fields in ways.items():
                names.append(name := f"{way}-{mode}-{datacenter}")
                self.write("service-defaults", name, Protocol="http", MeshGateway={"Mode": mode})
                self.write("service-resolver", name, **fields)
                instance = {"Node": "office", "Address": "10.9.9.9", "Service": {"Service": name}}
                self.do("dc1", "PUT", "catalog/register", instance)  # or the transparent proxy would not have it
        query = {"Name": datacenter, "Service": {"Service": "till", "Failover": {"Datacenters": [datacenter]}}}
        self.do("dc1", "POST", "query", query)
        return names

    def add_proxies(self, services):
        self.write(TERMINATING, "exit", Services=[{"Name": "till"}])
        self.write(TERMINATING, TERMINATING, Services=[{"Name": services[0]}])
        upstreams = [{"destination_name": name} for name in services]
        for datacenter in NETWORKS:
            upstreams.append({"destination_name": datacenter, "destination_type": "prepared_query"})
        upstreams = [{**one, "local_bind_port": 9000 + number} for number, one in enumerate(upstreams)]
        listener = {"Port": 80, "Protocol": "http"}
        backends = {"Services": [{"Name": name} for name in services]}
        self.write("ingress-gateway", "ingress-gateway", Listeners=[listener | backends])
        self.write("api-gateway", "api-gateway", Listeners=[listener | {"Name": "web"}])
        self.write("http-route", "all", Parents=[{"Name": "api-gateway"}], Rules=[backends])
        proxies = [
            {"Name": name, "Port": 80, "Connect": {"sidecar_service": {"Proxy": proxy}}}
            for name, proxy in (("web", {"Upstreams": upstreams}), ("app", {"Mode": "transparent"}))
        ]
        proxies += [{"Kind": kind, "Name": kind, "Port": 8443} for kind in KINDS if kind != "connect-proxy"]
        self.agent.kill()
        self.agent.cache_disk = CacheDisk()
        self.agent.configuration["services"] = [one | {"Token": self.cluster.management_token} for one in proxies]

    def connect(self, id):
        calling = Calling(id)
        call = SingleCall(PATH, "agent", calling.begin, [("x-consul-token", self.cluster.management_token)])
        call.ended.addErrback(lambda reason: None)
        self.agent.host_network.connect("tcp:127.0.0.1:8502", Factory.forProtocol(lambda: call))
        return calling.envoy

    def configurations(self):
        """Start the client agent, connect the Envoys of all proxies, and return what each has got."""
        self.agent.start()
        self.cluster.advance(3)
        envoys = {id: self.connect(id) for id in (*PROXIES, TERMINATING)}
        self.cluster.advance(15)
        return {id: envoy.has for id, envoy in envoys.items()}

    def assertOnlyPublic(self, configurations):
        found = {id: (PRIVATE in str(has), PUBLIC in str(has)) for id, has in configurations.items()}
        self.assertEqual(found, dict.fromkeys(PROXIES, (False, True)) | {TERMINATING: (False, False)})

    def addresses(self, path):
        """Return the networks of the instances in a response of the client agent, apart from its own."""
        return {*re.findall(r"192\.168\.|198\.51\.", self.do("dc1", "GET", path).text)}

    def test_allWays(self):
        """
        Proxies get a local port for each instance of the closed site, and none of its addresses. After a restart
        without servers, they get its instances no more, but still those of the open datacenter.
        """
        configurations = self.configurations()
        self.assertOnlyPublic(configurations)
        for id in PROXIES[:-1]:
            clusters = configurations[id][ENDPOINT]
            of_site = [str(one) for name, one in clusters.items() if "till.default.dc2" in name]
            self.assertEqual({one.count(repr(self.agent.address)) for one in of_site}, {1}, id)
        (of_query,) = [one for name, one in configurations[PROXIES[0]][ENDPOINT].items() if name.startswith("dc2.")]
        self.assertIn(repr(self.agent.address), str(of_query))
        for path in ("health/connect/till?dc={}&reachable&cached", "query/{}/execute?connect=true&reachable"):
            self.assertEqual([self.addresses(path.format(name)) for name in NETWORKS], [set(), {PUBLIC}])
        self.assertEqual(self.do("dc1", "GET", "catalog/datacenters?relayed").json(), ["dc2"])

        self.cluster.advance(10)
        self.kill("dc1")
        self.assertOnlyPublic(self.configurations())
