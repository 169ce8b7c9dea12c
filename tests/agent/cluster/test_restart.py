"""A restart of an agent changes nothing: not its services and checks, not the catalog, and no old event runs again."""

from collections import Counter

from tests import slow
from tests.agent.cluster.restarted import CHECKS, RestartCase
from txconsul.agent.checks.check_runner import CheckRunner
from txconsul.api.http.agent.services import ROUTES
from txconsul.records.health import CRITICAL, PASSING

#: The ways in which an agent ends.
ENDS = {
    "stop": lambda case: case.cluster.result(case.machine.stop()),
    "kill": lambda case: case.machine.kill(),
    "leave": lambda case: (case.put("leave"), case.cluster.until(lambda: not case.machine.is_up)),
}


@slow
class EverythingTests(RestartCase):
    """The agent has every kind of local state."""

    def test_catalog_is_not_written(self):
        """A short restart writes no service and no check, so sessions stay."""
        self.start_with_everything()
        before = self.catalog()
        passing = [id for id, one in before.items() if one.get("Status") == PASSING]
        self.assertGreater(len(passing), 40)
        session = self.ask(self.machine, "PUT", "/v1/session/create", {"Checks": passing})["ID"]
        for end, seconds_without_network in ("stop", 0), ("kill", 0), ("kill", 2):
            ENDS[end](self)
            self.cluster.part(["worker"], ["server1"])
            self.cluster.clock.callLater(seconds_without_network, self.cluster.mend)
            self.machine.start()
            self.cluster.advance(20)
            self.assertSame(before, self.catalog())
        self.assertEqual(len(self.ask(self.server, "GET", f"/v1/session/info/{session}")), 1)

    def restart_in_all_ways(self, end):
        """Let the agent return with the same or another name and address."""
        self.fire("before the first start")
        self.cluster.advance(5)
        self.start_with_everything()
        self.put("maintenance?enable=true")
        self.put("reload")
        changing = [route.path.decode() for route in ROUTES if "PUT" in route.methods]
        self.assertEqual([path for path in changing if not any(one.startswith(path) for one in self.targets)], [])
        before = self.shown()
        for name, address in ("worker", "10.0.1.1"), ("b", "10.0.1.1"), ("b", "10.0.1.2"), ("c", "10.0.1.3"):
            self.handled.clear()
            ENDS[end](self)
            self.cluster.advance(45)  # gossip refuses the node's ID under a new name until the old one has failed
            self.machine.configuration |= {"node_name": name} | ({"retry_join": []} if end == "kill" else {})
            self.machine.start(address)
            self.cluster.advance(15)
            self.assertSame(before, self.shown())
            self.fire("new")
            self.cluster.advance(1)
            self.assertEqual(self.handled, ["new"])

    def test_stopped(self):
        """An agent shows the same local state after a stop and a start."""
        self.restart_in_all_ways("stop")

    def test_killed(self):
        """An agent shows the same local state after a crash and a start."""
        self.restart_in_all_ways("kill")

    def test_left(self):
        """An agent shows the same local state after it has left the cluster and started again."""
        self.restart_in_all_ways("leave")


@slow
class EventTests(RestartCase):
    """An event is delivered once."""

    def events(self):
        """Return the events that a watch in another process would get."""
        return self.ask(self.machine, "GET", "/v1/event/list")

    def test_crash_after_an_event(self):
        """
        An agent that is killed right after handling a user event neither handles nor lists that event again after its
        restart.
        """
        self.start()
        self.cluster.advance(5)
        self.fire("restart the agent")
        self.cluster.until(lambda: self.handled)
        self.cluster.advance(0.01)
        self.machine.kill()
        self.machine.start()
        self.cluster.advance(5)
        self.assertEqual((self.handled, self.events()), (["restart the agent"], []))

    def test_joined_by_another_agent(self):
        """An agent that has left and is joined again by the server gets no old user events, but handles new ones."""
        self.start()
        self.fire("old")
        self.cluster.advance(10)
        ENDS["leave"](self)
        self.machine.configuration["retry_join"] = []
        self.machine.start()
        self.cluster.advance(1)
        self.ask(self.server, "PUT", "/v1/agent/join/10.0.1.1")
        self.cluster.advance(5)
        self.assertEqual(self.events(), [])
        self.fire("new")
        self.cluster.advance(1)
        self.assertEqual(self.handled, ["old", "new"])

    def test_missed_event(self):
        """An agent that has not left gets the events that were fired in its absence."""
        self.start()
        ENDS["leave"](self)
        self.machine.start()
        self.cluster.advance(5)
        self.machine.kill()
        self.fire("missed")
        self.cluster.advance(10)
        self.machine.configuration["retry_join"] = []
        self.machine.start()
        self.cluster.advance(5)
        self.assertEqual(self.handled, ["missed"])


@slow
class FirstResultTests(RestartCase):
    """The time between the start and the first result of a check."""

    def start_with_web(self, **more):
        """Start with one service, and wait for the result of its check."""
        self.web = {"name": "web", "port": 80, "check": {**CHECKS["tcp"][0], "timeout": "50s", **more}}
        self.start(services=[self.web])
        self.cluster.until(lambda: self.catalog().get("service:web", {}).get("Output"), 70)

    def statuses_after_restart(self, *seconds):
        """Restart, and return the catalog's status at these times."""
        self.machine.kill()
        self.machine.start()
        started, statuses = self.cluster.clock.now, []
        for one in seconds:
            self.cluster.clock.run_until(started + one)
            statuses.append(self.catalog()["service:web"]["Status"])
        return statuses

    def test_service_has_died(self):
        """
        After a restart, the catalog keeps a check's old status until the first result, and is critical within three
        seconds if that fails.
        """
        self.start_with_web()
        self.status = CRITICAL
        self.assertEqual(self.statuses_after_restart(1, 3), [PASSING, CRITICAL])

    def test_service_hangs(self):
        """
        If a check's first run after a restart takes 20 seconds, the catalog keeps the old status for ten seconds, and
        is then critical until the result arrives.
        """
        self.start_with_web()
        self.check_seconds = 20
        self.assertEqual(self.statuses_after_restart(9.5, 10.2, 21), [PASSING, CRITICAL, PASSING])

    def test_service_has_moved(self):
        """
        If a service restarts with another port, its check is critical until the first result, instead of keeping the
        old status.
        """
        self.start_with_web()
        self.web["port"] = 81
        self.assertEqual(self.statuses_after_restart(1, 3), [CRITICAL, PASSING])

    @slow
    def test_initial_status(self):
        """A new check with an initial status is not run early. A restart does not make a failing one pass."""
        start = CheckRunner.start  # its random delay could be short by chance
        self.patch(CheckRunner, "start", lambda runner, delay=None: start(runner, 30 if delay is None else delay))
        self.status = CRITICAL
        started = self.cluster.clock.now
        self.start_with_web(status=PASSING)
        self.assertGreater(self.runs[0][0] - started, 3)
        self.assertEqual(self.statuses_after_restart(1, 11), [CRITICAL, CRITICAL])

    def test_expired_ttl(self):
        """
        A TTL check that has expired while the agent was down becomes critical in the catalog within a second after the
        restart.
        """
        self.start(services=[{"name": "web", "check": {"ttl": "2s"}}])
        self.put("check/pass/service:web")
        self.machine.wall_offset = 60
        self.assertEqual(self.statuses_after_restart(0, 1), [PASSING, CRITICAL])

    @slow
    def test_rate(self):
        """
        The first runs of 400 TCP checks and 60 script checks all begin within four seconds, at most 220 and 25 a
        second. Fewer than 25 second runs begin in any second.
        """
        counts = {"tcp": 400, "script": 60}
        started = self.cluster.clock.now
        self.start(checks=[{"name": f"{kind} {n}", **CHECKS[kind][0]} for kind in counts for n in range(counts[kind])])
        self.cluster.advance(70)
        times = {}
        for time, name in self.runs:
            times.setdefault(name, []).append(int(time - started))
        for kind, most in ("tcp", 220), ("script", 25):
            first = Counter(one[0] for name, one in times.items() if name.startswith(kind))
            self.assertEqual((first.total(), max(first) <= 3, max(first.values()) <= most), (counts[kind], True, True))
        self.assertLess(max(Counter(one[1] for one in times.values()).values()), 25)
