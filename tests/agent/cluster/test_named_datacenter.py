"""Every route obeys C{?dc}, unless its object is global or belongs to the agent."""

import re

from tests import slow
from tests.agent.cluster.federated import FederationTestCase
from tests.agent.cluster.sampled import SampleTestCase
from tests.agent.cluster.secured import ask
from tests.api.http.asking import settings
from tests.api.http.route_samples import SAMPLES, Sample, path
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.api.http.route_table import ROUTES_WITH_ACL

#: The routes that ignore C{?dc}, by the reason. Each is a path after C{/v1/}, and the methods if it is not so for all.
IGNORING = {
    "all datacenters share the object, and the primary one writes it": """
        acl/bootstrap acl/policy acl/policy/:PUT,DELETE acl/role acl/role/:PUT,DELETE
        config config/:DELETE txconsul/config/validate connect/ca/rotation:PUT
        connect/intentions:POST connect/intentions/:PUT,DELETE connect/intentions/exact:PUT,DELETE
    """,
    "the sample's token is global; LocalTokenTests has the local ones": "acl/token acl/token/:PUT,DELETE",
    "it covers all datacenters": """
        catalog/datacenters coordinate/datacenters operator/keyring:POST,PUT,DELETE operator/keyring/rotation:PUT
        operator/secrets:PUT
    """,
    "it only refuses the other HTTP methods": "query/:*",
    "it is built into the program": """
        acl/templated-policies acl/templated-policy/name/ acl/templated-policy/preview/ internal/rpc/methods
    """,
    "it belongs to the agent": """
        / /debug/pprof/ agent/self agent/version agent/host agent/metrics agent/metrics/stream agent/monitor
        agent/members agent/join/ agent/leave agent/force-leave/ agent/reload agent/token/ agent/maintenance
        agent/services agent/service/ agent/service/register agent/service/deregister/ agent/service/maintenance/
        agent/checks agent/check/register agent/check/deregister/ agent/check/update/
        agent/check/pass/ agent/check/warn/ agent/check/fail/ agent/health/service/id/ agent/health/service/name/
        agent/connect/authorize agent/connect/ca/leaf/ txconsul/mesh/subscribe txconsul/mesh/report-calls
        event/list txconsul/requests internal/ui/metrics-proxy/
    """,
}
#: Samples that ignore C{?dc}, although others of their route obey it.
IGNORING_TARGETS = {"operator/keyring": "without local-only, it covers all datacenters"}
#: The errors of a request that is sent to an unknown datacenter, or that is refused because it names another one.
OBEYED = re.compile("No path to datacenter|resolver produced no addresses|Only an agent of the datacenter")


def listed_routes():
    """Return the pairs of path and method in L{IGNORING}."""
    routes = {route.path.decode(): route.methods for route in ROUTES_WITH_ACL}
    rows = [word.partition(":") for words in IGNORING.values() for word in words.split()]
    return {
        (path(name), method)
        for name, _, methods in rows
        for method in (methods.split(",") if methods else routes[path(name)])
    }


@slow
class EveryRouteTests(SampleTestCase):
    """L{tests.api.http.route_samples} has a sample for each method of each route."""

    def obeys(self, agent, sample):
        target = f"{sample.target}{'&' if '?' in sample.target else '?'}dc=nowhere"
        secret = self.limited if sample.status else self.powerless
        return bool(OBEYED.search(self.response(agent, sample._replace(target=target), secret)[2]))

    def test_classified(self):
        """At the leader and at a client agent, exactly the listed routes ignore the name of an unknown datacenter."""
        self.start()
        api = APIDispatcher(None, settings(), ROUTES_WITH_ACL)
        routes = {route.path.decode(): route.methods for route in ROUTES_WITH_ACL}
        for agent in self.agents[0], self.agents[2]:
            obeying, ignoring = set(), set()
            for sample in SAMPLES:
                route = api.path_of(path(sample.target).encode())
                key = route, sample.method if sample.method in routes[route] else "*"
                if self.obeys(agent, sample):
                    obeying.add(key)
                elif sample.status not in (400, 405) and sample.target not in IGNORING_TARGETS:
                    ignoring.add(key)  # the agent refuses a malformed request before it chooses a datacenter
            ignoring |= {(route, method) for route, methods in routes.items() for method in methods} - obeying
            self.assertEqual(sorted(ignoring ^ listed_routes()), [])
            self.assertEqual(obeying & ignoring, set())

    def test_exportedServices(self):
        """Writes of C{exported-services} go to the named datacenter, since that kind of config entry is not shared."""
        self.start()
        entry = {"Kind": "exported-services", "Name": "default"}
        for sample in Sample("PUT", "config", entry), Sample("DELETE", "config/exported-services/default"):
            self.assertTrue(self.obeys(self.agents[2], sample), sample)


class _TwoDatacenters(FederationTestCase):
    """@ivar agent: a client agent of dc1, which gets the requests."""

    def setUp(self):
        cluster = self.build(2, 0, enable_token_replication=True)
        self.agent = cluster.add(server=False)
        self.start()
        self.one, self.two = cluster.leader("dc1"), cluster.leader("dc2")


@slow
class EffectTests(_TwoDatacenters):
    """Requests with C{?dc=dc2} take effect there."""

    def nodes(self, agent):
        return {node["Node"]: node["Datacenter"] for node in self.write(agent, "GET", "catalog/nodes")}

    def test_transferLeader(self):
        """A transfer of leadership with C{?dc=dc2} gives dc2 another leader."""
        self.write(self.agent, "POST", "operator/raft/transfer-leader?dc=dc2")
        self.cluster.advance(3)
        self.assertNotIn(self.cluster.leader("dc2"), (self.two, None))

    def test_usage(self):
        """C{operator/usage} with C{?dc=dc2} returns only the usage of dc2."""
        self.assertEqual([*self.write(self.agent, "GET", "operator/usage?dc=dc2")["Usage"]], ["dc2"])

    def test_register(self):
        """A catalog registration with C{?dc=dc2} creates the node in dc2, and not in dc1."""
        self.write(self.agent, "PUT", "catalog/register?dc=dc2", {"Node": "far", "Address": "192.0.2.1"})
        self.assertEqual([self.nodes(agent).get("far") for agent in (self.one, self.two)], [None, "dc2"])

    def test_bodyWins(self):
        """The C{Datacenter} in the body of a catalog registration overrides C{?dc}."""
        node = {"Node": "near", "Address": "192.0.2.1", "Datacenter": "dc1"}
        self.write(self.agent, "PUT", "catalog/register?dc=dc2", node)
        self.assertEqual([self.nodes(agent).get("near") for agent in (self.one, self.two)], ["dc1", None])

    def test_nodeOfTransaction(self):
        """A node that a transaction writes has the name of the transaction's datacenter."""
        operation = {"Node": {"Verb": "set", "Node": {"Node": "far", "Address": "192.0.2.1"}}}
        self.write(self.agent, "PUT", "txn?dc=dc2", [operation])
        self.assertEqual(self.nodes(self.two)["far"], "dc2")


@slow
class LocalTokenTests(_TwoDatacenters):
    """Local tokens are written in the named datacenter, and global ones do not need it."""

    def create(self, query="", **fields):
        return self.write(self.agent, "PUT", f"acl/token{query}", {"Local": True, **fields})

    def valid_in(self, token):
        self.cluster.advance(3)
        agents = {"dc1": self.one, "dc2": self.two}
        return [
            dc
            for dc, agent in agents.items()
            if ask(agent, "GET", "acl/token/self", secret=token["SecretID"]).status == 200
        ]

    def delete(self, token, dc):
        return ask(self.agent, "DELETE", f"acl/token/{token['AccessorID']}?dc={dc}")

    def test_create(self):
        """A local token that is created with C{?dc=dc2} is valid only in dc2."""
        self.assertEqual(self.valid_in(self.create("?dc=dc2")), ["dc2"])

    def test_update(self):
        """An update with C{?dc=dc2} changes a local token of dc2."""
        target = f"acl/token/{self.create('?dc=dc2')['AccessorID']}"
        self.write(self.agent, "PUT", f"{target}?dc=dc2", {"Local": True, "Description": "new"})
        self.assertEqual(self.write(self.two, "GET", target)["Description"], "new")

    def test_clone(self):
        """A local token that is cloned with C{?dc=dc2} has a copy that is valid only in dc2."""
        copy = self.write(self.agent, "PUT", f"acl/token/{self.create('?dc=dc2')['AccessorID']}/clone?dc=dc2", {})
        self.assertEqual(self.valid_in(copy), ["dc2"])

    def test_cloneOfOwnDatacenter(self):
        """A request for dc2 does not clone a local token of dc1."""
        response = ask(self.agent, "PUT", f"acl/token/{self.create()['AccessorID']}/clone?dc=dc2", {})
        self.assertEqual(response.status, 403)

    def test_delete(self):
        """Of two tokens with the same accessor ID, that of the named datacenter is deleted."""
        here = self.create()
        there = self.create("?dc=dc2", AccessorID=here["AccessorID"])
        self.assertEqual(self.delete(there, "dc2").text, "true")
        self.assertEqual((self.valid_in(here), self.valid_in(there)), (["dc1"], []))

    def test_deleteMisplaced(self):
        """
        A deletion whose C{?dc} names another or an unknown datacenter still deletes a local token of the agent's own
        datacenter, where an older release may have created it.
        """
        for agent, dc in (self.agent, "dc2"), (self.agent, "nowhere"), (self.two, "dc1"):
            token = self.write(agent, "PUT", "acl/token", {"Local": True})
            self.write(agent, "DELETE", f"acl/token/{token['AccessorID']}?dc={dc}")
            self.assertEqual(self.valid_in(token), [])

    def test_deleteMisplacedWarns(self):
        """If a deletion names an unknown datacenter, its response warns that the token was local to dc1."""
        self.assertIn("local to dc1", self.delete(self.create(), "nowhere").headers["x-consul-warning"])

    def test_deleteMissing(self):
        """A token that neither datacenter has gives status 404."""
        token = self.create("?dc=dc2")
        self.assertEqual([self.delete(token, "dc2").status for _ in range(2)], [200, 404])

    def test_deleteUnreachable(self):
        """A token of a silent datacenter is not reported as deleted or missing."""
        token = self.create("?dc=dc2")
        self.silence("dc2")
        self.assertEqual(self.delete(token, "dc2").status, 500)

    def test_globalWithoutNamedDatacenter(self):
        """A global token is created, changed, cloned and deleted at once, although the named datacenter is silent."""
        self.silence("dc2")
        started = self.cluster.clock.now
        target = f"acl/token/{self.create('?dc=dc2', Local=False)['AccessorID']}"
        for method, suffix in ("PUT", ""), ("PUT", "/clone"), ("DELETE", ""):
            self.write(self.agent, method, f"{target}{suffix}?dc=dc2", {})
        self.assertLess(self.cluster.clock.now - started, 1)


@slow
class WithoutTokensTests(FederationTestCase):
    """The agent's own datacenter stores no tokens."""

    def test_thirdDatacenter(self):
        """A local token of a third datacenter is created, read and deleted there."""
        cluster = self.build(1, 0, ("dc1", "dc2", "dc3"))
        agent, third = cluster["dc2-server1"], cluster["dc3-server1"]
        third.configuration["acl"] = {**third.configuration["acl"], "enable_token_replication": True}
        self.start()
        target = f"acl/token/{self.write(agent, 'PUT', 'acl/token?dc=dc3', {'Local': True})['AccessorID']}"
        self.assertEqual(self.write(agent, "GET", f"{target}?dc=dc3"), self.write(third, "GET", target))
        self.write(agent, "DELETE", f"{target}?dc=dc3")
        self.assertEqual(ask(third, "GET", target).status, 403)
