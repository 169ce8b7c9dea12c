"""While another datacenter is silent, requests that need only local data and a known token succeed within a second."""

import base64
import json
from itertools import count, product

from twisted.internet.protocol import Factory

from tests import long_search, slow
from tests.agent.cluster.envoys import PATH, Calling
from tests.agent.cluster.federated import NOTICE_SECONDS, FederationTestCase
from tests.agent.cluster.secured import ROOT, ask
from tests.api.http.route_samples import AGENT_DATA, DATA, RULES, SAMPLES, path, signing_variables
from txconsul.connect.proxies.envoy_protobuf import LISTENER
from txconsul.net.grpc.client import SingleCall
from txconsul.records.acl.builtin_policies import ANONYMOUS
from txconsul.rpc.suspicion import PROBE_SECONDS, PROBES_MAX

#: Beginnings of the targets whose writes only the primary datacenter accepts.
SHARED = ("config", "txconsul/config", "connect/intentions", "acl/token", "acl/policy", "acl/role", "operator/secrets")
#: Those that a datacenter without tokens leaves to the primary, or refuses.
TOKENS = ("acl/token", "acl/binding-rule", "acl/auth-method", "acl/log")
#: Those that cover all datacenters.
EVERYWHERE = ("operator/keyring", "operator/usage?global", "txconsul/diagnosis", "txconsul/promotion")
EVERYWHERE += ("txconsul/datacenters", "txconsul/acl/token-use")
#: Those that wait on purpose, or that change what later requests need.
LEFT_OUT = ("txconsul/requests", "txconsul/kv/events", "agent/token")
NAMES = (("web.service.consul", "A"), ("_web._tcp.service.consul", "SRV"), ("one.node.consul", "A"))
NAMES += (("web.query.consul", "A"), ("web.connect.consul", "A"), ("web.virtual.consul", "A"), ("consul", "SOA"))
#: C{acl.token_ttl} in seconds.
TTL = 5
READS = 'node_prefix "" { policy = "read" } service_prefix "" { policy = "read" } query_prefix "" { policy = "read" }'


def needs_others(method, target, is_primary, has_tokens):
    """Whether a request needs another datacenter."""
    if is_primary:
        return target.startswith(EVERYWHERE)
    return (
        target.startswith(EVERYWHERE)
        or (method != "GET" and target.startswith(SHARED))
        or (not has_tokens and target.startswith(TOKENS))
    )


@slow
class IsolationTests(FederationTestCase):
    """dc2 has three servers and a client agent with C{auto_encrypt}."""

    def begin(self, here="dc2", replicates=True):
        """Write the data of the samples, and use each token once: only at the client agent."""
        self.here, self.has_tokens = here, replicates
        cluster = self.build(enable_token_replication=replicates, token_ttl=f"{TTL}s")
        if here == "dc1":
            self.has_tokens = True
            for agent in cluster.agents.values():
                agent.configuration["primary_datacenter"] = "dc2"
        for agent in cluster.agents.values():
            agent.configuration["encrypt"] = base64.b64encode(bytes(range(32))).decode()
        self.use_tls()
        self.start()
        self.variables, self.numbers = signing_variables(), count(1)
        leader, _, client = self.agents_of("dc2")
        for request in DATA:
            if self.has_tokens or not request[1].startswith(TOKENS):
                target = request[1] + ("?dc=dc1" if "exported-services" in str(request) and here == "dc2" else "")
                self.prepare(leader, (request[0], target, request[2]))
        for agent, request in product(cluster.agents.values(), AGENT_DATA):
            self.prepare(agent, request)
        self.write(leader, "PUT", "acl/policy", {"Name": "limited", "Rules": RULES})
        self.write(leader, "PUT", "acl/policy", {"Name": "reads", "Rules": READS})
        self.write(leader, "PUT", "acl/role", {"Name": "limited", "Policies": [{"Name": "limited"}]})
        self.write(leader, "PUT", f"acl/token/{ANONYMOUS}", {"Policies": [{"Name": "reads"}]})
        tokens = [{"Roles": [{"Name": "limited"}]}, {"Policies": [{"Name": "limited"}], "Local": self.has_tokens}]
        self.secrets = [self.write(leader, "PUT", "acl/token", token)["SecretID"] for token in tokens]
        self.variables["$LIMITED"] = self.secrets[0]
        for secret in (*self.secrets, ""):
            self.write(client, "GET", "catalog/nodes", secret=secret)
        cluster.advance(1)

    def send(self, agent, request, secret):
        method, target, body = request
        body = json.dumps(body) if isinstance(body, dict | list) else body
        for name, value in self.variables.items():
            target, body = target.replace(name, value), body and body.replace(name, value)
        return agent.ask(method, path(target), body, {"X-Consul-Token": secret})

    def prepare(self, agent, request):
        response = self.send(agent, request, ROOT)
        self.assertEqual(response.status, 200, (request, response.text))
        return response.json() if response.body else None

    def samples(self):
        for sample in SAMPLES:
            requests = [sample[:2], *([sample.before[:2]] if sample.before else ())]
            is_local = not any(needs_others(*request, self.here == "dc1", self.has_tokens) for request in requests)
            if sample.status and is_local and not sample.target.startswith(LEFT_OUT):
                yield sample._replace(target=sample.target.replace("-state/dc1", "-state/dc2"))

    def run_sample(self, agent, sample, secret):
        """@return: the status, and the seconds that it took."""
        self.variables["$N"] = str(next(self.numbers))
        created = None if sample.before is None else self.prepare(agent, sample.before)
        if isinstance(created, dict):
            self.variables["$ID"] = created.get("ID") or created.get("AccessorID") or created.get("PeeringToken", "")
        response, seconds = self.timed(self.send, agent, sample[:3], secret)
        return response.status, seconds

    def check_routes(self, everywhere=False):
        """Each sample has its status within a second: by turns at one agent with one token, or in all combinations."""
        places, problems = [*product(self.agents_of("dc2"), self.secrets)], []
        for number, sample in enumerate(self.samples()):
            is_repeatable = "web-brief" not in sample.target and "/brief" not in sample.target
            for agent, secret in places if everywhere and is_repeatable else [places[number % 6 * is_repeatable]]:
                if "brief" in str(sample.body):
                    agent, secret = places[0]
                status, seconds = self.run_sample(agent, sample, secret)
                expected = {"acl/bootstrap": 500}.get(sample.target) if self.here == "dc2" else None
                if status != (expected or sample.status) or seconds > 1:
                    problems.append(f"{sample.method} {sample.target} at {agent.name}: {status} after {seconds:.1f} s")
        self.assertEqual(problems, [], "\n".join(problems))

    def check_agent(self, agent):
        """Reads with each token, DNS, a new certificate, the sync of a service, and the configuration of its proxy."""

        def quickly(function, *arguments):
            result, seconds = self.timed(function, *arguments)
            self.assertLess(seconds, 1, (agent.name, arguments))
            return result

        for secret, mode in product((*self.secrets, ""), ("", "?stale", "?consistent", "?cached")):
            self.assertTrue(quickly(self.write, agent, "GET", f"health/service/web{mode}", b"", secret), agent.name)
        for name, kind in NAMES:
            self.assertTrue(quickly(self.look_up, agent, name, kind), (agent.name, name))
        name, secret = f"web-new{next(self.numbers)}", self.secrets[0]
        quickly(self.write, agent, "GET", f"agent/connect/ca/leaf/{name}", b"", secret)
        service = {"Name": name, "Port": 80, "Connect": {"SidecarService": {}}}
        quickly(self.write, agent, "PUT", "agent/service/register", service, secret)
        self.assertTrue(quickly(self.write, agent, "GET", f"catalog/service/{name}", b"", secret))
        calling = Calling(f"{name}-sidecar-proxy", None)
        call = SingleCall(PATH, "agent", calling.begin, [("x-consul-token", secret)])
        self.cluster.client.connect(f"tcp:{agent.address}:8502", Factory.forProtocol(lambda: call))
        self.cluster.until(lambda: bool(calling.envoy.has[LISTENER]), 1)
        call.ended.addErrback(lambda _: None).cancel()

    def check_agents(self):
        for agent in self.agents_of("dc2"):
            self.check_agent(agent)

    def wait_once(self):
        """A token that is no longer fresh waits once at each server, and not again for each hop, role and policy."""
        for agent in (*self.cluster.clients, *self.cluster.servers[1:]):
            _, seconds = self.timed(self.write, agent, "GET", "health/service/web?stale", b"", self.secrets[0])
            self.assertLess(seconds, 1 if self.has_tokens else NOTICE_SECONDS, agent.name)

    def check_outage(self, everywhere=False):
        """Also with a new leader, and after restarts."""
        cluster = self.cluster
        cluster.advance(TTL + 1)
        self.silence("dc1")
        if self.has_tokens:
            self.check_agents()
        self.wait_once()
        self.check_routes(everywhere)
        cluster.advance(TTL + 1)
        self.check_agents()
        leader, _, client = self.agents_of("dc2")
        leader.kill()
        cluster.until(lambda: cluster.leader("dc2") is not None, 10)
        _, seconds = self.timed(cluster.result, client.stop())
        self.assertLess(seconds, 5)
        leader.start()
        client.start()
        # Its request for a certificate may reach the restarted server, which has no cached token and asks the primary.
        cluster.advance(10 if self.has_tokens else NOTICE_SECONDS + PROBES_MAX * PROBE_SECONDS)
        self.write(client, "POST", f"operator/raft/transfer-leader?id={leader.node_id}")
        cluster.until(lambda: leader.leads, 1)
        self.wait_once()
        self.check_agents()
        for agent in self.agents_of("dc2"):
            for secret in ("invented", "00000000-1111-4111-8111-000000000000"):
                self.assertEqual(ask(agent, "GET", "kv/shop/a", secret=secret).status, 403)

    def test_withReplication(self):
        """
        A secondary datacenter that replicates tokens serves local requests quickly while the primary is silent, also
        after an election and restarts.
        """
        self.begin()
        self.check_outage()

    def test_withoutReplication(self):
        """
        A secondary datacenter that only caches tokens serves local requests while the primary is silent, also after an
        election and restarts.
        """
        self.begin(replicates=False)
        self.check_outage()

    def test_primary(self):
        """
        The primary datacenter serves local requests quickly while a secondary is silent, also after an election and
        restarts.
        """
        self.begin("dc1")
        self.check_outage(everywhere=True)

    @long_search
    def test_everywhereWithReplication(self):
        """
        With token replication and a silent primary, each local sample request gets its usual status within a second, at
        every agent with every token.
        """
        self.begin()
        self.check_outage(everywhere=True)

    @long_search
    def test_everywhereWithoutReplication(self):
        """
        With only cached tokens and a silent primary, each local sample request gets its usual status within a second,
        at every agent with every token.
        """
        self.begin(replicates=False)
        self.check_outage(everywhere=True)


@slow
class CachedTokenTests(FederationTestCase):
    """dc2 does not replicate tokens. A token may read keys, and was used only at the leader."""

    def begin(self, **acl_keys):
        self.build(token_ttl=f"{TTL}s", **acl_keys)
        self.start()
        self.primary, self.leader = self.cluster["server1"], self.cluster.leader("dc2")
        rules = 'key_prefix "" { policy = "read" } agent_prefix "" { policy = "read" }'
        self.policy = self.write(self.primary, "PUT", "acl/policy", {"Name": "reads", "Rules": rules})
        self.write(self.leader, "PUT", "kv/a", "1")
        self.token = self.used_token()

    def used_token(self, **fields):
        token = self.write(self.primary, "PUT", "acl/token", {"Policies": [{"Name": "reads"}], **fields})
        self.cluster.advance(0.2)
        self.write(self.leader, "GET", "kv/a", secret=token["SecretID"])
        self.cluster.advance(1)
        return token

    def statuses(self, token):
        """At the leader, a follower and the client agent, each of which checks the token itself."""
        return [ask(agent, "GET", "agent/self", secret=token["SecretID"]).status for agent in self.agents_of("dc2")]

    def test_nothingFailsOpen(self):
        """A token that one server saw revoked, an expired one and a withdrawn permission do not return in an outage."""
        self.begin()
        revoked, expiring = self.used_token(), self.used_token(ExpirationTTL="1m")
        self.write(self.primary, "DELETE", f"acl/token/{revoked['AccessorID']}")
        self.cluster.advance(TTL + 1)
        self.assertEqual(ask(self.leader, "GET", "kv/a", secret=revoked["SecretID"]).status, 403)
        rules = 'agent_prefix "" { policy = "read" }'
        self.write(self.primary, "PUT", f"acl/policy/{self.policy['ID']}", {"Name": "reads", "Rules": rules})
        self.cluster.advance(2)
        self.silence("dc1")
        self.assertEqual(self.statuses(self.token), [200] * 3)
        self.assertEqual(self.statuses(revoked), [403] * 3)
        for agent in self.agents_of("dc2"):
            self.assertEqual(ask(agent, "GET", "kv/a?stale", secret=self.token["SecretID"]).status, 403)
        self.cluster.advance(50)
        self.assertEqual(self.statuses(expiring), [403] * 3)

    def test_downPolicyDeny(self):
        """
        With C{down_policy = "deny"} and a silent primary, a cached token works at the servers but not at the client
        agent. After its TTL it works nowhere.
        """
        self.begin(down_policy="deny")
        self.silence("dc1")
        self.assertEqual(self.statuses(self.token), [200, 200, 403])
        self.cluster.advance(TTL + 1)
        self.assertEqual(self.statuses(self.token), [403] * 3)

    def test_othersAreNotHeldUp(self):
        """
        Requests with a cached token are fast while others, with unknown tokens or for the silent datacenter, wait and
        then fail.
        """
        self.begin()
        self.silence("dc1")
        agents, waiting = self.agents_of("dc2"), []
        for agent, number in product(agents, range(20)):
            waiting.append(agent.request("GET", "/v1/kv/a", b"", {"X-Consul-Token": f"unknown{number}"}))
            waiting.append(agent.request("GET", "/v1/kv/a?dc=dc1", b"", {"X-Consul-Token": ROOT}))
        for agent in agents * 3:
            _, seconds = self.timed(self.write, agent, "GET", "kv/a", b"", self.token["SecretID"])
            self.assertLess(seconds, 0.1)
            self.cluster.advance(0.3)
        statuses = [self.cluster.result(response, NOTICE_SECONDS + PROBES_MAX).status for response in waiting]
        self.assertEqual(statuses, [403, 500] * 60)

    def test_waitsOnce(self):
        """A request that is checked by a client agent and then by a server waits only once, whichever server it is."""
        self.begin()
        client, seconds = self.agents_of("dc2")[2], {}
        of_query = self.used_token(Policies=[{"Name": "global-management"}])["SecretID"]
        self.write(client, "POST", "query", {"Name": "q", "Token": of_query, "Service": {"Service": "consul"}})
        for method, target, body in (
            ("GET", "agent/connect/ca/leaf/web", b""),
            ("GET", "health/service/consul?cached", b""),
            ("GET", "health/service/consul?stale&index=1", b""),
            ("GET", "query/q/execute?stale", b""),
            ("PUT", "agent/service/register", {"Name": "web"}),
            ("POST", "agent/connect/authorize", {"Target": "web", "ClientCertURI": "spiffe://a/ns/default/dc/a/svc/b"}),
        ):
            secret = self.used_token(Policies=[{"Name": "global-management"}])["SecretID"]
            self.cluster.advance(TTL + 1)
            self.silence("dc1")
            seconds[target] = self.timed(self.write, client, method, target, body, secret)[1]
            self.cluster.mend()
            self.cluster.advance(3)
        self.assertLess(max(seconds.values()), NOTICE_SECONDS, seconds)

    def test_leaderlessPrimary(self):
        """
        If the primary datacenter is reachable but holds calls as during an election, a request with an outdated cached
        token succeeds after one wait of three to four seconds.
        """
        self.begin()
        client, secret = self.agents_of("dc2")[2], self.used_token(Policies=[{"Name": "global-management"}])["SecretID"]
        self.write(client, "GET", "agent/self", secret=secret)
        self.cluster.advance(TTL + 1)
        context = self.primary.agent.server.context
        context.status = context.status._replace(caught_up=False)  # as between its restart and the election
        _, seconds = self.timed(self.write, client, "GET", "agent/connect/ca/leaf/web", b"", secret)
        self.assertTrue(3 < seconds < 4, seconds)

    def test_stopAndStart(self):
        """Servers leave, stop, start and elect a leader without waiting for the silent datacenter."""
        self.begin(enable_token_replication=True)
        cluster = self.cluster
        self.silence("dc1")
        for server in cluster.servers[1:]:
            self.assertLess(self.timed(cluster.result, server.stop())[1], 1.5, server.name)  # a leader hands over
        for server in cluster.servers[1:]:
            server.start()
        cluster.until(lambda: cluster.leader("dc2") is not None, 5)
        cluster.advance(1)
        for agent in self.agents_of("dc2")[:2]:
            for target in ("kv/a", "agent/connect/ca/leaf/web", "catalog/datacenters", "operator/autopilot/state"):
                self.assertLess(self.timed(self.write, agent, "GET", target)[1], 1, target)
