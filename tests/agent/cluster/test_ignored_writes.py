"""Writes that would not do what they say are refused, at every agent of two datacenters."""

from typing import Any

from twisted.logger import formatEvent, globalLogPublisher

from tests import slow
from tests.agent.grpc_services.calling import ROOT, GRPCTestCase
from txconsul.api.methods.acl import object_writes
from txconsul.door.dispatcher import Door
from txconsul.testing import Response

EXPORTS = "config/exported-services/default"
RULES = 'key_prefix "" { policy = "read" }\nnamespace "default" { key "a" { policy = "deny" } }'


def exports(service: str) -> dict[str, Any]:
    return {
        "Kind": "exported-services",
        "Name": "default",
        "Services": [{"Name": service, "Consumers": [{"Peer": "p"}]}],
    }


@slow
class WriteTests(GRPCTestCase):
    def setUp(self) -> None:
        self.log: list[Any] = []
        globalLogPublisher.addObserver(self.log.append)
        self.addCleanup(globalLogPublisher.removeObserver, self.log.append)

    def ask(self, agent: str, method: str, path: str, body: Any = b"") -> Response:
        return self.cluster[agent].ask(method, f"/v1/{path}", body, {"X-Consul-Token": ROOT})

    def logged(self, text: str) -> int:
        return sum(text in formatEvent(event) for event in self.log)

    @slow
    def test_exports(self) -> None:
        """Only a request that names the primary datacenter changes its exports."""
        self.start(2, 1, ("dc1", "dc2"))
        self.http("PUT", "config", exports("web"))
        stored = self.http("GET", EXPORTS)
        for agent in self.cluster.agents:
            for query in ("?dc=dc2", "?dc=dc1&datacenter=dc2", *(["?"] if agent.startswith("dc2") else [])):
                for method, path in (("PUT", "config"), ("DELETE", EXPORTS), ("POST", "txconsul/config/validate")):
                    for cas in ("", f"&cas={stored['ModifyIndex']}"):
                        response = self.ask(agent, method, path + query + cas, exports("*"))
                        self.assertIn("must not target secondary datacenters", response.text, (agent, method, query))
        self.assertEqual(self.http("GET", EXPORTS), stored)
        for agent in self.cluster.agents:
            query = "?dc=dc1" if agent.startswith("dc2") else ""
            self.assertEqual(self.ask(agent, "PUT", f"config{query}", exports(agent)).status, 200)
            self.assertEqual(self.http("GET", EXPORTS)["Services"][0]["Name"], agent)
            self.assertEqual(self.ask(agent, "DELETE", EXPORTS + query).status, 200)
            self.assertEqual(self.ask("server1", "GET", EXPORTS).status, 404)

    def test_namesPrimary(self) -> None:
        """
        A policy or config entry that dc2 forwards to the primary datacenter arrives there with C{dc1} as its
        datacenter. Consul's servers would otherwise send it back.
        """
        call, named = Door.call, []

        def record(door, method, request, context, term=None):
            if method in ("ACL.PolicySet", "ConfigEntry.Apply") and door.context.status.datacenter == "dc1":
                named.append(request.datacenter)
            return call(door, method, request, context, term)

        self.patch(Door, "call", record)
        self.start(1, 1, ("dc1", "dc2"))
        for path, body in ("acl/policy", {"Name": "a"}), ("config", {"Kind": "service-defaults", "Name": "a"}):
            self.assertEqual(self.ask("dc2-client1", "PUT", f"{path}?dc=dc2", body).status, 200)
        self.assertEqual(named, ["dc1", "dc1"])

    def test_bootstrapExports(self) -> None:
        """
        An C{exported-services} entry in a secondary datacenter's bootstrap configuration is not written to the primary.
        """
        self.start(1, 0, ("dc1", "dc2"))
        secondary = self.cluster["dc2-server1"]
        self.cluster.result(secondary.stop())
        secondary.configuration["config_entries"] = {"bootstrap": [exports("*")]}
        secondary.start()
        self.cluster.advance(30)
        self.assertTrue(secondary.leads)
        self.assertEqual(self.ask("server1", "GET", EXPORTS).status, 404)

    @slow
    def test_policies(self) -> None:
        """New rules with an ignored restriction are refused. Stored ones stay, are replicated, and are logged once."""
        self.start(1, 1, ("dc1", "dc2"))
        refusal = self.ask("dc2-client1", "PUT", "acl/policy", {"Name": "old", "Rules": RULES})
        self.assertIn("a restriction would be ignored: line 2", refusal.text)
        as_before = self.patch(object_writes, "_refuse_ignored_restrictions", lambda *_: None)
        path = "acl/policy/" + self.http("PUT", "acl/policy", {"Name": "old", "Rules": RULES})["ID"]
        as_before.restore()
        self.cluster.advance(10)
        self.http("PUT", "acl/policy", {"Name": "other", "Rules": 'operator = "read"'})
        self.cluster.advance(10)
        self.assertEqual(self.logged('restriction is ignored policy="old"'), 2)
        self.assertEqual(self.ask("dc2-client1", "GET", path).json()["Rules"], RULES)
        self.http("PUT", path, {"Name": "renamed", "Rules": RULES})
        self.assertIn("would be ignored", self.ask("client1", "PUT", path, {"Name": "a", "Rules": RULES + " "}).text)
        self.cluster.advance(10)
        self.cluster.result(self.cluster["server1"].stop())
        self.cluster["server1"].start()
        self.cluster.advance(30)
        self.assertEqual(self.logged('policy="renamed"'), 3)
