"""The rules for overload, with a server and a client agent."""

import json
from itertools import count
from unittest.mock import Mock

from twisted.internet.defer import gatherResults
from twisted.internet.protocol import Factory, Protocol
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.busy import make_busy, overload_of, query
from txconsul.api.dns.message import NXDOMAIN, SERVFAIL, read_rcode
from txconsul.api.dns.pending_queries import (
    CROWDED_QUERIES,
    FLOODING_QUERIES_MAX,
    FLOODING_SECONDS,
    GROUP_QUERIES_MAX,
    QUERIES_MAX,
    PendingQueries,
)
from txconsul.api.http import request_dispatch
from txconsul.api.http.overload import ABANDONED_MIN, PRESSURE_SECONDS
from txconsul.api.methods.catalog.large_removals import ROWS_MAX
from txconsul.basics import sized_cache
from txconsul.door.method_registry import METHODS
from txconsul.door.overload import bounds
from txconsul.door.overload.importance import ANTI_ENTROPY
from txconsul.errors import RetryLater
from txconsul.net.http_server.request import Request
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.query import ITSELF, Context
from txconsul.records.txn import TxnOp, TxnRequest
from txconsul.testing import MemoryCluster


class Connection(Protocol):
    received = b""

    def dataReceived(self, data):
        self.received += data


class OverloadCase(SynchronousTestCase):
    def setUp(self):
        self.cluster = self.enterContext(
            MemoryCluster(1, 1, configuration={"limits": {"http_max_conns_per_client": 0}})
        )
        self.clock, self.server, self.client = self.cluster.clock, self.cluster["server1"], self.cluster["client1"]
        self.cluster.advance(2)

    def send(self, method, target, body=b""):
        """Send a request to the client agent, and return its connection."""
        endpoint = f"tcp:{self.client.address}:8500"
        connection = self.cluster.result(self.cluster.client.connect(endpoint, Factory.forProtocol(Connection)))
        head = f"{method} /v1/{target} HTTP/1.1\r\nHost: a\r\nContent-Length: {len(body)}\r\n\r\n"
        connection.transport.write(head.encode() + body)
        return connection

    def abandon(self, requests, seconds=0.2):
        connections = [self.send(*request) for request in requests]
        self.cluster.advance(seconds)
        for connection in connections:
            connection.transport.loseConnection()
        self.cluster.advance(0.05)

    def hold_requests(self, holds):
        """Let the server hold requests as if it had no leader, or continue them."""
        server = self.server.agent.server
        server.context.status = server.context.status._replace(is_leader=not holds, leader_known=not holds)
        server.door.leader_changed()
        self.cluster.advance(0.1)

    def statuses(self, requests):
        return [response.status for response in self.cluster.result(gatherResults(requests))]


@slow
class IdleTests(OverloadCase):
    """Clients give up, but the agents are idle."""

    def test_outage(self):
        """Writes whose clients disconnect while there is no leader are still applied, and do not count as overload."""
        self.hold_requests(True)
        for number in range(3):
            self.abandon([("PUT", f"kv/{number}")] * ABANDONED_MIN, seconds=1)
        self.hold_requests(False)
        self.assertEqual(self.client.ask("GET", "/v1/kv/?keys").json(), ["0", "1", "2"])
        self.assertEqual(overload_of(self.client), 0)

    def test_cachedReads(self):
        """Reads that the cache can serve do not wait behind those that are abandoned."""
        self.client.ask("GET", "/v1/catalog/service/db?cached")
        self.server.pause(5)
        for _ in range(3):
            self.abandon([("GET", "catalog/service/mail?cached")] * ABANDONED_MIN, seconds=0.5)
        *_, cached = [self.send("GET", f"catalog/service/{name}?cached") for name in ["mail"] * 8 + ["db"]]
        self.cluster.advance(0.01)
        self.assertEqual(cached.received[:12], b"HTTP/1.1 200")
        self.cluster.advance(5)

    def test_pendingWrites(self):
        """
        A write is refused with status 503 when pending writes use too much memory, but an idle server does not count
        that as overload.
        """
        self.server.agent.server.door._writes.pending_bytes += 2 * bounds.WRITE_BYTES_MAX
        self.assertEqual(self.client.ask("PUT", "/v1/kv/a").status, 503)
        self.assertEqual(overload_of(self.server), 0)

    def test_lateMeasurement(self):
        """Requests that were abandoned before the server was known to be busy are dropped when that is known."""
        make_busy(self.server)
        self.hold_requests(True)
        self.abandon([("PUT", "kv/early")] * (ABANDONED_MIN - 1))
        self.abandon([("PUT", "kv/dropped")] * 10)
        self.assertEqual(overload_of(self.client), 0)
        self.cluster.advance(0.5)
        self.hold_requests(False)
        self.assertEqual((self.client.ask("GET", "/v1/kv/?keys").json(), overload_of(self.client)), (["early"], 10))


@slow
class GoneClientTests(OverloadCase):
    """Clients give up, and their agent knows that its server is busy."""

    def setUp(self):
        super().setUp()
        make_busy(self.server)
        self.assertTrue(self.cluster.result(self.client.agent.context.load.measure("")))

    def storm(self, patience, seconds):
        """Return how many writes of 30 clients succeed in time."""
        until, succeeded = self.clock.seconds() + seconds, []

        def write(response=None):
            succeeded.append(getattr(response, "status", 0) == 200)
            if self.clock.seconds() < until:
                self.client.request("PUT", "/v1/kv/a", bytes(20_000)).addTimeout(patience, self.clock).addBoth(write)

        for _ in range(30):
            write()
        self.cluster.advance(seconds)
        return sum(succeeded)

    @slow
    def test_usefulWork(self):
        """
        Thirty clients that give up after a second still complete more than half of the writes that a slow link can
        carry. The doctor warns of their abandoned requests until they stop.
        """
        self.cluster.wire.limit(["client1"], ["server1"], mbit=3.2)  # 20 writes a second
        self.assertGreater(self.storm(patience=1, seconds=20), 20 * 20 / 2)
        (finding,) = self.client.ask("GET", "/v1/txconsul/diagnosis").json()["Findings"]
        self.assertEqual((finding["Problem"], finding["Severity"]), ("rate-limited", "warning"))
        self.assertRegex(finding["Cause"], r"requests of 10\.[\d.]+ were not served \(abandoned\)")
        self.cluster.advance(30)
        self.assertFalse(self.client.ask("GET", "/v1/txconsul/diagnosis").json()["Findings"])

    def test_dropped(self):
        """
        Once many writes were abandoned at a busy server, further abandoned writes are dropped. Writes whose clients
        keep waiting succeed.
        """
        self.hold_requests(True)
        self.abandon([("PUT", "kv/early")] * ABANDONED_MIN)
        self.abandon([("PUT", "kv/dropped")] * 10)
        patient = [self.client.request("PUT", "/v1/kv/patient") for _ in range(20)]
        self.cluster.advance(2)
        self.hold_requests(False)
        self.assertEqual(self.statuses(patient), [200] * 20)
        self.assertEqual(self.client.ask("GET", "/v1/kv/?keys").json(), ["early", "patient"])

    def test_neverDropped(self):
        """Releases and deregistrations run to their end, however many clients go, and also after a reset."""
        ask, numbers = self.client.ask, range(ABANDONED_MIN + 2)
        session, other = (ask("PUT", "/v1/session/create").json()["ID"] for _ in range(2))
        requests = [("PUT", f"session/destroy/{other}")]
        for number in numbers:
            for key in ("released", "unlocked", "deleted"):
                ask("PUT", f"/v1/kv/{key}{number}?acquire={session}")
            ask("PUT", "/v1/catalog/register", {"Node": f"n{number}", "Address": "10.9.9.9"})
            unlock = [{"KV": {"Verb": "unlock", "Key": f"unlocked{number}", "Session": session}}]
            requests += [("PUT", f"kv/released{number}?release={session}"), ("DELETE", f"kv/deleted{number}")]
            requests += [("PUT", "txn", json.dumps(unlock).encode())]
            requests += [("PUT", "catalog/deregister", b'{"Node": "n%d"}' % number)]
        self.hold_requests(True)
        connections = [self.send(*request) for request in requests]
        self.cluster.advance(0.2)
        for connection in connections:
            connection.transport.abortConnection()
        self.cluster.advance(0.2)
        self.hold_requests(False)
        self.assertEqual(
            [key.get("Session") for key in ask("GET", "/v1/kv/?recurse").json()], [None] * 2 * len(numbers)
        )
        self.assertEqual([len(ask("GET", f"/v1/{path}").json()) for path in ("catalog/nodes", "session/list")], [2, 1])

    def test_otherToken(self):
        """
        After many abandoned reads with one token, a half-closed connection gets no response with that token, but gets
        one with another token.
        """
        self.hold_requests(True)
        self.abandon([("GET", "kv/a?token=noisy")] * ABANDONED_MIN)
        self.assertEqual([self.half_closed(f"kv/a?token={token}") for token in ("noisy", "quiet")], [False, True])

    def half_closed(self, target):
        """Return whether a client gets a response after it has closed its sending side."""
        self.hold_requests(True)
        connection = self.send("GET", target)
        connection.transport.loseWriteConnection()
        self.cluster.advance(0.1)
        self.hold_requests(False)
        return connection.received.startswith(b"HTTP/1.1 ")

    def test_halfClosed(self):
        """
        A half-closed connection loses its response only for a while after many reads of the same kind were abandoned.
        Abandoned blocking queries do not have that effect.
        """
        self.abandon([("GET", "kv/a?index=999")] * 2 * ABANDONED_MIN)
        self.assertTrue(all(self.half_closed("kv/a?index=0") for _ in range(2 * ABANDONED_MIN)))
        self.hold_requests(True)
        self.abandon([("GET", "kv/a"), ("GET", "connect/ca/roots")] * ABANDONED_MIN)
        targets = "kv/b", "kv/b?keys", "connect/ca/roots"
        self.assertEqual([*map(self.half_closed, targets)], [False, True, True])
        self.cluster.advance(PRESSURE_SECONDS)
        self.assertTrue(self.half_closed("kv/b"))

    def test_ownRoutes(self):
        """
        After many abandoned requests for C{txconsul/kv}, a half-closed connection for that route gets no response.
        """
        self.hold_requests(True)
        self.abandon([("GET", "txconsul/kv")] * ABANDONED_MIN)
        self.assertFalse(self.half_closed("txconsul/kv"))


class ConnectionLimitTests(OverloadCase):
    @slow
    def test_closedFirst(self):
        """At the limit of open files, closed connections give way to new ones. Their releases still happen."""
        session = self.client.ask("PUT", "/v1/session/create").json()["ID"]
        self.client.ask("PUT", f"/v1/kv/a?acquire={session}")
        self.client.agent._basic.network.divide(64)
        self.hold_requests(True)
        self.abandon([("PUT", f"kv/a?release={session}")])
        for _ in range(3):
            watches = [self.send("GET", "kv/b?index=999") for _ in range(20)]
            self.cluster.advance(0.1)
            self.assertEqual([watch.received for watch in watches], [b""] * 20)
            for watch in watches:
                watch.transport.loseConnection()
        self.hold_requests(False)
        self.assertNotIn("Session", self.client.ask("GET", "/v1/kv/a").json()[0])
        watches = [self.send("GET", "kv/b?index=999") for _ in range(32)]
        self.cluster.advance(0.1)
        self.assertEqual(watches[-1].received[:12], b"HTTP/1.1 503")


@slow
class DoorTests(OverloadCase):
    @slow
    def test_burst(self):
        """256 writers that wait for a leader, and the watches that they wake, get no refusal."""
        self.client.ask("PUT", "/v1/kv/a")
        index = self.client.ask("GET", "/v1/kv/a").headers["x-consul-index"]
        requests = [self.client.request("GET", f"/v1/kv/a?index={index}") for _ in range(500)]
        self.hold_requests(True)
        requests += [self.client.request("PUT", "/v1/kv/a", bytes(50_000)) for _ in range(256)]
        self.cluster.advance(5)
        self.hold_requests(False)
        self.assertEqual(set(self.statuses(requests)), {200})

    def test_pendingWrites(self):
        """
        As pending writes fill the memory limit, large writes are refused first, then small ones, then deletions.
        Session renewals still succeed, and refused writes are not applied.
        """
        self.patch(bounds, "WRITE_BYTES_MAX", 50_000)
        self.patch(bounds, "RESERVE_BYTES", 20_000)
        session = self.client.ask("PUT", "/v1/session/create", {"TTL": "1m"}).json()["ID"]
        applier, numbers, accepted = self.server.agent.server.consensus._applier, count(), []
        applier.pause()

        def fill(method, size):
            for taken in range(20):
                request = self.client.request(method, f"/v1/kv/{next(numbers)}", bytes(size))
                responses = []
                request.addCallback(lambda response, into=responses: into.append(response) or response)
                self.cluster.advance(0.05)
                if responses:
                    self.assertEqual(responses[0].status, 503)
                    return taken
                accepted.append(request)
            raise AssertionError("nothing was refused")

        self.assertEqual([fill("PUT", 25_000), fill("PUT", 10_000)], [2, 2])
        self.assertGreater(fill("DELETE", 0), 2)
        self.assertEqual(self.client.ask("PUT", f"/v1/session/renew/{session}").status, 200)
        applier.resume()
        self.assertEqual(set(self.statuses(accepted)), {200})
        self.assertEqual(self.client.ask("GET", "/v1/kv/?keys").json(), ["0", "1", "3", "4"])
        self.assertEqual(self.server.agent.server.door._writes.pending_bytes, 0)

    def test_reserve(self):
        """
        When pending writes are far above the memory limit, an agent's own registration, writes that only delete, and
        the leader's own writes still succeed. Other writes get status 503.
        """
        door = self.server.agent.server.door
        session = self.client.ask("PUT", "/v1/session/create").json()["ID"]
        door._writes.pending_bytes += bounds.WRITE_BYTES_MAX + bounds.RESERVE_BYTES + 1
        for path, body, status in (
            ("catalog/register", {"Node": "client1", "Address": self.client.address, "NodeMeta": {"a": "b"}}, 200),
            ("catalog/register", {"Node": "external", "Address": "10.9.9.9"}, 503),
            ("txn", [{"KV": {"Verb": "delete", "Key": "a"}}], 200),
            ("txn", [{"KV": {"Verb": verb, "Key": "a"}} for verb in ("delete", "set")], 503),
            ("session/create", {}, 503),
            (f"session/destroy/{session}", {}, 200),
            ("catalog/deregister", {"Node": "external"}, 200),
        ):
            self.assertEqual(self.client.ask("PUT", f"/v1/{path}", body).status, status, body)
        self.cluster.result(door.call("KVS.Apply", KVSRequest(op="set", dir_ent=DirEntry(key=b"own")), ITSELF))
        self.assertEqual(self.client.ask("GET", "/v1/kv/?keys").json(), ["own"])

    def test_heldWrite(self):
        """
        A write that was waiting for a leader gets status 503 if the memory limit for pending writes was exceeded
        meanwhile.
        """
        self.hold_requests(True)
        request = self.server.request("PUT", "/v1/kv/a")
        self.cluster.advance(0.1)
        self.server.agent.server.door._writes.pending_bytes += 2 * bounds.WRITE_BYTES_MAX
        self.hold_requests(False)
        self.assertEqual(self.statuses([request]), [503])

    def test_emptyOperation(self):
        """
        A transaction with an empty operation does not count as a deletion, so it is refused above the memory limit.
        """
        context, command = self.server.agent.server.context, TxnRequest(ops=(TxnOp(),))
        authorizer, excess = context.authorize(Context(), True), bounds.RESERVE_BYTES + 1
        with self.assertRaises(RetryLater):
            bounds.check_write(context, METHODS["Txn.Apply"], command, Context(), authorizer, 1, excess)

    def test_begunWrite(self):
        """A deregistration in several commands finishes although all reserves are used up meanwhile."""
        server = self.server.agent.server
        checks = [{"CheckID": f"c{number}", "Name": "c"} for number in range(ROWS_MAX + 1)]
        self.server.ask("PUT", "/v1/catalog/register", {"Node": "n", "Address": "10.9.9.9", "Checks": checks})
        server.consensus._applier.pause()
        request = self.client.request("PUT", "/v1/catalog/deregister", {"Node": "n"})
        self.cluster.advance(0.1)
        server.door._writes.pending_bytes += 2 * bounds.WRITE_BYTES_MAX
        server.consensus._applier.resume()
        self.assertEqual(self.statuses([request]), [200])
        self.assertIsNone(self.client.ask("GET", "/v1/catalog/node/n").json())

    def test_largeBodies(self):
        """Once large bodies have used up a turn, the next ones wait, and other requests go first."""
        api, order = self.client.agent.listeners._api, []
        api._turns._seconds = count(step=0.003).__next__
        self.patch(request_dispatch, "serve_with_limits", lambda *_: order.append("large") or True)
        responses = [api(Request(b"PUT", b"/v1/kv/a", {}, "", 11, True, body=bytes(5000))) for _ in range(5)]
        responses.pop().addErrback(lambda _: None).cancel()
        order.append("other")
        self.assertEqual(self.statuses(responses), [200] * 4)
        self.assertEqual(order, ["large", "large", "other", "large", "large"])

    def slow_slices(self, slices):
        """Make each list of the catalog a long read, with one step in each second."""
        checks = [{"CheckID": f"c{number}", "Name": "c"} for number in range(600)]
        self.server.ask("PUT", "/v1/catalog/register", {"Node": "n", "Address": "10.9.9.9", "Checks": checks})
        slices._slice_seconds, slices._gap_seconds = 0.0, 1.0
        return slices

    def test_longReads(self):
        """A long read is refused only while others wait for seconds. Short reads are served meanwhile."""
        self.patch(bounds, "LONG_READS_MIN", 4)
        slices = self.slow_slices(self.server.agent.server.context.slices)
        burst = [self.server.request("GET", f"/v1/health/state/any?filter=Name==n{number}") for number in range(8)]
        self.cluster.advance(3)
        self.assertEqual(self.server.ask("GET", "/v1/health/state/any?filter=Name==late").status, 429)
        self.assertEqual(self.server.ask("GET", "/v1/kv/a").status, 404)
        slices._gap_seconds = 0.0
        self.assertEqual(self.statuses(burst), [200] * 8)

    def test_exemptLongReads(self):
        """A few slow reads are no overload. Those of the server, operators and anti-entropy are never refused."""
        server, many = self.server.agent.server.context, bounds.LONG_READS_MIN
        authorizer, request = server.authorize(Context(), True), DCSpecificRequest()
        for method, context, waiting, expected in (
            ("Health.NodeChecks", Context(), many, True),
            ("Health.NodeChecks", Context(), many - 1, False),
            ("Health.NodeChecks", ITSELF, many, False),
            ("Health.NodeChecks", Context(source=ANTI_ENTROPY), many, False),
            ("Operator.UsageHere", Context(), many, False),
        ):
            slices = Mock(backlog=Mock(return_value=(waiting, bounds.SLICE_WAIT_SECONDS_MAX)))
            is_refused = bounds.refuses_long_read(server, METHODS[method], request, context, authorizer, slices)
            self.assertEqual(is_refused, expected, (method, context, waiting))

    def test_sharedReadEnds(self):
        """A server ends a long read when the last request for it is cancelled."""
        slices = self.slow_slices(self.server.agent.server.door._forwarded_slices)
        connections, running = [self.send("GET", "health/state/any?filter=Name==a") for _ in range(2)], []
        for connection in connections:
            self.cluster.advance(0.1)
            connection.transport.abortConnection()
            self.cluster.advance(0.1)
            running.append(slices.backlog()[0])
        self.assertEqual(running, [1, 0])
        slices._gap_seconds = 0.0
        self.assertEqual(self.client.ask("GET", "/v1/health/state/any?filter=Name==a").json(), [])


class DNSTests(OverloadCase):
    @slow
    def test_flood(self):
        """
        When one client has too many pending DNS queries for unknown services, its next one is dropped over UDP and gets
        SERVFAIL over TCP. Known names and other clients are still answered, and the caches stay small.
        """
        self.patch(sized_cache, "CROWDED_ENTRIES", 50)
        dns = self.client.agent.listeners.dns
        self.cluster.result(dns.respond(query("consul.service"), True, "a"))
        waiting = [dns.respond(query(f"{number}.service"), True, "a") for number in range(GROUP_QUERIES_MAX)]
        self.assertIsNone(dns.respond(query("late.service"), True, "a"))
        self.assertEqual(read_rcode(dns.respond(query("late.service"), False, "a")), SERVFAIL)
        others = ("consul.service", "a"), ("server1.node", "a"), ("late.service", "b")
        waiting += [dns.respond(query(name), True, address) for name, address in others]
        codes = [*map(read_rcode, self.cluster.result(gatherResults(waiting)))]
        self.assertEqual(codes, [NXDOMAIN] * GROUP_QUERIES_MAX + [0, 0, NXDOMAIN])
        self.assertLess(len(dns.cache.entries), 100)
        self.assertLess(len(self.server.agent.server.door.views), 100)
        self.assertEqual(read_rcode(self.cluster.result(dns.respond(query("late.service"), True, "a"))), NXDOMAIN)

    def test_lowerBound(self):
        """
        In a busy agent, a client that has reached the limit of pending DNS queries gets the lower limit
        C{FLOODING_QUERIES_MAX}, until C{FLOODING_SECONDS} pass or it has no pending query.
        """
        is_busy = Mock()
        pending, group = PendingQueries(self.clock.seconds, is_busy), ("a", b"", False)
        for seconds, is_busy.return_value, bound, left in (
            (0, True, GROUP_QUERIES_MAX, 1),
            (0, False, GROUP_QUERIES_MAX, 1),
            (FLOODING_SECONDS - 1, True, FLOODING_QUERIES_MAX, 1),
            (1, True, GROUP_QUERIES_MAX, 1),
            (0, True, FLOODING_QUERIES_MAX, 0),
            (0, True, GROUP_QUERIES_MAX, 0),
        ):
            self.cluster.advance(seconds)
            while not pending.is_full(group):
                pending.add(group)
            self.assertEqual(pending.total, bound)
            for _ in range(bound - left):
                pending.remove(group)

    def test_manyClients(self):
        """
        Eight clients together can have C{CROWDED_QUERIES} pending DNS queries, and very many clients at most
        C{QUERIES_MAX}.
        """
        for clients, expected in ((8, CROWDED_QUERIES), (10_000, QUERIES_MAX)):
            pending = PendingQueries(self.clock.seconds, bool)
            for number in range(10_000):
                if not pending.is_full(group := (str(number % clients), b"", False)):
                    pending.add(group)
            self.assertEqual(pending.total, expected)
