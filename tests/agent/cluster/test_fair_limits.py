"""Rate limits of whole agents: a flood of one client does not take the share of another."""

import itertools
from collections import Counter

from twisted.internet.protocol import DatagramProtocol
from twisted.internet.task import LoopingCall
from twisted.names import dns

from tests import slow
from tests.agent.cluster.secured import LoggingTestCase, acl, ask
from txconsul.door.rate_limits import LOOKUP_WAIT_SECONDS, LOOKUPS_PER_SECOND
from txconsul.records.acl.builtin_policies import ANONYMOUS
from txconsul.records.kv.keys import KeyRequest
from txconsul.records.query import Context

RULES = "".join(f'{kind}_prefix "" {{ policy = "write" }} ' for kind in ("key", "session", "node", "service"))
LIMITS = {"request_limits": {"mode": "enforcing", "read_rate": 4, "write_rate": 4}}


def invented():
    """Secrets that no token has."""
    return (f"00000000-1111-2222-3333-{number:012}" for number in itertools.count())


@slow
class FloodTests(LoggingTestCase):
    """One client floods an agent, and another one uses it."""

    def flood(self, agent, secrets, *requests):
        """Send each request 15 times a second, and wait until the burst is used. Return the loop and the statuses."""
        statuses = Counter()

        def send():
            for method, path, *body in requests or (("PUT", "kv/noise"), ("GET", "kv/noise")):
                response = agent.request(method, f"/v1/{path}", *body, headers={"X-Consul-Token": next(secrets)})
                response.addCallbacks(lambda response: statuses.update([response.status]), lambda _: None)

        loop = LoopingCall(send)
        loop.clock = self.cluster.clock
        loop.start(1 / 15)
        self.addCleanup(lambda: loop.running and loop.stop())
        self.cluster.advance(5)
        return loop, statuses

    def assertServed(self, agent, secret, *requests):
        """These requests succeed at once, several times; by default a write and a read."""
        for _ in range(3):
            for method, path in requests or (("PUT", "kv/quiet"), ("GET", "kv/quiet")):
                started = self.cluster.clock.now
                self.assertEqual(ask(agent, method, path, "", secret).status, 200, (agent, path))
                self.assertLess(self.cluster.clock.now - started, 0.3, (agent, path))
            self.cluster.advance(1)

    def check_floods(self, agents):
        """At each agent, a new token is served beside a flood without a token, with invented ones and a valid one."""
        noisy = self.token(RULES)
        secrets = (secret for other in invented() for secret in ("", other, noisy["SecretID"]))
        for agent in agents:
            loop, _ = self.flood(agent, secrets)
            self.assertServed(agent, self.token(RULES)["SecretID"])
            loop.stop()
        limited = " ".join(self.lines("exceeded allowed rate limit"))
        self.assertIn(f"accessor_id={noisy['AccessorID']} ", limited)
        self.assertIn(f"accessor_id={ANONYMOUS} (no valid token)", limited)
        self.assertEqual(self.lines(noisy["SecretID"]), [])

    @slow
    def test_everyAgent(self):
        """
        While other clients flood the leader, a follower or a client agent, requests with a new token are served there
        at once.
        """
        cluster = self.start(3, 1, acl=acl(), limits=LIMITS)
        follower = next(server for server in cluster.servers if not server.leads)
        self.check_floods([cluster.leader(), follower, cluster["client1"]])

    @slow
    def test_secondary(self):
        """
        In a secondary datacenter that does not replicate tokens, a valid token is served at once during a flood from
        other clients.
        """
        cluster = self.start(1, 0, ("dc1", "dc2"), primary_datacenter="dc1", acl=acl(), limits=LIMITS)
        self.check_floods([cluster["dc2-server1"]])

    def test_rpcRate(self):
        """Under a client agent's own C{rpc_rate}, a valid token is served at once during a flood from other clients."""
        cluster = self.start(1, 1, acl=acl(), limits={"rpc_rate": 8, "rpc_max_burst": 20})
        self.check_floods([cluster["client1"]])

    def test_lookups(self):
        """
        Of 1,000 invented tokens, a rate-limited client agent looks up only about C{LOOKUPS_PER_SECOND} in a second, and
        refuses those that would wait too long.
        """
        cluster = self.start(1, 1, acl=acl(), limits={"rpc_rate": 1, "rpc_max_burst": 5})
        door, asked = cluster["client1"].agent.delegate.rate_limiters.own, cluster["server1"].agent.delegate.door.asked
        before, refused = asked["ACL.TokenRead"], 0
        for secret in itertools.islice(invented(), 1000):
            try:
                door.call("KVS.Get", KeyRequest(key=b"a"), Context(token=secret)).addErrback(lambda _: None)
            except Exception as error:
                refused += str(error) == "RPC rate limit exceeded"
        cluster.advance(1)
        self.assertApproximates(asked["ACL.TokenRead"] - before, LOOKUPS_PER_SECOND, 2)
        self.assertApproximates(refused, 1000 - LOOKUPS_PER_SECOND * LOOKUP_WAIT_SECONDS, 10)

    @slow
    def test_refusedLookupGivesNoPermission(self):
        """C{down_policy} does not apply to an invented token whose lookup was refused by a rate limit."""
        cluster = self.start(1, 1, acl=acl(down_policy="allow"), limits=LIMITS)
        _, statuses = self.flood(cluster["client1"], invented(), ("GET", "agent/members"))
        cluster.advance(10)
        self.assertEqual(set(statuses), {403, 429})

    def test_withoutACLs(self):
        """
        Without ACLs, session renewals and an agent's service registration succeed while a flood of key writes and
        catalog registrations is being limited.
        """
        cluster = self.start(1, 1, limits=LIMITS)
        client = cluster["client1"]
        session = ask(client, "PUT", "session/create", {"TTL": "10s"}).json()["ID"]
        external = ("PUT", "catalog/register", {"Node": "external", "Address": "10.9.9.9"})
        _, statuses = self.flood(client, invented(), ("PUT", "kv/noise"), external)
        self.assertServed(client, "", ("PUT", f"session/renew/{session}"))
        ask(client, "PUT", "agent/service/register", {"Name": "web"})
        self.assertEqual(len(ask(client, "GET", "catalog/service/web").json()), 1)
        self.assertEqual(set(statuses), {200, 503})

    def test_subscriptions(self):
        """Blocking queries of health at a client agent get changes at once while reads without a token are refused."""
        cluster = self.start(1, 1, acl=acl(), limits=LIMITS)
        server, headers = cluster["server1"], {"X-Consul-Token": self.token(RULES)["SecretID"]}
        self.flood(server, itertools.repeat(""), ("GET", "kv/noise"))
        for count in range(1, 4):
            index = ask(server, "GET", "health/service/web").index
            waiting = cluster["client1"].request("GET", f"/v1/health/service/web?index={index}", headers=headers)
            cluster.advance(1)
            ask(server, "PUT", "agent/service/register", {"Name": "web", "ID": f"web{count}"})
            self.assertEqual(len(cluster.result(waiting, 0.3).json()), count)
        self.assertEqual(self.lines("source_addr=subscription"), [])

    def test_dns(self):
        """DNS queries with their own token are answered at once while reads with invented tokens flood the server."""
        cluster = self.start(1, 1, acl=acl(), limits=LIMITS)
        ask(cluster["client1"], "PUT", "agent/token/dns", {"Token": self.token(RULES)["SecretID"]})
        self.flood(cluster["server1"], invented(), ("GET", "kv/noise"))
        responses, udp = [], DatagramProtocol()
        udp.datagramReceived = lambda data, address: responses.append(data)
        cluster.result(cluster.client.datagrams("udp:0", udp))
        query = dns.Message()
        query.addQuery(b"server1.node.consul", dns.A)
        for _ in range(3):
            udp.transport.write(query.toStr(), (cluster["client1"].address, 8600))
            cluster.advance(0.1)
            self.assertEqual(responses.pop()[3] & 15, dns.OK)
            cluster.advance(1)

    def test_eachToken(self):
        """
        C{token_write_rate} limits a flooding token even without a global limit, and other tokens are still served. The
        request counts name the limited token.
        """
        cluster = self.start(acl=acl(), limits={"request_limits": {"mode": "enforcing", "token_write_rate": 2}})
        server, noisy = cluster["server1"], self.token(RULES)
        self.flood(server, itertools.repeat(noisy["SecretID"]))
        (row,) = ask(server, "GET", "txconsul/requests?seconds=4").json()["Limited"]
        self.assertEqual((row["AccessorID"], row["Limit"]), (noisy["AccessorID"], "token/write"))
        self.assertApproximates(row["Requests"], 4 * (15 - 2), 2)
        self.assertServed(server, self.token(RULES)["SecretID"])
