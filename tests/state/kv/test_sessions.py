"""Sessions, and the events that end them."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.state.driving import Driven
from txconsul.errors import InvalidRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import HealthCheckDefinition
from txconsul.records.kv.sessions import LOCK_DELAY_MAX, ServiceCheck
from txconsul.state.db.table import Index
from txconsul.state.db.watches import kv_key, node_sessions, session

ID = "11111111-aaaa-4aaa-8aaa-000000000001"
OTHER = "22222222-aaaa-4aaa-8aaa-000000000002"


class SessionTests(SynchronousTestCase):
    """A session belongs to a node, and ends with its checks."""

    def setUp(self) -> None:
        self.it = Driven()
        self.sessions = self.it.store.sessions
        self.it.register("n1", service=NodeService(id="web1", service="web"))
        self.it.check("n1", "serfHealth")
        self.it.check("n1", "web-up", service_id="web1")

    def alive(self, id: str = ID) -> bool:
        return self.sessions.get(id)[1] is not None

    def test_create(self) -> None:
        """The result of a creation is the id; the default behavior is release; sessions are listed."""
        self.assertEqual(self.it.session(ID, name="deploy", ttl="10s"), ID)
        index, found = self.sessions.get(ID.upper())
        assert found is not None
        self.assertEqual((index, found.behavior, found.create_index, found.modify_index), (4, "release", 4, 4))
        self.it.register("n2")
        self.it.session(OTHER, node="N2")
        self.assertEqual([one.id for one in self.sessions.list()[1]], [ID, OTHER])
        self.assertEqual([one.id for one in self.sessions.of_node("n2")[1]], [OTHER])

    def test_refusals(self) -> None:
        """
        Creating a session is refused, with an error that names the cause, if its ID is empty, its behavior is unknown,
        its node is missing, or one of its checks is missing, critical or has no ID.
        """
        self.it.check("n1", "bad", "critical")
        for expected, fields in (
            ("Missing session ID", {"id": ""}),
            ("Invalid session behavior: burn", {"id": ID, "behavior": "burn"}),
            ("Missing node registration", {"id": ID, "node": "nowhere"}),
            ("Missing check 'none' registration", {"id": ID, "node_checks": ("serfHealth", "none")}),
            ("Check 'bad' is in critical state", {"id": ID, "checks": ("bad",)}),
            (
                "failed check lookup: index error: object is missing a value for this index",
                {"id": ID, "node_checks": ("",)},
            ),
        ):
            refusal = self.it.session(**fields)  # type: ignore[arg-type]
            self.assertIsInstance(refusal, InvalidRequest)
            self.assertEqual(str(refusal), expected)
        self.assertEqual(self.sessions.list(), (1, []))

    def test_unknownOperation(self) -> None:
        """An unknown operation is refused."""
        from txconsul.records.kv.sessions import SessionRequest

        self.assertEqual(str(self.it.apply(3, SessionRequest(op="x"))), "Invalid Session operation 'x'")

    def test_release(self) -> None:
        """The keys of a destroyed session are released, and get a lock delay."""
        self.it.session(ID, lock_delay=15)
        self.it.kv("lock", b"k", b"v", session=ID)
        self.it.kv("lock", b"a", b"v", session=ID)
        woken = self.it.watch(kv_key(b"k"))
        self.it.destroy(ID)
        entry = self.it.store.kv.get(b"k")[1]
        assert entry is not None
        self.assertEqual((entry.session, entry.lock_index, entry.value, entry.modify_index), ("", 1, b"v", 7))
        self.assertEqual(woken, [7])
        self.assertEqual(self.it.store.take_lock_delays(), [(b"a", 15), (b"k", 15)])
        self.assertEqual(self.it.store.take_lock_delays(), [])
        self.assertEqual(self.sessions.index, 7)

    def test_delete(self) -> None:
        """
        Destroying a session with the behavior C{delete} deletes the key that it has locked. The key's lock delay is cut
        to C{LOCK_DELAY_MAX}.
        """
        self.it.session(ID, behavior="delete", lock_delay=10 * LOCK_DELAY_MAX)
        self.it.kv("lock", b"k", session=ID)
        self.it.destroy(ID)
        self.assertIsNone(self.it.store.kv.get(b"k")[1])
        self.assertEqual(self.it.store.kv.list(b"k")[0], 6)
        self.assertEqual(self.it.store.take_lock_delays(), [(b"k", LOCK_DELAY_MAX)])

    def test_destroyNothing(self) -> None:
        """Destroying a missing session changes nothing."""
        self.assertIsNone(self.it.destroy(ID))
        self.assertEqual(self.sessions.index, 1)

    def test_endings(self) -> None:
        """
        A session ends when its node, service or check is removed, or one of its checks becomes critical; others stay.
        """
        endings = {
            "check critical": lambda: self.it.check("n1", "serfHealth", "critical"),
            "check gone": lambda: self.it.deregister("n1", check_id="serfHealth"),
            "service check critical": lambda: self.it.check("n1", "web-up", "critical", service_id="web1"),
            "service gone": lambda: self.it.deregister("n1", service_id="web1"),
            "node gone": lambda: self.it.deregister("n1"),
        }
        for name, end in endings.items():
            self.setUp()
            self.it.register("n2")
            self.it.session(ID, node_checks=("serfHealth",), service_checks=(ServiceCheck(id="web-up"),))
            self.it.session(OTHER, node="n2")
            woken, other = self.it.watch(session(ID)), self.it.watch(session(OTHER), node_sessions("n2"))
            end()
            self.assertFalse(self.alive(), name)
            self.assertTrue(self.alive(OTHER), name)
            self.assertEqual((len(woken), len(other)), (1, 0), name)

    def test_warningIsNoEnd(self) -> None:
        """
        A session stays alive if its check has a warning, or if a check that it does not depend on becomes critical.
        """
        self.it.session(ID, node_checks=("serfHealth",))
        self.it.check("n1", "serfHealth", "warning")
        self.it.check("n1", "else", "critical")
        self.assertTrue(self.alive())

    def test_sessionChecksFollow(self) -> None:
        """A check of the type session is passing while a session with its name exists."""
        definition = HealthCheckDefinition(session_name="leader")
        self.it.check("n1", "follows", "critical", type="session", definition=definition)
        self.it.session(ID, name="leader", node_checks=("follows",))
        check = self.it.store.catalog.check("n1", "follows")
        assert check is not None
        self.assertEqual((check.status, check.output), ("passing", f"Session '{ID}' in force"))
        self.it.destroy(ID)
        check = self.it.store.catalog.check("n1", "follows")
        assert check is not None
        self.assertEqual((check.status, check.output), ("critical", f"Session '{ID}' is invalid"))

    def follow(self, check: str, session_name: str) -> None:
        """Register a check of the type session."""
        self.it.check("n1", check, type="session", definition=HealthCheckDefinition(session_name=session_name))

    @slow
    def test_longChain(self) -> None:
        """
        Destroying one session ends a chain of 1,200 sessions, each of which depends on a check that follows the session
        before it. The chain is longer than Python's recursion limit.
        """
        for number in range(1200):
            self.follow(f"c{number}", f"s{number}")
            self.it.session(f"id{number}", name=f"s{number}", node_checks=(f"c{max(0, number - 1)}",))
        self.it.destroy("id0")
        self.assertEqual(self.it.store.sessions.list()[1], [])

    def test_orderOfChain(self) -> None:
        """
        If several sessions depend on a check that follows them, and one is destroyed, the check's output names that
        session, not one of those that end as a result.
        """
        self.follow("c", "s")
        for id in "abc":
            self.it.session(id, name="s", node_checks=("c",))
        self.it.destroy("b")
        self.assertEqual(self.it.store.catalog.check("n1", "c").output, "Session 'b' is invalid")

    def test_manyOfOneCheck(self) -> None:
        """
        If 50 sessions depend on a check that follows them, destroying one ends them all, and the check's sessions are
        looked up only once.
        """
        self.follow("c", "s")
        for number in range(50):
            self.it.session(f"id{number}", name="s", node_checks=("c",))
        names, keys = [], Index.keys
        self.patch(Index, "keys", lambda index, name: names.append(name) or keys(index, name))
        self.it.destroy("id0")
        self.assertEqual((self.it.store.sessions.list()[1], names.count(("n1", "c"))), ([], 1))
