"""A healthy service is never deregistered, and a dead one always is: for each kind of check, with times up to hours."""

from itertools import permutations, product
from random import Random
from types import SimpleNamespace

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.local_agent import LocalAgent
from txconsul.agent.checks import check_types
from txconsul.agent.local.local_state import LocalState
from txconsul.agent.local.running_checks import CheckLimits
from txconsul.configuration.definitions.conversion import from_configuration
from txconsul.records.catalog.services import ServiceDefinition
from txconsul.records.health import CRITICAL, PASSING, CheckResult, HealthCheck

KINDS = {
    "docker": {"docker_container_id": "web", "args": ["true"]},
    "grpc": {"grpc": "web:1"},
    "h2ping": {"h2ping": "web:1"},
    "http": {"http": "http://web/"},
    "plugin": {"plugin": "redis"},
    "script": {"args": ["true"]},
    "tcp": {"tcp": "web:1"},
    "udp": {"udp": "web:1"},
}
#: The interval, the TTL and the time to deregistration in each order of size, with what happens after the definition.
TABLE = list(product(permutations((120, 900, 7200)), ("nothing", "reload", "restart", "register")))


def service(name, after=60, **check):
    return {"name": name, "check": {"id": name, "deregister_critical_service_after": f"{after}s", **check}}


class TimesTestCase(SynchronousTestCase):
    """An agent in which each run of a check has the result C{status}."""

    def setUp(self):
        self.status, self.runs = CRITICAL, []
        check = SimpleNamespace(run=self.run_check, stop=lambda: None)
        self.patch(check_types, "_MAKERS", dict.fromkeys(check_types._MAKERS, lambda options: check))
        self.start()

    def run_check(self):
        self.runs.append(self.clock.seconds() - self.started_at)
        return CheckResult(status=self.status, output="ran")

    def start(self, services=()):
        agent = LocalAgent(limits=CheckLimits(scripts_local=True, scripts_remote=True))
        self.clock, self.own, self.started_at = agent.clock, agent.registrations, agent.clock.seconds()
        self.own.loader.load(services, ())
        self.own.startService()

    def reload(self, services):
        self.own.loader.reload(services, ())

    def register(self, services):
        for one in services:
            self.own.register_service(from_configuration(ServiceDefinition, one), "", True)

    def advance(self, seconds):
        """Let time pass, so that each delayed call runs when it is due."""
        end = self.clock.seconds() + seconds
        while (due := min(call.getTime() for call in self.clock.getDelayedCalls())) < end:
            self.clock.advance(max(due - self.clock.seconds(), 0))
        self.clock.advance(end - self.clock.seconds())


class TableTests(TimesTestCase):
    def define(self, interval, ttl, after, event):
        """Define a service for each kind of check in a new agent, and return their names."""
        services = [service(kind, after, interval=f"{interval}s", **KINDS[kind]) for kind in check_types._MAKERS]
        services.append(service("ttl", after, ttl=f"{ttl}s"))
        services += [service(f"alias-{kind}", after, alias_service=kind) for kind in ("tcp", "ttl")]
        self.start()
        (self.register if event == "register" else self.reload)(services)
        self.advance(50)
        if event != "nothing":
            {"reload": self.reload, "restart": self.start, "register": self.register}[event](services)
        return {one["name"] for one in services}

    @slow
    def test_healthy(self):
        """Healthy services stay, also if each update comes late in its TTL."""
        self.status = PASSING
        for (interval, ttl, after), event in TABLE:
            names = self.define(interval, ttl, after, event)
            for _ in range(8000 // (ttl - 51) + 1):
                self.advance(ttl - 51)
                self.assertEqual(set(self.own.services()), names, (interval, ttl, after, event))
                self.own.update_check("ttl", PASSING, "")

    @slow
    def test_dead(self):
        """
        For each kind of check and each combination of times, a failing service stays until its deregistration time is
        nearly over, and is gone one interval or TTL later.
        """
        for (interval, ttl, after), event in TABLE:
            names = self.define(interval, ttl, after, event)
            self.advance(after - 50)
            self.assertEqual(set(self.own.services()), names, (interval, ttl, after, event))
            self.advance(max(interval, ttl) + 100)
            self.assertEqual(self.own.services(), {}, (interval, ttl, after, event))


class EarlyRunTests(TimesTestCase):
    HOURLY = service("web", tcp="web:1", interval="1h", success_before_passing=3)

    def test_slowStart(self):
        """
        If an hourly check fails in its extra run right after it is defined, its output is shown, but neither its
        service nor an alias of it is deregistered before the check passes.
        """
        for define in (self.start, self.reload, self.register):
            self.start()
            self.status = CRITICAL
            define([self.HOURLY, service("alias", alias_service="web")])
            self.advance(15)
            self.assertEqual(self.own.checks()["web"].output, "ran")
            self.status = PASSING
            self.advance(3 * 3600)
            self.assertEqual([check.status for check in self.own.checks().values()], [PASSING, PASSING])

    def test_successesAfterFailure(self):
        """With C{success_before_passing} of 3, a check whose early run failed is still critical after two successes."""
        self.register([self.HOURLY])
        self.advance(15)
        self.status = PASSING
        self.advance(2 * 3600)
        self.assertEqual((len(self.runs), self.own.checks()["web"].status), (3, CRITICAL))

    def test_spread(self):
        """
        Sixty new hourly checks all run within 15 seconds, and their next runs are spread over all parts of the hour.
        """
        self.own.loader.reload((), [{"name": f"c{n}", "tcp": "web:1", "interval": "1h"} for n in range(60)])
        self.advance(3600)
        self.assertLess(self.runs[59], 15)
        self.assertEqual({time // 600 for time in self.runs[60:]}, set(range(6)))

    def test_initiallyPassing(self):
        """An hourly check with the initial status C{passing} gets no extra run in its first 15 seconds."""
        self.register([service("web", tcp="web:1", interval="1h", status=PASSING)])
        self.advance(15)
        self.assertEqual(self.runs, [])

    def test_changedByReload(self):
        """
        A failing service is still deregistered on time if a reload changes its check and the new check's early run
        fails too.
        """
        self.reload([service("web", tcp="web:1", interval="5s")])
        self.advance(40)
        self.reload([self.HOURLY])
        self.advance(55)
        self.assertEqual(self.own.services(), {})


class RegisteredAgainTests(TimesTestCase):
    def test_cleared(self):
        """
        Registering a critical service again stops its countdown to deregistration, and that of an alias of it, while no
        new failure is reported.
        """
        web = service("web", ttl="1h")
        self.register([web, service("alias", alias_service="web")])
        self.own.update_check("web", CRITICAL, "")
        self.register([web])
        self.advance(3000)
        self.assertEqual(set(self.own.services()), {"web", "alias"})

    def test_earlyRunIsNotPostponed(self):
        """
        A daily check runs once within 15 seconds of its first registration, although it is changed every three seconds.
        """
        for port in range(1, 6):
            self.register([service("web", tcp=f"web:{port}", interval="24h")])
            self.advance(3)
        self.assertEqual(len(self.runs), 1)

    def test_noBacklog(self):
        """Checks that were removed before their early run do not delay that of another."""
        for _ in range(150):
            self.register([service("job", args=["true"], interval="24h")])
            self.register([{"name": "job"}])
        self.register([service("web", args=["true"], interval="24h")])
        self.advance(15)
        self.assertEqual(self.own.checks()["web"].output, "ran")

    def test_deadAlias(self):
        """
        A service whose check is an alias of a missing service is deregistered on time, even if it was registered twice.
        """
        self.register([service("alias", alias_service="web")] * 2)
        self.advance(95)
        self.assertEqual(self.own.services(), {})


class MaintenanceTests(SynchronousTestCase):
    def test_countsAsFailure(self):
        """
        L{LocalState.has_failed} is true for a new maintenance check, but false for a critical HTTP check that has no
        result yet.
        """
        local = LocalState(0.0, False, Random(1))
        for kind in ("maintenance", "http"):
            local.add_check(HealthCheck(check_id=kind, type=kind, status=CRITICAL))
        self.assertEqual([local.has_failed("maintenance"), local.has_failed("http")], [True, False])
