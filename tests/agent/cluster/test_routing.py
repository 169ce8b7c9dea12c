"""Whole servers that forward requests to each other, on a network in memory."""

from itertools import product
from typing import Any

from twisted.internet.defer import Deferred

from tests import slow
from tests.agent.cluster.datacenters import ClusterTestCase
from tests.api.http.route_samples import SAMPLES, Scope
from txconsul.door.read_responses import ReadResponse
from txconsul.records.kv.keys import KeyRequest
from txconsul.records.query import Context
from txconsul.testing.memory_agent import MemoryAgent


@slow
class FollowerTests(ClusterTestCase):
    """Servers that do not lead answer as the leader does."""

    def setUp(self) -> None:
        self.begin("dc1")

    def test_putAndGet(self) -> None:
        """A key is written and read at any server."""
        one, other = self.others()
        self.assertEqual(one.ask("PUT", "/v1/kv/a", b"1").body, b"true")
        answer = other.ask("GET", "/v1/kv/a?raw")
        self.assertEqual((answer.body, answer.headers["x-consul-lastcontact"]), (b"1", "0"))
        self.assertEqual(answer.body, self.leader().ask("GET", "/v1/kv/a?raw").body)
        self.assertEqual(other.ask("PUT", "/v1/kv/a?cas=1", b"2").body, b"false")

    def test_same(self) -> None:
        """
        A follower returns the same body as the leader for catalog, health, UI and operator reads. For
        C{operator/usage}, it has the same figures but its own C{LastContact}.
        """
        one = self.others()[0]
        for path in (
            "catalog/nodes",
            "catalog/services",
            "catalog/service/consul",
            "catalog/node/server1",
            "catalog/datacenters",
            "health/service/consul",
            "health/state/any",
            "internal/ui/nodes",
            "internal/ui/services",
            "internal/ui/node/server2",
            "internal/ui/service-topology/web?kind=",
            "operator/raft/configuration",
            "operator/autopilot/configuration",
            "query",
            "session/list",
            "status/leader",
            "coordinate/nodes",
        ):
            there, here = self.leader().ask("GET", f"/v1/{path}"), one.ask("GET", f"/v1/{path}")
            self.assertEqual((here.status, here.body), (200, there.body), path)
        # any server answers these itself, with the age of its state
        there, here = (it.ask("GET", "/v1/operator/usage").json() for it in (self.leader(), one))
        self.assertEqual(here["Usage"], there["Usage"])
        self.assertGreater(here["LastContact"], there["LastContact"])

    def test_errors(self) -> None:
        """Errors are forwarded too, with a prefix that shows the forwarding."""
        one = self.others()[0]
        asked = one.ask("PUT", "/v1/session/create", {"Behavior": "fly"})
        self.assertEqual(asked.status, 500)
        self.assertEqual(asked.body, b"rpc error making call: Invalid Behavior setting 'fly'")
        self.assertEqual(one.ask("GET", "/v1/query/00000000-0000-0000-0000-000000000000").status, 404)
        unknown = one.ask("GET", "/v1/kv/a?dc=mars")
        self.assertEqual((unknown.status, unknown.body), (500, b"No path to datacenter"))

    def test_restartedLeader(self) -> None:
        """
        Writes are carried out as soon as there is a leader, also if they were sent to the former one after its restart.
        """
        former, (one, other) = self.leader(), self.others()
        former.kill()
        former.start()
        writes = [follower.request("PUT", f"/v1/kv/{follower.name}", b"1") for follower in (one, other)]
        self.cluster.until(lambda: self.cluster.leader() is not None, 5.0)
        self.assertEqual([self.cluster.result(write, 1.0).status for write in writes], [200, 200])

    def test_waits(self) -> None:
        """A blocking query at a follower is answered after a write at another server."""
        one, other = self.others()
        one.ask("PUT", "/v1/kv/a", b"1")
        index = one.ask("GET", "/v1/kv/a").headers["x-consul-index"]
        waiting = one.request("GET", f"/v1/kv/a?raw&index={index}&wait=60s")
        self.cluster.advance(5.0)
        self.assertNoResult(waiting)
        other.ask("PUT", "/v1/kv/a", b"2")
        self.assertEqual(self.cluster.result(waiting).body, b"2")

    def test_snapshot(self) -> None:
        """The whole state is saved and restored through a follower."""
        one = self.others()[0]
        one.ask("PUT", "/v1/kv/a", b"1")
        saved = one.ask("GET", "/v1/snapshot")
        self.assertEqual(saved.status, 200)
        one.ask("DELETE", "/v1/kv/a")
        self.assertEqual(one.ask("PUT", "/v1/snapshot", saved.body).status, 200)
        self.assertEqual(one.ask("GET", "/v1/kv/a?raw").body, b"1")

    def test_everyKindOfEntry(self) -> None:
        """All configuration entries are the same at every agent."""
        for entry in ({"Kind": "mesh"}, {"Kind": "service-defaults", "Name": "web"}):
            self.assertEqual(self.leader().ask("PUT", "/v1/config", entry).text, "true")
        found = [one.ask("GET", "/v1/config/").json() for one in self.cluster.agents.values()]
        self.assertEqual([one["Kind"] for one in found[0]], ["mesh", "service-defaults"])
        self.assertEqual(found, found[:1] * len(found))

    def last_server(self) -> MemoryAgent:
        """Write the key C{a}, kill all servers but one follower, and return that follower ten seconds later."""
        last, *others = self.others()
        last.ask("PUT", "/v1/kv/a", b"1")
        self.cluster.advance(1.0)
        for one in (*others, self.leader()):
            one.kill()
        self.cluster.advance(10.0)
        return last

    def test_snapshotWithoutLeader(self) -> None:
        """The last running server still saves snapshots, with the age of its state."""
        last = self.last_server()
        saved = last.ask("GET", "/v1/snapshot?stale")
        self.assertEqual((saved.status, saved.headers["x-consul-knownleader"]), (200, "false"))
        self.assertGreater(int(saved.headers["x-consul-lastcontact"]), 9000)
        self.assertEqual((last.ask("GET", "/v1/snapshot").text), "No cluster leader")

    def test_maxStale(self) -> None:
        """A server whose state is older than C{max_stale} forwards the read to the leader, and the header says so."""
        path = "/v1/catalog/nodes?stale&max_stale="
        headers = [self.others()[0].ask("GET", path + age).headers for age in ("10m", "1ns")]
        self.assertEqual([one["x-consul-effective-consistency"] for one in headers], ["stale", "leader"])

    def test_maxStaleWithoutLeader(self):
        """Without a leader, no route responds from a state that is older than C{max_stale}, even with C{?cached}."""
        last = self.last_server()
        reads = [one.target for one in SAMPLES if one.method == "GET" and one.scope is Scope.FEDERATION]
        served = set()
        for target, flag in product({*reads, "snapshot"}, ("stale", "cached")):
            stale = f"/v1/{target}{'&' if '?' in target else '?'}{flag}"
            if last.ask("GET", stale).status in (200, 404) and last.ask("GET", f"{stale}&max_stale=2s").status != 500:
                served.add(target.partition("?")[0])
        self.assertEqual(served, {"status/leader", "status/peers", "txconsul/members"})  # they are not of the state

    def test_maxStaleWithLeader(self):
        """Reads without query metadata, and of missing objects, get the leader's response with C{max_stale}."""
        follower = self.others()[0]
        targets = (
            "operator/raft/configuration?",
            "operator/usage?",
            "connect/intentions/exact?source=a&destination=b&",
        )
        statuses = [follower.ask("GET", f"/v1/{target}max_stale=1ns").status for target in targets]
        self.assertEqual(statuses, [200, 200, 404])

    def test_leaderKilled(self) -> None:
        """The next leader answers reads, and accepts a write within seconds."""
        one = self.others()[0]
        one.ask("PUT", "/v1/kv/a", b"1")
        index = int(one.ask("GET", "/v1/kv/a").headers["x-consul-index"])
        waiting = one.request("GET", f"/v1/kv/a?raw&index={index}&wait=60s")
        self.cluster.advance(0.1)
        self.leader().kill()
        began = self.cluster.clock.now
        self.assertEqual(one.ask("PUT", "/v1/kv/a", b"2").body, b"true")
        self.assertLess(self.cluster.clock.now - began, 4.0)
        self.assertEqual(self.cluster.result(waiting).body, b"2")

    def test_leaderStoodStill(self) -> None:
        """
        A suspended process may read requests before it notices that its lease has ended. The clock is checked for each
        answer, so that none is outdated.
        """
        leader = self.leader()
        leader.ask("PUT", "/v1/kv/a", b"1")
        assert leader.agent is not None
        read = KeyRequest(datacenter="dc1", key=b"a")
        self.assertIsInstance(leader.agent.door.call("KVS.Get", read, Context()), ReadResponse)
        self.cluster.clock.now += 1.0  # and no timer has run in between
        waiting = leader.agent.door.call("KVS.Get", read, Context())
        self.assertIsInstance(waiting, Deferred)
        self.assertEqual(self.cluster.result(waiting).value.value, b"1")

    def test_leaderFallsSilent(self) -> None:
        """
        If the leader falls silent, a write that was forwarded to it fails within 15 seconds, and a forwarded read
        succeeds.
        """
        one = self.others()[0]
        one.ask("PUT", "/v1/kv/a", b"1")
        self.leader().kill(silent=True)
        began = self.cluster.clock.now
        write, read = one.request("PUT", "/v1/kv/a", b"2"), one.request("GET", "/v1/kv/a?raw")
        answer = self.cluster.result(write)
        self.assertEqual((answer.status, answer.body[-3:]), (500, b"EOF"))
        self.assertLess(self.cluster.clock.now - began, 15.0)
        self.assertEqual(self.cluster.result(read).body, b"1")

    @slow
    def test_cutOff(self) -> None:
        """A server without the others has no leader. It answers only stale reads."""
        one = self.others()[0]
        one.ask("PUT", "/v1/kv/a", b"1")
        self.cluster.advance(1.0)
        rest = [each.name for each in self.cluster.servers if each is not one]
        self.cluster.wire.part([one.name], rest)
        self.cluster.advance(20.0)
        asked = one.ask("GET", "/v1/kv/a?raw")
        self.assertEqual((asked.status, asked.body), (500, b"No cluster leader"))
        stale = one.ask("GET", "/v1/kv/a?raw&stale")
        self.assertEqual(stale.body, b"1")
        self.assertGreater(int(stale.headers["x-consul-lastcontact"]), 10_000)
        self.cluster.wire.mend()
        self.cluster.advance(20.0)
        self.assertEqual(one.ask("GET", "/v1/kv/a?raw").body, b"1")


class DatacenterTests(ClusterTestCase):
    """Two joined datacenters."""

    @slow
    def test_asked(self) -> None:
        """
        A request with C{?dc=dc2} is carried out only in dc2, and fails once dc2 is down. Each datacenter lists both,
        with itself first.
        """
        self.begin("dc1", "dc2")
        here, there = self.others("dc1")[0], self.others("dc2")[0]
        agent: Any = here.agent
        self.cluster.result(agent.pools.join([there.address], wan=True))
        self.cluster.advance(10.0)
        self.assertEqual(here.ask("PUT", "/v1/kv/a?dc=dc2", b"2").body, b"true")
        self.assertEqual(self.leader("dc2").ask("GET", "/v1/kv/a?raw").body, b"2")
        self.assertEqual(here.ask("GET", "/v1/kv/a").status, 404)
        self.assertEqual(there.ask("GET", "/v1/kv/a?raw").body, b"2")
        self.assertEqual(here.ask("GET", "/v1/catalog/datacenters").body, b'["dc1","dc2"]')
        self.assertEqual(there.ask("GET", "/v1/catalog/datacenters").body, b'["dc2","dc1"]')
        for one in self.members("dc2"):
            one.kill()
        asked = here.ask("GET", "/v1/kv/a?dc=dc2")
        self.assertEqual(asked.status, 500)
        self.assertIn(b"rpc error", asked.body)
