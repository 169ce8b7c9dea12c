"""DNS at a client agent and at a server, with ACLs. The lookups that Consul does not have cross the network here."""

import json
from ipaddress import ip_address
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.dns.asking import question, responses, show
from txconsul.api.dns.catalog_lookups import MISSING_METHOD_SECONDS, MissingMethods
from txconsul.api.dns.message import NOERROR, NXDOMAIN, Message, decode
from txconsul.api.rpc.endpoint import RPCEndpoint
from txconsul.errors import UnknownMethod
from txconsul.state.db.watches import WOKEN_AT_ONCE, table
from txconsul.testing import MemoryCluster

ROOT, DNS_TOKEN = "11111111-1111-4111-8111-111111111111", "22222222-2222-4222-8222-222222222222"
RULES = """
node_prefix "" { policy = "read" }
service_prefix "" { policy = "read" }
node_prefix "a-secret" { policy = "deny" }
service_prefix "a-secret" { policy = "deny" }
"""
#: Addresses, and the names that the token may learn.
NAMES = {
    "10.5.0.1": "host.rack.example.node.dc1.consul.",
    "2001:db8::5": "six.node.dc1.consul.",
    "10.6.0.1": "web.service.dc1.consul.",
    "10.6.0.2": "",
    "10.6.0.3": "",
    "10.5.0.2": "",
    "10.7.7.7": "",
    "2001:db8:5::": "",
}


@slow
class ClusterTests(SynchronousTestCase):
    """One server and one client agent."""

    def setUp(self) -> None:
        """Register what the DNS token may read and, with names that sort first, what it may not."""
        self.calls: list[str] = []
        self.missing: set[str] = set()
        serve = RPCEndpoint.serve

        def recording(endpoint: RPCEndpoint, method: str, *arguments: Any, **keywords: Any) -> Any:
            if method.startswith(("Catalog.", "Internal.")) and method != "Catalog.NodeServiceList":
                self.calls.append(method)
            if method in self.missing:
                raise UnknownMethod(method)
            return serve(endpoint, method, *arguments, **keywords)

        self.patch(RPCEndpoint, "serve", recording)
        tokens = {"initial_management": ROOT, "agent": ROOT, "dns": DNS_TOKEN}
        acl = {"enabled": True, "default_policy": "deny", "tokens": tokens}
        self.cluster = MemoryCluster(1, 1, configuration={"acl": acl, "ports": {"dns": 8600}}).start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(10)
        self.put("/v1/acl/policy", Name="dns", Rules=RULES)
        self.put("/v1/acl/token", SecretID=DNS_TOKEN, Policies=[{"Name": "dns"}])
        for node, address, service, service_address in (
            ("a-secret", "10.5.0.1", "api", "10.6.0.3"),
            ("a-secret.hidden", "10.5.0.2", "api", "10.6.0.1"),
            ("host.rack.example", "10.5.0.1", "a-secret", "10.6.0.1"),
            ("host.rack.example", "10.5.0.1", "a-secret-too", "10.6.0.2"),
            ("host.rack.example", "10.5.0.1", "web", "10.6.0.1"),
            ("six", "2001:0DB8:0::5", "web", ""),
        ):
            instance = {"Service": service, "Address": service_address}
            self.put("/v1/catalog/register", Node=node, Address=address, Service=instance)

    def put(self, path: str, **body: Any) -> None:
        """Write with all permissions."""
        response = self.cluster["server1"].ask("PUT", path, json.dumps(body), {"X-Consul-Token": ROOT})
        self.assertEqual(response.status, 200, response.body)

    def ask(self, agent: str, name: str, kind: str = "A") -> Message:
        """The response of an agent."""
        running: Any = self.cluster[agent].agent
        sent = responses(running.listeners.dns, question(name, kind))
        self.cluster.until(lambda: bool(sent))
        return decode(sent[0])

    def names(self, agent: str) -> dict[str, str]:
        """The results of reverse lookups of all addresses."""
        responses = {address: self.ask(agent, ip_address(address).reverse_pointer, "PTR") for address in NAMES}
        for response in responses.values():
            self.assertEqual(response.rcode, NOERROR if response.answer else NXDOMAIN)
        return {address: "".join(show(one).split()[-1] for one in got.answer) for address, got in responses.items()}

    def test_reverse(self) -> None:
        """A reverse lookup returns only a name that the DNS token may read, and costs a client agent one RPC."""
        self.calls.clear()
        self.assertEqual(self.names("client1"), NAMES)
        self.assertEqual(self.calls, ["Catalog.ReverseLookup"] * len(NAMES))
        self.assertEqual(self.names("server1"), NAMES)

    @slow
    def test_olderServers(self) -> None:
        """
        If the servers lack C{Catalog.ReverseLookup}, a client agent finds the same names by Consul's older methods, and
        tries the new one again only after C{MISSING_METHOD_SECONDS}.
        """
        self.missing = {"Catalog.ReverseLookup", "Catalog.NameWithSuffix"}
        self.calls.clear()
        self.assertEqual(self.names("client1"), NAMES)
        self.assertEqual(self.calls[0], "Catalog.ReverseLookup")
        self.assertEqual(set(self.calls[1:]), {"Catalog.ListNodes", "Catalog.ServiceNodes"})
        self.assertEqual(self.ask("client1", "none.node.consul").rcode, NXDOMAIN)
        self.missing.clear()
        self.cluster.advance(MISSING_METHOD_SECONDS)
        self.calls.clear()
        self.assertEqual(self.names("client1"), NAMES)
        self.assertEqual(set(self.calls), {"Catalog.ReverseLookup"})

    def test_olderServersElsewhere(self) -> None:
        """A method that is known to be missing in dc2 does not count as missing in dc1."""
        missing = MissingMethods(self.cluster.clock.seconds)
        missing.add("dc2", "Catalog.NameWithSuffix")
        self.assertEqual([missing.is_missing(name, "Catalog.NameWithSuffix") for name in ("dc1", "dc2")], [False, True])

    def test_parents(self) -> None:
        """The parents of a node's name exist, if the token may read the node."""
        codes = {"example.node": NOERROR, "Rack.example.node": NOERROR, "service.dc1": NOERROR}
        codes |= dict.fromkeys(["hidden.node", "ample.node", "rack.node", "dc2", "service.dc2"], NXDOMAIN)
        for agent in ("client1", "server1"):
            self.assertEqual({name: self.ask(agent, f"{name}.consul").rcode for name in codes}, codes)

    def test_permissionsChange(self) -> None:
        """
        A change of ACL tokens invalidates all cached DNS responses at once, and a service that is now denied gets
        NXDOMAIN.
        """
        for agent in ("client1", "server1") * 2:
            self.assertEqual(len(self.ask(agent, "web.service.consul").answer), 1)
        server: Any = self.cluster["server1"].agent
        for number in range(4 * WOKEN_AT_ONCE):
            self.ask("server1", f"{number}.web.connect.consul")
        watched = [server.listeners.dns.cache.watched()]
        server.context.store.watches.wake_in_steps({table("acl-tokens")})  # only the first step
        watched.append(server.listeners.dns.cache.watched())
        self.assertEqual(watched, [4 * WOKEN_AT_ONCE + 1, 0])
        self.ask("server1", "web.service.consul")
        self.put("/v1/acl/policy", Name="none", Rules='service "web" { policy = "deny" }')
        token = json.loads(
            self.cluster["server1"].ask("GET", "/v1/acl/token/self", "", {"X-Consul-Token": DNS_TOKEN}).body
        )
        self.put(f"/v1/acl/token/{token['AccessorID']}", Policies=[{"Name": "dns"}, {"Name": "none"}])
        for agent in ("client1", "server1"):
            self.assertEqual(self.ask(agent, "web.service.consul").rcode, NXDOMAIN)
