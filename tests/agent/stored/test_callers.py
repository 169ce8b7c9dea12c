"""Which programs keep their stored items without being registered, and for how long."""

from twisted.internet.defer import Deferred

from tests.agent.stored.storage import MAX_AGE, StorageTestCase
from txconsul.agent.stored.callers import CALLERS_MAX
from txconsul.agent.stored.cleanup import RETURN_SECONDS
from txconsul.agent.stored.responses import NATIVE_RESPONSES_MAX


class _CallersTestCase(StorageTestCase):
    """Each caller owns one item, whose key is its name."""

    def connect(self, name, token="token"):
        if id := self.callers.add(token, name, "stream"):
            self.items.put("leaf", name, b"data", [id])
        return id

    def run_job(self, name, token="token"):
        self.connect(name, token)
        self.callers.release(token, name, "stream")
        self.settle()

    def stored(self):
        self.settle()
        return sorted(self.items.keys("leaf"))


class LifetimeTests(_CallersTestCase):
    def test_maximumAge(self):
        """An idle caller stays for the maximum age, and a connected one for longer."""
        self.run_job("idle")
        self.connect("connected")
        for seconds, expected in (MAX_AGE - 10, ["connected", "idle"]), (20, ["connected"]):
            self.settle(seconds)
            self.check()
            self.assertEqual(self.stored(), expected)

    def test_twoStreams(self):
        """A caller is connected until the last of its streams ends."""
        self.callers.add("token", "job", "other stream")
        self.run_job("job")
        for _ in range(2):
            self.settle(MAX_AGE - 10)
            self.check()
        self.assertEqual(self.stored(), ["job"])

    def test_deregistered(self):
        """An idle caller ends with its service, also if that was registered after the caller came."""
        self.register("early")
        for name in ("early", "late", "never"):
            self.run_job(name)
        self.register("late")
        self.deregister("early")
        self.deregister("late")
        self.assertEqual(self.stored(), ["never"])

    def test_deregisteredWhileConnected(self):
        """A caller whose service is deregistered ends with its stream, even if it has opened another one since."""
        self.register("web")
        self.connect("web")
        self.deregister("web")
        self.assertEqual(self.stored(), ["web"])
        self.run_job("web")
        self.assertEqual(self.stored(), [])

    def test_replacedToken(self):
        """An idle caller ends when a registration has replaced its token."""
        self.register("web", "old")
        self.run_job("web", "old")
        self.register("web", "new")
        self.check()
        self.assertEqual(self.stored(), [])

    def test_refusedToken(self):
        """The callers of a token that a server has refused end at once, also those of an earlier run."""
        self.run_job("earlier", "deleted")
        self.restart()
        self.connect("connected", "deleted")
        self.run_job("other")
        self.responses.delete_token("deleted")
        self.assertEqual(self.stored(), ["other"])

    def test_noQuestions(self):
        """The agent does not contact the leader while there is nothing to delete."""
        self.run_job("job")
        self.check()
        self.assertEqual(self.questions, 0)


class RestartTests(_CallersTestCase):
    def setUp(self):
        super().setUp()
        self.run_job("gone")
        self.run_job("back")
        self.restart()

    def test_return(self):
        """A caller of an earlier run is deleted unless it returns in time after the first contact."""
        self.check()
        self.settle(RETURN_SECONDS - 1)
        self.run_job("back")
        self.assertEqual(self.stored(), ["back", "gone"])
        self.settle(1)
        self.assertEqual(self.stored(), ["back"])

    def test_withoutLeader(self):
        """The time for a return begins only when the responding server has a leader."""
        self.leader = ""
        self.check()
        self.settle(2 * RETURN_SECONDS)
        self.leader = "leader"
        self.settle(5)
        self.assertEqual(self.stored(), ["back", "gone"])
        self.settle(RETURN_SECONDS)
        self.assertEqual(self.stored(), [])

    def test_slowLeader(self):
        """Further checks of the cluster do not replace a request to which the leader has not responded yet."""
        self.leader = Deferred()
        self.check()
        self.check()
        self.assertEqual((self.questions, self.leader.called), (1, False))

    def test_newOutage(self):
        """Nothing is deleted if an outage begins within the time for a return."""
        self.check()
        self.leader = ""
        self.settle(2 * RETURN_SECONDS)
        self.assertEqual(self.stored(), ["back", "gone"])


class LimitTests(_CallersTestCase):
    def fill(self):
        for number in range(CALLERS_MAX):
            self.connect(f"job{number}")

    def test_longestIdle(self):
        """A caller beyond the limit replaces the one that has been idle longest."""
        self.fill()
        self.run_job("job7")
        self.run_job("job3")
        self.connect("new")
        self.assertEqual({"job7", "job3", "new"} - {*self.stored()}, {"job7"})

    def test_allConnected(self):
        """If all callers are connected, another one is refused with a warning."""
        self.fill()
        self.assertIsNone(self.connect("new"))
        self.assertEqual(len(self.lines("more than 64 unregistered programs: service=new")), 1)

    def test_notCounted(self):
        """Running registered services and readers of keys neither count for the limit, nor are they refused."""
        self.register("first")
        self.register("last")
        self.connect("first")
        self.keep("a", token="first reader")
        self.fill()
        self.connect("last")
        self.assertEqual(len(self.stored()), CALLERS_MAX + 2)
        self.assertTrue(self.keys.has(self.keep("a", token="last reader")))

    def test_responses(self):
        """Responses beyond a caller's limit are not stored, and the agent warns."""
        id = self.connect("job")
        keys = [("Health.ServiceNodes", b"%d" % number, "token") for number in range(NATIVE_RESPONSES_MAX + 1)]
        self.assertTrue(all(self.responses.add_limited(id, key) for key in keys[:-1]))
        self.responses.add_limited(id, keys[0])
        self.assertEqual(self.lines("more than 210 responses"), [])
        self.assertFalse(self.responses.add_limited(id, keys[-1]))
        self.assertEqual(len(self.lines("more than 210 responses")), 1)
