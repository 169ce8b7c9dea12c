"""Forwarded requests."""

from types import SimpleNamespace
from typing import Any

from twisted.internet.defer import CancelledError, fail, succeed
from twisted.trial.unittest import SynchronousTestCase

from tests.api.rpc.key_requests import get, put
from tests.rpc.linked import Agent, Known, datacenter
from txconsul.api.rpc.forwarder import Forwarder
from txconsul.api.rpc.methods import SERVED
from txconsul.door.door_context import NextHop
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import (
    BadRequest,
    CallLost,
    InvalidRequest,
    LeaderNotTracked,
    NoKnownServers,
    NoLeader,
    NoPathToDatacenter,
    PeerMisbehaved,
    PermissionDenied,
    RemoteError,
    ServerUnreachable,
)
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.prepared_queries import PreparedQueryExecuteRequest
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.codec.gomsgpack import pack
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.operator.raft import TransferLeaderRequest
from txconsul.records.query import Context, QueryOptions


class LeaderTests(SynchronousTestCase):
    """A follower forwards requests to the leader."""

    def setUp(self) -> None:
        self.agents: dict[str, Agent] = {}
        self.leader, self.follower, self.third = datacenter(3, self.agents)

    def advance(self, seconds: float) -> None:
        """Advance the time of all servers."""
        for one in self.agents.values():
            one.clock.advance(seconds)

    def test_putAndGet(self) -> None:
        """A follower returns the same results as the leader."""
        self.assertIsNone(self.successResultOf(self.follower.call("KVS.Apply", put())))
        answer = self.successResultOf(self.follower.call("KVS.Get", get()))
        self.assertEqual(answer, self.leader.call("KVS.Get", get()))
        self.assertEqual([method for _, method, _, _ in self.follower.calls.made], ["KVS.Apply", "KVS.Get"])

    def test_anonymousFiltered(self) -> None:
        """If a server reports filtered results to the anonymous token, the flag is not passed on."""
        reply = pack({"Index": 1, "ResultsFilteredByACLs": True})
        self.patch(self.follower.calls, "call", lambda *arguments: succeed(reply))
        for method, request in (
            ("Catalog.ListNodes", DCSpecificRequest()),
            ("PreparedQuery.Execute", PreparedQueryExecuteRequest(query_id_or_name="web")),
        ):
            for token, is_reported in (("", False), ("anonymous", False), ("secret", True)):
                answer = self.successResultOf(self.follower.door.call(method, request, Context(token=token)))
                self.assertEqual(answer.hidden, is_reported)
                self.assertEqual(getattr(answer.value, "results_filtered_by_acls", is_reported), is_reported)

    def test_lists(self) -> None:
        """
        A follower answers C{UI.Nodes} and C{UI.Services} by calling the leader's C{Internal} dump methods, and returns
        the same records as the leader.
        """
        service = NodeService(id="web1", service="web", address="10.9.9.9")
        gateway = NodeService(id="out", service="out", kind="terminating-gateway", port=443)
        for one in (service, gateway):
            request = RegisterRequest(node="n", address="10.9.9.8", service=one)
            self.successResultOf(self.follower.call("Catalog.Register", request))
        entry = entry_from({"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "web"}]})
        self.successResultOf(self.follower.call("ConfigEntry.Apply", ConfigEntryRequest(op="upsert", entry=entry)))
        for method, asked in (("UI.Nodes", "Internal.NodeDump"), ("UI.Services", "Internal.ServiceDump")):
            here = self.successResultOf(self.follower.call(method, DCSpecificRequest()))
            there = self.leader.call(method, DCSpecificRequest())
            self.assertEqual([row.record for row in here.value], [row.record for row in there.value], method)
            self.assertEqual(self.follower.calls.made[-1][1], asked)

    def test_staleIsAnsweredHere(self) -> None:
        """A stale read is answered locally, with its age."""
        self.follower.consensus.contact = 0.25
        self.assertEqual(self.follower.call("KVS.Get", get(allow_stale=True)), ReadResponse(1, None, 0.25, True))
        self.assertEqual(self.follower.calls.made, [])

    def test_maxStale(self) -> None:
        """If the data is older than max_stale, the read is forwarded to the leader."""
        self.follower.consensus.contact = 0.25
        second = 1_000_000_000

        def bears(age: int) -> DCSpecificRequest:
            return DCSpecificRequest(options=QueryOptions(allow_stale=True, max_stale_duration=age))

        self.assertEqual(self.follower.call("Catalog.ListNodes", bears(second)).last_contact, 0.25)
        asked = self.follower.call("Catalog.ListNodes", bears(second // 5))
        self.assertEqual(self.successResultOf(asked).last_contact, 0.0)
        _, _, body, _ = self.follower.calls.made[0]
        request, _ = SERVED["Catalog.ListNodes"].request.decode(body)
        self.assertEqual(request.options, QueryOptions())

    def test_maxStaleOfKeys(self) -> None:
        """If a follower's data is older than C{max_stale}, a key read returns the leader's result or refusal."""
        follower, key = self.follower, get(allow_stale=True, max_stale_duration=1)
        follower.consensus.contact = 0.25
        self.assertEqual(self.successResultOf(follower.call("KVS.Get", key)).last_contact, 0.0)
        self.patch(follower.calls, "call", lambda *arguments: fail(RemoteError("Permission denied")))
        self.failureResultOf(follower.call("KVS.Get", key), PermissionDenied)

    def test_waits(self) -> None:
        """A blocking query waits at the leader with its timeout; cancelling it also cancels it there."""
        self.leader.call("KVS.Apply", put())
        waiting = self.follower.call("KVS.Get", get(min_query_index=1, max_query_time=32_000_000_000))
        self.assertNoResult(waiting)
        self.assertEqual(self.follower.calls.made[-1][3], 34.0 + 7.0)
        given_up = self.follower.call("KVS.Get", get(min_query_index=1))
        self.assertEqual(self.leader.context.blocking, 2)
        given_up.cancel()
        self.failureResultOf(given_up, CancelledError)
        self.assertEqual(self.leader.context.blocking, 1)
        self.leader.call("KVS.Apply", put(value=b"new"))
        self.assertEqual(self.successResultOf(waiting).value.value, b"new")

    def test_token(self) -> None:
        """The token is forwarded."""
        self.follower.door.call("KVS.Get", get(), Context(token="secret"))
        _, _, body, timeout = self.follower.calls.made[0]
        self.assertEqual(SERVED["KVS.Get"].request.decode(body)[1], "secret")
        self.assertEqual(timeout, 60.0)

    def test_refused(self) -> None:
        """An error of the leader is returned with a prefix."""
        asked = self.follower.call("KVS.Apply", KVSRequest(op="fly", dir_ent=DirEntry(key=b"a")))
        error = self.failureResultOf(asked, InvalidRequest).value
        self.assertEqual((str(error), error.status), ("rpc error making call: unknown KV operation: fly", 500))
        error = self.failureResultOf(self.follower.call("KVS.Apply", put(b"a/../b")), BadRequest).value
        self.assertEqual(error.status, 400)

    def test_relayed(self) -> None:
        """A request from RPC is forwarded unchanged, including unknown fields, and so is its reply."""
        body = pack({"Key": b"a", "Later": 1})
        reply = self.successResultOf(self.follower.serving.serve("KVS.Get", body))
        self.assertEqual(self.follower.calls.made[0][:3], (self.leader.address, "KVS.Get", body))
        self.assertEqual(reply, self.leader.serving.serve("KVS.Get", body))

    def test_leaderLeads(self) -> None:
        """The leader forwards nothing."""
        self.leader.call("KVS.Apply", put())
        self.assertEqual(self.leader.calls.made, [])

    def test_leaderDies(self) -> None:
        """A read with a lost response is repeated at the next leader."""
        waiting = self.follower.call("KVS.Get", get(min_query_index=5))
        self.leader.gone(self.agents)
        self.assertNoResult(waiting)
        self.third.call("KVS.Apply", put())
        self.third.lead()
        for number in range(5):
            self.third.call("KVS.Apply", put(value=b"%d" % number))
        self.follower.follow(self.third)
        answer = self.successResultOf(waiting)
        self.assertEqual((answer.index, answer.value.value), (6, b"4"))

    def test_writeLost(self) -> None:
        """A write with a lost response is not repeated, since it may have been executed."""
        self.follower.calls.lost = True
        asked = self.follower.call("KVS.Apply", put())
        self.assertEqual(str(self.failureResultOf(asked, CallLost).value), "rpc error making call: EOF")
        self.assertEqual(len(self.follower.calls.made), 1)

    def test_writeNotSent(self) -> None:
        """A write that was not sent is sent to the next leader."""
        self.leader.gone(self.agents)
        asked = self.follower.call("KVS.Apply", put())
        self.assertNoResult(asked)
        self.third.lead()
        self.follower.follow(self.third)
        self.assertIsNone(self.successResultOf(asked))
        self.assertIsNotNone(self.third.call("KVS.Get", get()).value)

    def test_pauses(self) -> None:
        """Without another leader, the request is retried with growing pauses, and fails after the hold timeout."""
        self.leader.gone(self.agents)
        asked = self.follower.call("KVS.Apply", put())
        tries = []
        for _ in range(75):
            self.advance(0.1)
            tries.append(len(self.follower.calls.made))
        error = self.failureResultOf(asked, ServerUnreachable).value
        self.assertEqual(str(error), "rpc error getting client: failed to get conn")
        self.assertTrue(4 <= tries[-1] <= 40, tries)
        self.assertGreater(tries[9], 1)

    def test_notLeaderThere(self) -> None:
        """
        A write that is forwarded to a server which is no longer the leader waits at first, and then fails with "No
        cluster leader".
        """
        self.leader.follow(None)
        asked = self.follower.call("KVS.Apply", put())
        self.advance(6.9)
        self.assertNoResult(asked)
        self.advance(0.2)
        self.advance(7.0)
        self.assertIn("No cluster leader", str(self.failureResultOf(asked, NoLeader).value))

    def test_notProposedThere(self) -> None:
        """A write that was not proposed is sent again to the new leader."""
        self.leader.consensus.refused = NoLeader()
        asked = self.follower.call("KVS.Apply", put())
        self.assertNoResult(asked)
        self.third.lead()
        self.leader.follow(self.third)  # it waited here, and continues
        self.assertIsNone(self.successResultOf(asked))
        self.assertIsNotNone(self.third.call("KVS.Get", get()).value)

    def test_unknownLeader(self) -> None:
        """
        A write at a follower fails with L{LeaderNotTracked} after the hold timeout if gossip does not list the leader.
        """
        self.follower.router.lan_changed(self.leader.known, False, 0.0)
        asked = self.follower.call("KVS.Apply", put())
        self.advance(7.1)
        self.advance(0.1)
        error = self.failureResultOf(asked, LeaderNotTracked).value
        self.assertEqual(str(error), "Raft leader not found in server lookup mapping")

    def test_leadsNowItself(self) -> None:
        """A follower that holds a write while the leader is gone applies it itself when it becomes the leader."""
        self.leader.gone(self.agents)
        asked = self.follower.call("KVS.Apply", put())
        self.follower.lead()
        self.assertIsNone(self.successResultOf(asked))

    def test_fromLeadersMachine(self) -> None:
        """A call from the leader's IP address is forwarded like any other: a client agent may run there."""
        self.follower.door.call("KVS.Apply", put(), Context(source="10.0.0.1:53112"))
        self.assertEqual(len(self.follower.calls.made), 1)

    def test_notToItself(self) -> None:
        """A follower that has the leader's former address holds a call, and does not send it to itself."""
        self.follower.router.own = frozenset({self.leader.known.name})
        asked = self.follower.call("KVS.Apply", put())
        self.follower.clock.advance(8.0)
        self.failureResultOf(asked, NoLeader)
        self.assertEqual(self.follower.calls.made, [])

    def test_stopping(self) -> None:
        """A stopping server ends all waiting requests."""
        self.leader.gone(self.agents)
        asked = self.follower.call("KVS.Apply", put())
        self.follower.door.close()
        self.failureResultOf(asked, NoLeader)
        later = self.follower.call("KVS.Apply", put())
        self.failureResultOf(later, ServerUnreachable, NoLeader)

    def test_nonsense(self) -> None:
        """A malformed reply is reported as an error of the other server."""
        self.leader.serving.serve = lambda method, body, source="": pack([1])  # type: ignore[method-assign]
        self.failureResultOf(self.follower.call("KVS.Get", get()), PeerMisbehaved)


class TransferTests(SynchronousTestCase):
    """A transfer of the leadership, at a leader without frames."""

    def transfer(self, dc: str = "") -> Any:
        """Forward a transfer to a leader that responds only by gRPC."""
        leader, follower, _ = datacenter(3, {})
        forwarder = Forwarder(
            SimpleNamespace(),
            follower.router,
            lambda server: server,
            leader_address=lambda: leader.address,
            call_by_grpc=lambda *arguments: succeed("by gRPC"),
        )
        return forwarder.send(
            NextHop.LEADER, "Operator.TransferLeader", TransferLeaderRequest(datacenter=dc), Context()
        )

    def test_consul(self) -> None:
        """A forwarded leadership transfer goes by gRPC, since Consul has no RPC method for it."""
        self.assertEqual(self.successResultOf(self.transfer()), "by gRPC")

    def test_consulForOtherDatacenter(self) -> None:
        """A leadership transfer for another datacenter fails, because a gRPC call cannot name a datacenter."""
        self.assertIn("cannot pass this request on", str(self.assertRaises(InvalidRequest, self.transfer, "dc2")))


class ClientTests(SynchronousTestCase):
    """A client agent forwards requests to any server."""

    def setUp(self) -> None:
        self.agents: dict[str, Agent] = {}
        self.servers = datacenter(3, self.agents)
        self.client = Agent(self.agents, "10.0.0.99:0", server=False)

    def know(self) -> None:
        """Gossip reports the servers."""
        for one in self.servers:
            self.client.router.lan_changed(one.known, True, 0.0)

    def test_nobody(self) -> None:
        """Without servers, the request fails immediately."""
        error = self.assertRaises(NoKnownServers, self.client.call, "KVS.Get", get())
        self.assertEqual(str(error), "No known Consul servers")

    def test_asks(self) -> None:
        """
        A client agent writes a key, reads it back and lists the datacenters through the servers that gossip has
        reported.
        """
        self.know()
        self.assertIsNone(self.successResultOf(self.client.call("KVS.Apply", put())))
        answer = self.successResultOf(self.client.call("KVS.Get", get()))
        self.assertEqual(answer.value.value, b"v")
        self.assertIn("dc1", self.successResultOf(self.client.call("Catalog.ListDatacenters", DCSpecificRequest())))

    def test_movesOn(self) -> None:
        """If a server is unreachable, the request and later ones go to another."""
        self.know()
        self.servers[0].call("KVS.Apply", put())
        dead = self.client.router.local()
        self.agents[dead.address].gone(self.agents)
        for one in self.agents.values():
            one.lead()  # any of them answers itself
        asked = self.client.call("KVS.Get", get())
        self.client.clock.advance(1.0)
        self.assertIsInstance(self.successResultOf(asked), ReadResponse)
        self.assertNotEqual(self.client.router.local(), dead)

    def test_twoHops(self) -> None:
        """Every forwarding server adds a prefix to an error."""
        self.know()
        while self.client.router.local() == self.servers[0].known:
            self.client.router.failed(self.client.router.local())
        asked = self.client.call("KVS.Apply", KVSRequest(op="fly", dir_ent=DirEntry(key=b"a")))
        error = self.failureResultOf(asked, InvalidRequest).value
        self.assertEqual(str(error), "rpc error making call: rpc error making call: unknown KV operation: fly")


class DatacenterTests(SynchronousTestCase):
    """Requests for another datacenter."""

    def setUp(self) -> None:
        self.agents: dict[str, Agent] = {}
        self.here = datacenter(2, self.agents)
        self.there = datacenter(2, self.agents, "dc2", 2)
        for one in self.here:
            for other in self.there:
                wide = Known(f"{other.known.name}.dc2", other.address, "dc2")
                one.router.wan_changed(wide, True, 0.0)

    def test_asks(self) -> None:
        """
        A write and a read for C{dc2}, sent to servers of C{dc1}, use the data of C{dc2} and leave that of C{dc1}
        unchanged.
        """
        self.successResultOf(self.here[1].call("KVS.Apply", put(datacenter="dc2")))
        self.assertIsNone(self.here[0].call("KVS.Get", get()).value)
        answer = self.successResultOf(self.here[0].call("KVS.Get", get(datacenter="dc2")))
        self.assertEqual(answer.value.value, b"v")

    def test_unknown(self) -> None:
        """For an unknown datacenter, there is no path."""
        error = self.assertRaises(NoPathToDatacenter, self.here[0].call, "KVS.Get", get(datacenter="dc9"))
        self.assertEqual(str(error), "No path to datacenter")

    def test_gone(self) -> None:
        """After a refused connection, even a write goes to another server, and so does the next request."""
        first = self.here[0].router.remote_server("dc2")
        self.there[0 if first.address != self.there[0].address else 1].lead()
        self.agents[first.address].gone(self.agents)
        self.successResultOf(self.here[0].call("KVS.Apply", put(datacenter="dc2")))
        self.assertNotEqual(self.here[0].router.remote_server("dc2"), first)
        self.assertEqual(len(self.here[0].calls.made), 2)

    def test_allGone(self) -> None:
        """
        If all servers of another datacenter are unreachable, each is tried once without a pause, and the request fails
        with L{ServerUnreachable}.
        """
        for one in self.there:
            one.gone(self.agents)
        self.failureResultOf(self.here[0].call("KVS.Get", get(datacenter="dc2")), ServerUnreachable)
        self.assertEqual(sorted(call[0] for call in self.here[0].calls.made), [one.address for one in self.there])

    def test_lost(self) -> None:
        """After a lost connection, a read is repeated a limited number of times, and a write is not."""
        calls = self.here[0].calls
        calls.lost = True
        error = self.failureResultOf(self.here[0].call("KVS.Apply", put(datacenter="dc2")), CallLost).value
        self.assertEqual((str(error), len(calls.made)), ('rpc error making call: datacenter "dc2": EOF', 1))
        self.failureResultOf(self.here[0].call("KVS.Get", get(datacenter="dc2")), CallLost)
        self.assertEqual(len(calls.made), 1 + 2 * len(self.there))

    def test_fromClient(self) -> None:
        """A client agent uses a server of its own datacenter."""
        client = Agent(self.agents, "10.0.0.99:0", server=False)
        client.router.lan_changed(self.here[1].known, True, 0.0)
        self.successResultOf(client.call("KVS.Apply", put(datacenter="dc2")))
        self.assertEqual(client.calls.made[0][0], self.here[1].address)
        self.assertIsNotNone(self.there[0].call("KVS.Get", get()).value)
