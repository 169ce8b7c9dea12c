"""Every route gives the same response at the leader, a follower, a client agent, and agents of another datacenter."""

import json
import re
from itertools import product

from tests import slow
from tests.agent.cluster.sampled import ROOT, VARIABLE, SampleTestCase
from tests.api.http.asking import settings
from tests.api.http.route_samples import (
    SAMPLES,
    Sample,
    Scope,
    invalid_variants,
    path,
)
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.api.http.route_table import ROUTES_WITH_ACL
from txconsul.records.acl.builtin_policies import ANONYMOUS

BACKEND = "x-consul-query-backend"
#: The reads that return an index but do not wait for it, as in Consul.
NOT_BLOCKING = re.compile(r"query/.*/(execute|explain)|snapshot")


@slow
class SameResponseTests(SampleTestCase):
    """Two datacenters with TLS, gossip encryption and default deny."""

    def test_everyRouteHasSample(self) -> None:
        """Each method of each route has a sample in L{tests.api.http.route_samples}."""
        api = APIDispatcher(None, settings(), ROUTES_WITH_ACL)
        routes = {route.path.decode(): route.methods for route in ROUTES_WITH_ACL}
        missing = {(path, method) for path, methods in routes.items() for method in methods}
        for sample in SAMPLES:
            route = api.path_of(path(sample.target).encode())
            missing.discard((route, sample.method if sample.method in routes[route] else "*"))
        self.assertEqual(missing, set())

    def differences(self, sample: Sample, secret: str) -> list[str]:
        """Send a sample to all agents. @return: how their responses differ from the leader's."""
        agents = self.agents[:3] if sample.scope is Scope.DATACENTER else self.agents
        responses = [self.response(agent, sample, secret) for agent in agents]
        for _, headers, _ in responses[4:]:  # a subscription to another datacenter sends only changes
            if headers.get(BACKEND) == "blocking-query" and responses[0][1].get(BACKEND) == "streaming":
                headers[BACKEND] = "streaming"
        token = "limited" if secret == self.limited else "powerless"
        name = f"{sample.method} {sample.target} {sample.body!s:.200} ({token})"
        if secret == self.limited and sample.status not in (None, responses[0][0]):
            return [f"{name}: {responses[0]}"]
        parts = 1 if sample.scope is Scope.AGENT else 3
        return [
            f"{name} at {agent.name}: {actual} instead of {expected}"
            for agent, response in zip(agents, responses, strict=True)
            for actual, expected in zip(response[:parts], responses[0], strict=False)
            if actual != expected
        ]

    def test_sameResponse(self) -> None:
        """Status, headers and body are equal, for a token with some permissions and for one with none."""
        self.start(far_client=True)
        differences = []
        for sample in SAMPLES:
            differences += self.differences(sample, self.powerless)
            if sample.status is not None:
                differences += self.differences(sample, self.limited)
        self.assertEqual(len(differences), 0, "\n".join(differences))

    def test_withoutTokenReplication(self) -> None:
        """Without token replication, the ACL routes still give the same responses at the agents of both datacenters."""
        self.start(replicates_tokens=False, far_client=True)
        samples = [sample for sample in SAMPLES if "acl/" in sample.target and sample.target != "acl/logout"]
        differences = [line for sample in samples for line in self.differences(sample, self.limited)]
        self.assertEqual(len(differences), 0, "\n".join(differences))

    def test_sameErrors(self) -> None:
        """Errors keep their status and text when they are forwarded."""
        self.start(far_client=True)
        differences = []
        for sample in SAMPLES:
            for _, target, body in (
                invalid_variants(sample) if sample.status and sample.scope is not Scope.AGENT else ()
            ):
                differences += self.differences(sample._replace(target=target, body=body, status=None), self.limited)
        self.assertEqual(len(differences), 0, "\n".join(differences))

    def test_anonymous(self) -> None:
        """No agent tells the anonymous token that results were filtered, not even by a query's token."""
        self.start()
        update = {"Policies": [{"Name": "limited"}]}
        self.prepare(self.agents[0], ("PUT", f"acl/token/{ANONYMOUS}", update))
        self.cluster.advance(60)
        told = dict.fromkeys((self.limited, "anonymous", ""), 0)
        for sample in SAMPLES:
            for agent in self.agents if sample.method == "GET" and sample.status else ():
                for secret in told:
                    _, headers, body = self.response(agent, sample, secret)
                    told[secret] += "x-consul-results-filtered-by-acls" in headers or 'FilteredByACLs": true' in body
        self.assertEqual([bool(number) for number in told.values()], [True, False, False])

    def test_notFoundHasIndex(self) -> None:
        """
        A response with status 404 for a missing object has an index through a client agent, so that a blocking query
        can wait for the object.
        """
        self.start()
        for sample in SAMPLES:
            if sample.status == 404 and sample.scope is Scope.FEDERATION:
                self.assertGreater(self.send(self.agents[2], sample[:3], self.limited).index, 0, sample.target)

    def test_everyIndexBlocks(self) -> None:
        """A read that returns an index waits for a higher one. Otherwise a watch would poll without a pause."""
        self.start()
        client, waiting = self.agents[2], {}
        for sample in SAMPLES:
            if sample.method != "GET" or not sample.status or NOT_BLOCKING.match(sample.target):
                continue
            if "x-consul-index" in self.response(client, sample, self.limited)[1]:
                target = re.sub(r"\$[A-Z]+", lambda name: self.variables[name[0]], path(sample.target))
                waiting[sample.target] = re.sub(r"\b(index|wait)=\w+&?", "", target)
        self.assertGreater(len(waiting), 50)
        headers, returned = {"X-Consul-Token": self.limited}, []
        for name, target in waiting.items():
            index = self.send(client, ("GET", target, b""), self.limited).index
            started = self.cluster.clock.seconds()
            response = client.ask(
                "GET", f"{target}{'&' if '?' in target else '?'}index={index}&wait=100ms", b"", headers
            )
            if self.cluster.clock.seconds() - started < 0.1 and int(response.headers.get("x-consul-index", 0)) <= index:
                returned.append(name)
        self.assertEqual(returned, [])

    def test_watchOneToken(self) -> None:
        """The read of a token waits until that token or its policy changes, and fails when it is deleted."""
        self.start()
        leader = self.agents[0]
        token = self.prepare(leader, ("PUT", "acl/token", {"Policies": [{"Name": "powerless"}]}))
        target, policy = f"acl/token/{token['AccessorID']}", f"acl/policy/{token['Policies'][0]['ID']}"
        reads = [(f"{target}?expanded&", ROOT), (f"{target}?", ROOT), ("acl/token/self?", token["SecretID"])]
        for change, count_of_reads, text in (
            (("PUT", target, {"Description": "changed", "Policies": token["Policies"]}), 3, "changed"),
            (("PUT", policy, {"Name": "renamed"}), 3, "renamed"),
            (("PUT", policy, {"Name": "renamed", "Description": "described"}), 1, "described"),
            (("DELETE", target, b""), 3, "ACL not found"),
        ):
            self.cluster.advance(3)
            waiting = []
            for agent in self.agents:
                for read, secret in reads[:count_of_reads]:
                    index = self.send(agent, ("GET", read, b""), secret).index
                    waiting.append(agent.request("GET", f"/v1/{read}index={index}", b"", {"X-Consul-Token": secret}))
            self.cluster.advance(1)
            self.prepare(leader, ("PUT", "acl/token", {}))
            self.cluster.advance(3)
            for response in waiting:
                self.assertNoResult(response)
            self.prepare(leader, change)
            for response in waiting:
                self.assertIn(text, self.cluster.result(response, 5).text)

    def test_cachedNearClient(self) -> None:
        """Each agent sorts a cached result for each client, whether the query or the request asks for that."""
        self.start()
        clients = ["10.7.0.1", "10.7.0.2", "10.7.0.3"]
        for address in clients:
            node = {"Node": address, "Address": address, "Service": {"Service": "web-near"}}
            self.prepare(self.agents[0], ("PUT", "catalog/register", node))
        for name, near in (("near", "_ip"), ("plain", "")):
            self.prepare(
                self.agents[0], ("POST", "query", {"Name": name, "Service": {"Service": "web-near", "Near": near}})
            )
        self.cluster.advance(1)
        for agent, target in product(self.agents, ("near/execute?", "plain/execute?near=_ip&")):
            for status, address in product(("MISS", "HIT"), clients):
                headers = {"X-Consul-Token": self.limited, "X-Forwarded-For": address}
                response = agent.ask("GET", f"/v1/query/{target}cached&dc=dc1", b"", headers)
                first = json.loads(response.body)["Nodes"][0]["Node"]["Address"]
                self.assertEqual((first, response.headers["x-cache"]), (address, status))
                self.assertNotIn("NearClient", response.text)

    def test_unknownToken(self) -> None:
        """
        An unknown token gets status 403 and "ACL not found" at every agent, also in a secondary datacenter, where ACLs
        are never bootstrapped.
        """
        self.start()
        for agent in self.agents:
            response = self.send(agent, ("GET", "kv/a", b""), "unknown")
            self.assertEqual((response.status, VARIABLE.sub("", response.text)), (403, "ACL not found"))
