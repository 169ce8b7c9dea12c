"""Profiles of the agent's own process, in the format of Google's pprof."""

import gzip
import time
from typing import Any

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.agent.introspection import profiles
from txconsul.agent.introspection.profiles import NotProfiled, Profiles
from txconsul.errors import BadRequest, NotFound, TooManyRequests, TxconsulError
from txconsul.records.codec.pprof import Frame, Measure, encode_profile, profile_message, profile_text
from txconsul.testing import MemoryCluster


def read(data: bytes) -> tuple[dict[str, Any], dict[tuple[str, ...], list[int]]]:
    """Return the value types of a profile, and the sums of its samples by the names of their functions."""
    message = profile_message().FromString(gzip.decompress(data))
    texts = message.string_table
    names = {one.id: texts[one.name] for one in message.function}
    places = {one.id: names[one.line[0].function_id] for one in message.location}
    measures = {texts[one.type]: texts[one.unit] for one in message.sample_type}
    samples: dict[tuple[str, ...], list[int]] = {}
    for one in message.sample:  # one for each combination of lines
        stack = tuple([places[id] for id in one.location_id])
        samples[stack] = [
            sum(values) for values in zip(samples.get(stack, [0] * len(measures)), one.value, strict=True)
        ]
    return measures, samples


def burn(seconds: float) -> None:
    """Use CPU time."""
    end = time.thread_time() + seconds
    while time.thread_time() < end:
        pass


class FormatTests(SynchronousTestCase):
    """Stacks and values."""

    def test_encoded(self) -> None:
        """
        An encoded profile decodes to the same samples, and stores a function only once although it has samples at two
        lines. The text form lists a sample's values above its stack.
        """
        samples = {(Frame("b", "x", 12, 10), Frame("a", "x", 3, 1)): (3, 30), (Frame("a", "x", 4, 1),): (1, 10)}
        measures = (Measure("samples", "count"), Measure("cpu", "nanoseconds"))
        data = encode_profile(measures, samples, duration_ns=5)
        self.assertEqual(
            read(data), ({"samples": "count", "cpu": "nanoseconds"}, {("b", "a"): [3, 30], ("a",): [1, 10]})
        )
        message = profile_message().FromString(gzip.decompress(data))
        self.assertEqual((len(message.function), len(message.location), message.string_table[0]), (2, 3, ""))
        self.assertIn("3 samples, 30 cpu\n    b  x:12\n    a  x:3\n", profile_text("cpu", measures, samples))


class ProfileTests(SynchronousTestCase):
    """The available profiles, with a simulated clock."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.profiles = Profiles(self.clock, lambda: 0, self.clock.getDelayedCalls)

    @slow
    def test_cpu(self) -> None:
        """
        A CPU profile attributes more than 0.1 seconds to a function that keeps the processor busy. A second CPU profile
        is refused while the first is running.
        """
        making: Any = self.profiles.make("profile", 5, False)
        self.assertRaises(TxconsulError, self.profiles.make, "profile", 5, False)
        taken, stacks = [], profiles._stacks_of_threads
        self.patch(profiles, "_stacks_of_threads", lambda: taken.append(None) or stacks())
        for _ in range(100):  # on a busy machine, the system's timer can be late by more than half a second
            burn(0.2)
            if len(taken) >= 20:
                break
        self.clock.advance(5)
        measures, samples = read(self.successResultOf(making))
        self.assertEqual(measures["cpu"], "nanoseconds")
        burnt = sum(values[1] for stack, values in samples.items() if "burn" in stack)
        self.assertGreater(burnt, 100_000_000)

    def test_slowSamples(self) -> None:
        """A sample that takes longer than the period is not interrupted by the next one, which would never end."""
        events: list[str] = []

        def slow_stacks() -> dict[int, Any]:
            if len(events) < 4:
                events.append("start")
                burn(5 * profiles.PERIOD_SECONDS)
                events.append("end")
            return {}

        making: Any = self.profiles.make("profile", 5, False)
        self.patch(profiles, "_stacks_of_threads", slow_stacks)
        while len(events) < 4:
            burn(profiles.PERIOD_SECONDS)
        self.clock.advance(5)
        self.successResultOf(making)
        self.assertEqual(events, ["start", "end"] * 2)

    def test_cancelled(self) -> None:
        """Cancelling ends a profile, and the next one can start."""
        for _ in range(2):
            making: Any = self.profiles.make("profile", 5, False)
            making.cancel()
            self.failureResultOf(making)
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_memory(self) -> None:
        """A heap profile attributes the memory that is allocated while it runs to the file that allocated it."""
        making: Any = self.profiles.make("heap", 0, False)
        kept = [bytes(1000) for _ in range(1000)]
        self.clock.advance(1)
        measures, samples = read(self.successResultOf(making))
        self.assertEqual(measures, {"inuse_objects": "count", "inuse_space": "bytes"})
        taken = max(values[1] for stack, values in samples.items() if __file__ in stack[0])
        self.assertGreater(taken, 1000 * len(kept))

    def test_threads(self) -> None:
        """The C{goroutine} profile as text names the main thread and the function of a pending delayed call."""
        self.clock.callLater(5, burn, 1)
        text = self.profiles.make("goroutine", 0, True)
        assert isinstance(text, bytes)
        self.assertIn(b"thread MainThread", text)
        self.assertIn(b"    burn  ", text)

    def test_others(self) -> None:
        """
        A request for an unsupported or unknown profile raises an error that names it, and an excessive duration is
        refused. The empty name returns an index of the profiles.
        """
        for name, error in (("trace", NotProfiled), ("nosuch", NotFound)):
            self.assertIn(name, str(self.assertRaises(error, self.profiles.make, name, 0, False)))
        self.assertRaises(BadRequest, self.profiles.make, "profile", 100_000, False)
        self.assertIn(b"/debug/pprof/heap", self.profiles.make("", 0, False))  # type: ignore[arg-type]


class GarbageTests(SynchronousTestCase):
    """The profile that pauses the agent."""

    def status(self, rules: str | None = None, **settings: Any) -> int:
        """Return the status of a request for it. An agent in memory gives 501 when it has passed the guards."""
        cluster = MemoryCluster(configuration=settings).start()
        self.addCleanup(cluster.stop)
        ask, token = cluster["server1"].ask, ""
        if rules is not None:
            ask("PUT", "/v1/acl/policy?token=root", {"Name": "p", "Rules": rules})
            token = ask("PUT", "/v1/acl/token?token=root", {"Policies": [{"Name": "p"}]}).json()["SecretID"]
        return ask("GET", f"/debug/pprof/garbage?token={token}").status

    def test_permission(self) -> None:
        """
        With ACLs, the garbage profile needs C{operator:write}, even with C{enable_debug}. The status 501 means that the
        request has passed the guards.
        """
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": "root"}}
        statuses = [self.status(f'operator = "{level}"', acl=acl, enable_debug=True) for level in ("read", "write")]
        self.assertEqual(statuses, [403, 501])

    def test_withoutACLs(self) -> None:
        """
        Without ACLs, the garbage profile gives 404 unless C{enable_debug} is set. The status 501 means that the request
        has passed the guards.
        """
        self.assertEqual([self.status(enable_debug=is_on) for is_on in (False, True)], [404, 501])

    def test_onceAMinute(self) -> None:
        """A second garbage profile within a minute is refused, and that refusal does not prolong the wait."""
        clock = Clock()
        make = Profiles(clock, lambda: 0, list, lambda: {"plugin.Leak": [2, 96]}).make
        make("garbage", 0, False)
        clock.advance(59)
        self.assertIn("in 1 s", str(self.assertRaises(TooManyRequests, make, "garbage", 0, True)))
        clock.advance(1)
        self.assertIn(b"2 objects, 96 space\n    plugin.Leak", make("garbage", 0, True))
