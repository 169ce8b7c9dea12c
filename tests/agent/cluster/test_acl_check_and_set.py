"""Of the writers of an ACL object that have the same condition, exactly one wins."""

from itertools import cycle, islice

from twisted.internet.defer import gatherResults
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.federated import FederationTestCase
from tests.agent.cluster.secured import ROOT, acl
from tests.agent.grpc_services.messages import AUTH_METHOD, BINDING_RULE
from txconsul.testing import MemoryCluster

WRITERS = 12
ONE_WINNER = [200] + [409] * (WRITERS - 1)
#: A body that creates an object of each kind.
BODIES = {
    "policy": {"Name": "shop"},
    "role": {"Name": "shop"},
    "token": {},
    "auth-method": AUTH_METHOD,
    "binding-rule": BINDING_RULE,
}


def path_of(kind, stored):
    return f"/v1/acl/{kind}/{stored.get('ID') or stored.get('AccessorID') or stored['Name']}"


class _WritersTestCase(SynchronousTestCase):
    secret = ROOT

    def send(self, agent, method, target, body=b""):
        return agent.request(method, target, body, {"X-Consul-Token": self.secret})

    def result(self, *request):
        return self.cluster.result(self.send(*request))

    def race(self, agents, methods, target, body):
        """Send all requests at once, and return the winner's response."""
        writers = enumerate(islice(zip(cycle(agents), cycle(methods)), WRITERS))
        sent = [self.send(agent, verb, target, body | {"Description": f"writer {at}"}) for at, (agent, verb) in writers]
        responses = sorted(self.cluster.result(gatherResults(sent)), key=lambda response: response.status)
        self.assertEqual([response.status for response in responses], ONE_WINNER, target)
        return responses[0].json()


@slow
class OneDatacenterTests(_WritersTestCase):
    def setUp(self):
        keys = {"acl": acl(), "performance": {"raft_multiplier": 1}}
        self.cluster = self.enterContext(MemoryCluster(servers=3, clients=1, configuration=keys))
        self.cluster.advance(1)
        self.leader = self.cluster.leader()
        self.followers = [server for server in self.cluster.servers if server is not self.leader]

    def create(self, kind):
        stored = self.result(self.leader, "PUT", f"/v1/acl/{kind}", BODIES[kind]).json()
        return path_of(kind, stored), stored

    def test_twelveWriters(self):
        """For each kind, one update wins and is stored, through any agent. So does one of several deletions."""
        agents = [*self.cluster.agents.values()]
        for path, stored in reversed([*map(self.create, BODIES)]):
            for through in (agents, self.followers):
                stored = self.race(through, ["PUT"], f"{path}?cas={stored['ModifyIndex']}", stored)
                self.assertEqual(self.result(self.leader, "GET", path).json(), stored)
            self.race(agents, ["DELETE"], f"{path}?cas={stored['ModifyIndex']}", {})

    def test_twelveCreators(self):
        """The condition 0 reaches the leader, and one writer creates the auth method."""
        self.race([*self.followers, *self.cluster.clients], ["PUT"], "/v1/acl/auth-method?cas=0", BODIES["auth-method"])

    def test_newLeader(self):
        """Requests that agents hold or repeat during an election are compared by the new leader."""
        path, stored = self.create("policy")
        self.leader.kill()
        self.cluster.advance(0.1)
        self.race(self.followers, ["PUT", "PUT", "DELETE"], f"{path}?cas={stored['ModifyIndex']}", stored)

    def test_fullDisks(self):
        """A write whose caller has got an error is not overwritten, although it is committed only later."""
        path, stored = self.create("policy")
        target = f"{path}?cas={stored['ModifyIndex']}"
        for follower in self.followers:
            follower.disk.full = True
        self.assertIn("may still happen", self.result(self.leader, "PUT", target, stored | {"Description": "a"}).text)
        second = self.send(self.leader, "PUT", target, stored | {"Description": "b"})
        self.cluster.advance(0.1)
        for follower in self.followers:
            follower.disk.full = False
        self.assertEqual(self.cluster.result(second).status, 409)


@slow
class SecuredClusterTests(_WritersTestCase):
    def test_notedDeletion(self):
        """The deletion of a token with C{acl:write} takes two log entries, and no update comes between them."""
        self.cluster = self.enterContext(MemoryCluster(secure=True))
        self.secret, server = self.cluster.management_token, self.cluster.leader()
        for methods in (["DELETE"], ["DELETE", "PUT"], ["PUT", "DELETE"]):
            token = self.result(server, "PUT", "/v1/acl/token", {"Policies": [{"Name": "global-management"}]}).json()
            self.race([server], methods, f"{path_of('token', token)}?cas={token['ModifyIndex']}", token)


@slow
class TwoDatacentersTests(_WritersTestCase, FederationTestCase):
    def test_indexOfOwner(self):
        """Through both datacenters, one writer wins with the index of the datacenter that owns the object."""
        agents = [*self.build(1, enable_token_replication=True).agents.values()]
        self.start()
        for kind, body, dc in (
            ("policy", BODIES["policy"], "dc1"),
            ("token", {}, "dc1"),
            ("token", {"Local": True}, "dc2"),
        ):
            stored = self.result(agents[0], "PUT", f"/v1/acl/{kind}?dc={dc}", body).json()
            for method in ("PUT", "DELETE"):
                target = f"{path_of(kind, stored)}?dc=dc2&cas={stored['ModifyIndex']}"
                stored = self.race(agents, [method], target, stored)
