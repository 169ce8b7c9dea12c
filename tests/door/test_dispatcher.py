"""The one door: placing, consistency, blocking, waiting for a leader, and what is proposed."""

from itertools import product
from typing import Any

from twisted.internet.defer import CancelledError, Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import SECOND, Served
from tests.door.key_requests import get, put
from txconsul.door.door_context import AgentStatus, NextHop
from txconsul.door.method_registry import Rule
from txconsul.door.read_responses import ReadResponse
from txconsul.door.request_routing import place
from txconsul.errors import (
    BadRequest,
    InvalidRequest,
    LeadershipLost,
    NoLeader,
    NoPathToDatacenter,
    NotReadyForConsistentReads,
    UnknownMethod,
)
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.codec.gomsgpack import decode
from txconsul.records.command import Command
from txconsul.records.health import HealthCheck
from txconsul.records.kv.keys import DirEntry, KeyListRequest, KeyRequest, KVSRequest
from txconsul.records.kv.sessions import Session, SessionRequest, SessionSpecificRequest
from txconsul.records.query import Context, FromAgent, QueryOptions


class PlaceTests(SynchronousTestCase):
    """The destination of a request."""

    def test_everyCase(self) -> None:
        """
        A client agent sends a request to a server, and a server sends it to the datacenter that it names. A follower
        sends writes and fresh reads to the leader, or nowhere without one. All else is handled locally.
        """
        flags = (False, True)
        for rule, there, stale, server, leads, known, heard in product(Rule, flags, flags, flags, flags, flags, flags):
            status = AgentStatus("dc1", server, leads and server, known, heard)
            where = place(rule, "mars" if there else "dc1", stale, status)
            said = (rule, there, stale, status)
            if rule is Rule.AGENT:
                self.assertIs(where, NextHop.HERE, said)
            elif not server:
                self.assertIs(where, NextHop.SERVER, said)
            elif there:
                self.assertIs(where, NextHop.DATACENTER, said)
            elif status.is_leader:
                self.assertIs(where, NextHop.HERE, said)
            elif rule in (Rule.WRITE, Rule.PRIMARY) or (rule is Rule.READ and not (stale and heard)):
                self.assertIs(where, NextHop.LEADER if known else NextHop.NOWHERE, said)
            else:
                self.assertIs(where, NextHop.HERE, said)

    def test_noDatacenterIsMine(self) -> None:
        """A request that names no datacenter is for this one."""
        self.assertIs(place(Rule.READ, "", False, AgentStatus("dc1", True, True, True, True)), NextHop.HERE)


class DoorTests(SynchronousTestCase):
    """Reads and writes at the leader."""

    def test_nowIsNow(self) -> None:
        """A read that need not wait returns its response directly, not in a Deferred."""
        served = Served()
        self.assertEqual(served.call("KVS.Get", get(b"a")), ReadResponse(1, None))
        self.successResultOf(served.call("KVS.Apply", put(b"a")))
        answer = served.call("KVS.Get", get(b"a"))
        self.assertEqual((answer.index, answer.value.value), (1, b"v"))

    def test_unknownMethod(self) -> None:
        """Calling a method that does not exist raises L{UnknownMethod}."""
        served = Served()
        self.assertRaises(UnknownMethod, served.call, "KVS.Nothing", get(b"a"))

    def test_anotherDatacenter(self) -> None:
        """An unknown datacenter is an error."""
        served = Served()
        self.assertRaises(NoPathToDatacenter, served.call, "KVS.Get", KeyRequest(datacenter="mars", key=b"a"))

    def test_whatIsLogged(self) -> None:
        """The log gets the command's type byte and its record, without the token."""
        served = Served()
        request = KVSRequest(datacenter="dc1", op="set", dir_ent=DirEntry(key=b"a", value=b"v"), token="secret")
        self.successResultOf(served.call("KVS.Apply", request))
        data, record = served.consensus.proposed[0]
        self.assertEqual(data[0], Command.KVS)
        self.assertEqual(decode(KVSRequest, data[1:]), record)
        self.assertNotIn(b"secret", data)

    def test_consistent(self) -> None:
        """A consistent read waits until leadership is verified."""
        served = Served()
        served.consensus.unverified = Deferred()
        answer = served.call("KVS.Get", get(b"a", require_consistent=True))
        self.assertNoResult(answer)
        served.consensus.unverified.callback(None)
        self.assertEqual(self.successResultOf(answer).value, None)

    def test_neverVerified(self) -> None:
        """
        A consistent read that is not verified within the hold timeout fails. A cancelled read leaves nothing behind.
        """
        served = Served()
        served.consensus.unverified = Deferred()
        answer = served.call("KVS.Get", get(b"a", require_consistent=True))
        served.clock.advance(7.1)
        self.failureResultOf(answer, NotReadyForConsistentReads)
        served.consensus.unverified = Deferred()
        answer = served.call("KVS.Get", get(b"a", require_consistent=True))
        answer.cancel()
        self.failureResultOf(answer, CancelledError)
        self.assertEqual(served.clock.getDelayedCalls(), [])

    def test_leaseIsOver(self) -> None:
        """
        After the leader's lease has ended, a default read waits for leadership to be verified, but a stale read does
        not.
        """
        served = Served()
        served.consensus.leased = False
        served.consensus.unverified = Deferred()
        self.assertIsInstance(served.call("KVS.Get", get(b"a")), Deferred)
        self.assertIsInstance(served.call("KVS.Get", get(b"a", allow_stale=True)), ReadResponse)

    def test_follower(self) -> None:
        """A stale read at a follower has the age of its state."""
        served = Served(is_leader=False)
        served.context.status = served.context.status._replace(leader_known=True, caught_up=True)
        served.consensus.contact = 0.25
        answer = served.call("KVS.Get", get(b"a", allow_stale=True))
        self.assertEqual((answer.last_contact, answer.known_leader), (0.25, True))


class HoldTests(SynchronousTestCase):
    """Without a leader a request waits for one, and not for ever."""

    def test_cancelsAnother(self) -> None:
        """
        When a leader appears, the callback of one waiting request may cancel another: the first succeeds, the second
        fails.
        """
        served = Served(is_leader=False)
        first, second = (served.call("KVS.Get", get(b"a")) for _ in range(2))
        first.addCallback(lambda _: second.cancel())
        served.lead()
        self.successResultOf(first)
        self.failureResultOf(second)

    def test_waits(self) -> None:
        """The request is answered as soon as there is a leader."""
        served = Served(is_leader=False)
        answer = served.call("KVS.Get", get(b"a"))
        self.assertNoResult(answer)
        served.lead()
        self.assertEqual(self.successResultOf(answer).value, None)
        self.assertEqual(served.clock.getDelayedCalls(), [])

    def test_givesUp(self) -> None:
        """A request without a leader fails with L{NoLeader} after the hold timeout of seven seconds."""
        served = Served(is_leader=False)
        answer = served.call("KVS.Get", get(b"a"))
        served.clock.advance(6.9)
        self.assertNoResult(answer)
        served.clock.advance(0.2)
        self.failureResultOf(answer, NoLeader)

    def test_cancelled(self) -> None:
        """A cancelled request leaves nothing behind."""
        served = Served(is_leader=False)
        answer = served.call("KVS.Get", get(b"a"))
        answer.cancel()
        self.failureResultOf(answer)
        self.assertEqual(served.clock.getDelayedCalls(), [])
        served.lead()

    def test_notProposed(self) -> None:
        """A write that was not even proposed is tried again with the next leader."""
        served = Served()
        served.consensus.refused = NoLeader()
        done = served.call("KVS.Apply", put(b"a"))
        self.assertNoResult(done)
        served.consensus.refused = None
        served.lead()
        self.successResultOf(done)
        self.assertEqual(len(served.consensus.proposed), 1)

    def test_fateUnknown(self) -> None:
        """A write that fails with L{LeadershipLost} is not tried again, since it may have been applied."""
        served = Served()
        served.consensus.refused = LeadershipLost()
        self.failureResultOf(served.call("KVS.Apply", put(b"a")), LeadershipLost)


class BlockingTests(SynchronousTestCase):
    """Reads that wait."""

    def setUp(self) -> None:
        """A key at index 1."""
        self.served = Served()
        self.write(b"a", b"1")

    def write(self, key: bytes, value: bytes) -> None:
        """Change a key."""
        self.successResultOf(self.served.call("KVS.Apply", put(key, value)))

    def woken(self, method: str, request: KeyRequest | KeyListRequest, *, elsewhere: bytes, by: bytes) -> ReadResponse:
        """The answer of a read that a write elsewhere leaves waiting, and a write of the key C{by} ends."""
        answer = self.served.call(method, request)
        self.write(elsewhere, b"x")
        self.assertNoResult(answer)
        self.write(by, b"2")
        found: ReadResponse = self.successResultOf(answer)
        return found

    def test_passedAlready(self) -> None:
        """A blocking query whose index is older than the key's is answered at once."""
        self.write(b"a", b"2")
        self.assertIsInstance(self.served.call("KVS.Get", get(b"a", min_query_index=1)), ReadResponse)

    def test_woken(self) -> None:
        """A blocking query for a key is answered by a write of that key, and not by a write of another."""
        found = self.woken("KVS.Get", get(b"a", min_query_index=1), elsewhere=b"b", by=b"a")
        self.assertEqual((found.index, found.value.value), (3, b"2"))
        self.assertEqual(self.served.clock.getDelayedCalls(), [])

    def test_timeUp(self) -> None:
        """After the wait time, the current answer is sent. A sixteenth at most is added to the time."""
        answer = self.served.call("KVS.Get", get(b"a", min_query_index=1, max_query_time=16 * SECOND))
        self.served.clock.advance(15.9)
        self.assertNoResult(answer)
        self.served.clock.advance(1.2)
        self.assertEqual(self.successResultOf(answer).index, 1)
        self.assertEqual(len(self.served.store.watches), 0)

    def test_manyTimeUp(self) -> None:
        """Queries whose waits end together take turns, so other work goes on. One may be cancelled meanwhile."""
        clock, order = self.served.clock, []

        def respond_slowly(_: object) -> None:
            order.append("query")
            if len(order) == 1:
                clock.callLater(0, order.append, "other")
                clock.callLater(0, next(one for one in answers if not one.called).cancel)
            clock.rightNow += 0.01

        answers = [self.served.call("KVS.Get", get(b"a", min_query_index=1, max_query_time=SECOND)) for _ in range(5)]
        for answer in answers:
            answer.addCallbacks(respond_slowly, lambda _: order.append("cancelled"))
        clock.advance(2)
        self.assertEqual(order, ["query", "other", "cancelled", "query", "query", "query"])

    def test_longest(self) -> None:
        """A blocking query waits 300 s by default and 600 s at most, each plus up to a sixteenth."""
        answer = self.served.call("KVS.Get", get(b"a", min_query_index=1, max_query_time=10_000 * SECOND))
        default = self.served.call("KVS.Get", get(b"a", min_query_index=1))
        self.served.clock.advance(300 * 17 / 16)
        self.successResultOf(default)
        self.assertNoResult(answer)
        self.served.clock.advance(300 * 17 / 16)
        self.successResultOf(answer)

    def test_cancelled(self) -> None:
        """A cancelled query releases its watch and its timer."""
        answer = self.served.call("KVS.Get", get(b"a", min_query_index=1))
        answer.cancel()
        self.failureResultOf(answer)
        self.assertEqual(len(self.served.store.watches), 0)
        self.assertEqual(self.served.clock.getDelayedCalls(), [])
        self.write(b"a", b"2")

    def test_absentStaysAbsent(self) -> None:
        """A blocking query for a missing key is not answered while the key is missing, although the index grows."""
        answer = self.served.call("KVS.Get", get(b"b", min_query_index=1))
        self.assertNoResult(answer)
        self.successResultOf(self.served.call("KVS.Apply", put(b"b", op="delete")))
        self.assertNoResult(answer)
        self.write(b"b", b"now")
        self.assertEqual(self.successResultOf(answer).value.value, b"now")

    def test_prefix(self) -> None:
        """A blocking query for the keys below a prefix is answered by a new key there, and not by one elsewhere."""
        self.write(b"x/a", b"1")
        request = KeyListRequest(datacenter="dc1", prefix=b"x/", options=QueryOptions(min_query_index=2))
        found = self.woken("KVS.ListKeys", request, elsewhere=b"y", by=b"x/y")
        self.assertEqual(list(found.value), [b"x/a", b"x/y"])

    def test_missingPrefix(self) -> None:
        """
        A blocking query for a prefix without keys is answered, still empty, after a write of a key that shares the
        prefix's beginning, but not after an unrelated write.
        """
        self.write(b"config/app/a", b"1")
        self.write(b"jobs/a", b"1")
        request = get(b"config/app,dev/", min_query_index=3)
        found = self.woken("KVS.List", request, elsewhere=b"jobs/b", by=b"config/app/a")
        self.assertEqual((found.value, found.index), ([], 5))

    def test_manyWaiters(self) -> None:
        """One write answers all blocking queries for its key."""
        answers = [self.served.call("KVS.Get", get(b"a", min_query_index=1)) for _ in range(100)]
        self.write(b"a", b"2")
        self.assertEqual({self.successResultOf(one).index for one in answers}, {2})

    def test_consistentAgain(self) -> None:
        """A consistent read verifies leadership again when it is woken."""
        answer = self.served.call("KVS.Get", get(b"a", min_query_index=1, require_consistent=True))
        self.served.consensus.unverified = Deferred()
        self.write(b"a", b"2")
        self.assertNoResult(answer)
        self.served.consensus.unverified.callback(None)
        self.assertEqual(self.successResultOf(answer).index, 2)

    def lose_leadership(self, context: Context, index: int) -> Deferred[ReadResponse]:
        """Wake a consistent query after 60 of its 100 seconds, and fail the verification. Later ones succeed."""
        request = get(b"a", min_query_index=index, max_query_time=100 * SECOND, require_consistent=True)
        answer: Deferred[ReadResponse] = self.served.door.call("KVS.Get", request, context)
        self.served.clock.advance(60)
        verifying = self.served.consensus.unverified = Deferred()
        self.write(b"a", b"2")
        self.served.consensus.unverified = None
        verifying.errback(NoLeader())
        return answer

    def test_leadershipIsLostMeanwhile(self) -> None:
        """Another agent's consistent read that cannot be verified fails, and leaves nothing behind."""
        self.failureResultOf(self.lose_leadership(FromAgent(), 1), NoLeader)
        self.assertEqual(self.served.clock.getDelayedCalls(), [])

    def test_routedAgainAfterLostLeadership(self) -> None:
        """The consistent read of this server's own client is routed again, with the rest of its wait."""
        answer = self.lose_leadership(Context(), 2)
        self.served.clock.advance(35)
        self.assertNoResult(answer)
        self.served.clock.advance(12)
        self.assertEqual(self.successResultOf(answer).index, 2)

    def test_stateIsReplaced(self) -> None:
        """A restore answers all blocking queries, whatever the new index is."""
        answer = self.served.call("KVS.Get", get(b"a", min_query_index=99))
        other = Served()
        waking, _ = self.served.store.adopt(other.store)
        for _ in waking[0]:
            pass
        self.assertIsNone(self.successResultOf(answer).value)


class KVTests(SynchronousTestCase):
    """Writes of keys that are refused before they are proposed."""

    def test_refused(self) -> None:
        """An empty key and invalid verbs are refused."""
        served = Served()
        self.assertRaises(InvalidRequest, served.call, "KVS.Apply", put(b""))
        self.assertRaises(InvalidRequest, served.call, "KVS.Apply", put(b"a", op="get"))
        self.assertRaises(InvalidRequest, served.call, "KVS.Apply", put(b"a", op="explode"))
        self.assertEqual(served.consensus.proposed, [])

    def test_dotSegments(self) -> None:
        """
        A key with a C{.} or C{..} segment can be read and deleted but not written, unless key validation is disabled.
        Other dots in keys are allowed.
        """
        served = Served()
        for key in (b"a/../b", b"..", b"./a", b"a/."):
            self.assertRaises(BadRequest, served.call, "KVS.Apply", put(key))
            self.successResultOf(served.call("KVS.Apply", put(key, op="delete")))
            self.assertIsNone(served.call("KVS.Get", get(key)).value)
        for key in (b".hidden/a..b", b"...", b"a.b/c."):
            self.successResultOf(served.call("KVS.Apply", put(key)))
        served.leader.disable_kv_key_validation = True
        self.successResultOf(served.call("KVS.Apply", put(b"a/../b")))

    def test_lockDelay(self) -> None:
        """A key whose lock is delayed is not locked, until the delay is over."""
        served = Served()
        session = self.successResultOf(served.call("Session.Apply", begin(served, "n")))
        served.leader.lock_delays.add(b"a", 15.0, served.leader.now)
        self.assertIs(served.call("KVS.Apply", put(b"a", op="lock", session=session)), False)
        served.clock.advance(15.1)
        self.assertIs(self.successResultOf(served.call("KVS.Apply", put(b"a", op="lock", session=session))), True)

    def test_manyLockDelays(self) -> None:
        """
        Of 10,000 lock delays that end one after the other, the last still holds, and fewer than 1,000 stay in memory.
        """
        delays = Served().leader.lock_delays
        for number in range(10_000):
            delays.add(b"%d" % number, 1.0, float(number))
        self.assertTrue(delays.holds(b"9999", 9999.5))
        self.assertFalse(delays.holds(b"5", 9999.5))
        self.assertLess(len(delays._until), 1000)


def begin(served: Served, node: str, **more: Any) -> SessionRequest:
    """A session of a node, which is registered first."""
    done = served.call("Catalog.Register", RegisterRequest(datacenter="dc1", node=node, address="10.0.0.1"))
    done.addErrback(lambda reason: reason.raiseException())
    return SessionRequest(datacenter="dc1", op="create", session=Session(node=node, **more))


class SessionTests(SynchronousTestCase):
    """Sessions through the door."""

    def test_create(self) -> None:
        """The leader creates the id and starts the time to live."""
        served = Served()
        made = self.successResultOf(served.call("Session.Apply", begin(served, "n", ttl="15s")))
        self.assertEqual(served.timers.renewed, [made])
        answer = served.call("Session.Get", SessionSpecificRequest(datacenter="dc1", session_id=made))
        self.assertEqual([one.id for one in answer.value], [made])

    def test_renewAndDestroy(self) -> None:
        """A renewal restarts the time to live. A destroyed session has no timer."""
        served = Served()
        made = self.successResultOf(served.call("Session.Apply", begin(served, "n", ttl="15s")))
        request = SessionSpecificRequest(datacenter="dc1", session_id=made)
        self.assertEqual(len(served.call("Session.Renew", request).value), 1)
        self.assertEqual(served.timers.renewed, [made, made])
        end = SessionRequest(datacenter="dc1", op="destroy", session=Session(id=made))
        self.successResultOf(served.call("Session.Apply", end))
        self.assertEqual(served.timers.forgotten, [made])
        self.assertEqual(served.call("Session.Renew", request).value, [])
        self.assertEqual(served.call("Session.Apply", end), "")

    def test_refused(self) -> None:
        """An invalid session is refused with Consul's messages."""
        served = Served()
        begin(served, "n")
        for session, text in {
            Session(): "Must provide Node",
            Session(node="n", behavior="explode"): "Invalid Behavior setting 'explode'",
            Session(node="n", ttl="9s"): "Invalid Session TTL '9000000000', must be between [10s=24h0m0s]",
            Session(node="n", ttl="soon"): "Session TTL 'soon' invalid: time: invalid duration \"soon\"",
        }.items():
            request = SessionRequest(datacenter="dc1", op="create", session=session)
            error = self.assertRaises(InvalidRequest, served.call, "Session.Apply", request)
            self.assertEqual(str(error), text)
        nowhere = SessionRequest(datacenter="dc1", op="create", session=Session(node="nowhere"))
        failure = self.failureResultOf(served.call("Session.Apply", nowhere), InvalidRequest)
        self.assertEqual(str(failure.value), "apply failed: Missing node registration")


class CatalogTests(SynchronousTestCase):
    """Refused registrations, and fields that the server adds."""

    def refusal(self, request: RegisterRequest) -> str:
        """Why it is refused."""
        return str(self.assertRaises(InvalidRequest, Served().call, "Catalog.Register", request))

    def test_refused(self) -> None:
        """
        A registration is refused without a node or an address, with an invalid node ID, or with a check of another node
        or an unknown service.
        """
        self.assertEqual(self.refusal(RegisterRequest(address="10.0.0.1")), "Must provide node")
        self.assertEqual(self.refusal(RegisterRequest(node="n")), "Must provide address if SkipNodeUpdate is not set")
        self.assertIn("Bad node ID", self.refusal(RegisterRequest(node="n", address="1.1.1.1", id="short")))
        check = HealthCheck(node="other", check_id="c")
        self.assertIn("doesn't match", self.refusal(RegisterRequest(node="n", address="1.1.1.1", check=check)))
        check = HealthCheck(check_id="c", service_id="nothing")
        self.assertIn("Unknown service ID", self.refusal(RegisterRequest(node="n", address="1.1.1.1", check=check)))

    def test_serviceOfACheck(self) -> None:
        """A check is refused if its service ID differs from the registered one in letter case."""
        served = Served()
        request = RegisterRequest(node="n", address="10.0.0.1", service=NodeService(service="web"))
        self.successResultOf(served.call("Catalog.Register", request))
        check = HealthCheck(check_id="c", service_id="Web")
        request = RegisterRequest(node="n", address="10.0.0.1", check=check)
        error = self.assertRaises(InvalidRequest, served.call, "Catalog.Register", request)
        self.assertEqual(str(error), "Unknown service ID 'Web' for check ID 'c'")

    def test_servicesOfNodesWithMetadata(self) -> None:
        """
        A change of a node's metadata raises the index of service lists that filter by node metadata, but not of the
        plain list.
        """
        served = Served()
        request = RegisterRequest(node="n", address="10.0.0.1", service=NodeService(service="web"))
        self.successResultOf(served.call("Catalog.Register", request))
        request = RegisterRequest(node="n", address="10.0.0.1", node_meta={"a": "b"})
        self.successResultOf(served.call("Catalog.Register", request))
        for meta in ({"a": "b"}, {"a": "c"}):
            answer = served.call("Catalog.ListServices", DCSpecificRequest(node_meta_filters=meta))
            self.assertEqual(answer.index, served.store.index)
        self.assertLess(served.call("Catalog.ListServices", DCSpecificRequest()).index, served.store.index)

    def test_completed(self) -> None:
        """A check that is registered with only a name gets the request's node, and its name as its ID."""
        served = Served()
        request = RegisterRequest(node="n", address="10.0.0.1", check=HealthCheck(name="alive"))
        self.successResultOf(served.call("Catalog.Register", request))
        _, (check,) = served.store.catalog.node_checks("n")
        self.assertEqual((check.node, check.check_id), ("n", "alive"))

    def test_gone(self) -> None:
        """A deregistered node is not in the catalog."""
        served = Served()
        self.successResultOf(served.call("Catalog.Register", RegisterRequest(node="n", address="10.0.0.1")))
        self.successResultOf(served.call("Catalog.Deregister", DeregisterRequest(node="n")))
        self.assertEqual(served.call("Catalog.ListNodes", DCSpecificRequest()).value, [])


class StatusTests(SynchronousTestCase):
    """The leader and the peers."""

    def test_leader(self) -> None:
        """
        A lone server reports its own address as the leader and the only peer, and is a voter in the Raft configuration.
        """
        served = Served()
        self.assertEqual(served.call("Status.Leader", DCSpecificRequest()), "127.0.0.1:8300")
        self.assertEqual(served.call("Status.Peers", DCSpecificRequest()), ["127.0.0.1:8300"])
        shown = served.call("Operator.RaftGetConfiguration", DCSpecificRequest()).servers[0]
        self.assertEqual((shown.node, shown.leader, shown.voter), ("a", True, True))

    def test_context(self) -> None:
        """While ACLs are disabled, tokens are ignored."""
        served = Served()
        self.assertIsNotNone(served.door.call("KVS.Get", get(b"a"), Context(token="any")))
