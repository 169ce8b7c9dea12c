"""A reload or a repeated registration keeps the state of an unchanged check. Only a reload keeps its times."""

from abc import ABC, abstractmethod
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.local_agent import LocalAgent
from txconsul.agent.local.running_checks import CheckLimits
from txconsul.configuration.definitions.conversion import from_configuration
from txconsul.records.catalog.services import ServiceDefinition
from txconsul.records.health import CRITICAL, PASSING


class RunningState(ABC):
    """The tests for each way to define a service again."""

    def setUp(self: Any) -> None:
        """Start an agent."""
        self.directory = self.mktemp()
        self.agent = LocalAgent(self.directory, limits=CheckLimits(scripts_local=True, scripts_remote=True))
        self.own = self.agent.registrations
        self.own.loader.load((), ())
        self.own.startService()
        self.addCleanup(self.own.stopService)

    @abstractmethod
    def define(self, service: dict[str, Any]) -> None:
        """Define the only service."""

    def test_failureCount(self: Any) -> None:
        """
        Defining a service again does not reset its check's count of failures: the third failure in a row still makes it
        critical.
        """
        check = {"id": "c", "args": ["true"], "interval": "1s", "failures_before_critical": 3}
        statuses = []
        for exit_status in (0, 2, 2, 2):
            self.define({"name": "web", "check": check})
            self.agent.clock.advance(1)
            self.agent.programs.started[-1].ended.callback(exit_status)
            statuses.append(self.own.checks()["c"].status)
        self.assertEqual(statuses, [PASSING, PASSING, PASSING, CRITICAL])

    def test_maintenance(self: Any) -> None:
        """A service and its sidecar stay in maintenance mode when the service is defined again."""
        service = {"name": "web", "connect": {"sidecar_service": {}}}
        self.define(service)
        for id in self.own.services():
            self.own.set_service_maintenance(id, True, "", "")
        before = self.own.checks()
        self.define(service)
        self.assertEqual(self.own.checks(), before)


class ReloadTests(RunningState, SynchronousTestCase):
    """The service is in a configuration file."""

    def define(self, service: dict[str, Any]) -> None:
        """Reload."""
        self.own.loader.reload([service], [])

    def test_ttlDeadline(self) -> None:
        """
        A reload that changes a service's tags and its check's notes does not restart the check's TTL. A reload that
        changes the TTL itself does.
        """
        for ttl, status in (("10s", CRITICAL), ("11s", PASSING)):
            self.define({"name": "web", "check": {"id": "c", "ttl": "10s"}})
            self.own.update_check("c", PASSING, "")
            self.agent.clock.advance(9)
            self.define({"name": "web", "tags": ["new"], "check": {"id": "c", "ttl": ttl, "notes": "new"}})
            check = self.own.checks()["c"]
            self.assertEqual((check.status, check.notes, check.service_tags), (PASSING, "new", ("new",)))
            self.agent.clock.advance(1)
            self.assertEqual(self.own.checks()["c"].status, status)

    def test_storedState(self) -> None:
        """
        A reload keeps a TTL check's stored status and deadline: a restarted agent finds it passing until the original
        deadline, and critical after it.
        """
        service = {"name": "web", "check": {"id": "c", "ttl": "10m"}}
        self.define(service)
        self.own.update_check("c", PASSING, "")
        self.agent.wall += 500
        self.define(service)
        for seconds, status in ((599, PASSING), (599, PASSING), (601, CRITICAL)):
            restarted = LocalAgent(self.directory)
            restarted.wall += seconds
            restarted.registrations.loader.load([service], ())
            self.assertEqual(restarted.registrations.checks()["c"].status, status)

    def test_criticalSince(self) -> None:
        """Reloads do not postpone the deregistration of a service whose check stays critical."""
        service = {"name": "web", "check": {"ttl": "1s", "deregister_critical_service_after": "80s"}}
        for _ in range(3):
            self.define(service)
            self.agent.clock.pump([1, 29])
        self.assertEqual(self.own.services(), {})


class RegistrationTests(RunningState, SynchronousTestCase):
    """The service is registered by the HTTP API."""

    def define(self, service: dict[str, Any]) -> None:
        """Register, and replace the checks."""
        self.own.register_service(from_configuration(ServiceDefinition, service), "", True)

    def test_ttlDeadline(self) -> None:
        """
        Registering a service again keeps its TTL check passing and restarts the TTL, in the running agent and in the
        stored state.
        """
        service = {"name": "web", "check": {"id": "c", "ttl": "10s"}}
        self.define(service)
        self.own.update_check("c", PASSING, "fine")
        self.agent.clock.advance(9)
        self.agent.wall += 9
        self.define(service)
        restarted = LocalAgent(self.directory)
        restarted.wall += 18
        restarted.registrations.loader.load((), ())
        self.assertEqual(restarted.registrations.checks()["c"].status, PASSING)
        for seconds, status in ((9, PASSING), (1, CRITICAL)):
            self.agent.clock.advance(seconds)
            self.assertEqual(self.own.checks()["c"].status, status)

    def test_criticalSince(self) -> None:
        """Each repeated registration of a critical service restarts the time until it is deregistered."""
        service = {"name": "web", "check": {"ttl": "1s", "deregister_critical_service_after": "80s"}}
        for _ in range(3):
            self.define(service)
            self.agent.clock.pump([1, 29, 30])
            self.assertEqual(list(self.own.services()), ["web"])
        self.agent.clock.advance(30)
        self.assertEqual(self.own.services(), {})
