"""A stored check that a restarted agent cannot run stays critical, and stays stored."""

from typing import Any

from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.local_agent import LocalAgent
from txconsul.agent.local.persistence import DefinitionFiles, PersistedCheck
from txconsul.agent.local.running_checks import CheckLimits
from txconsul.configuration.definitions.conversion import from_configuration
from txconsul.records.catalog.services import ServiceDefinition
from txconsul.records.health import CRITICAL, PASSING, HealthCheck

REAPED = {"deregister_critical_service_after": "1m"}
SCRIPT = {"id": "c", "args": ["true"], "interval": "1s", "status": PASSING, **REAPED}


class DisabledScriptTests(SynchronousTestCase):
    """The API has registered a script check, and the agent has restarted without C{enable_script_checks}."""

    def setUp(self) -> None:
        self.directory = self.mktemp()
        self.start(scripts=True)
        self.register("web", SCRIPT)
        self.register("alias", {"id": "alias", "alias_service": "web", **REAPED})
        self.own.stopService()
        self.events = self.enterContext(capturedLogs())
        self.start(scripts=False)

    def start(self, scripts: bool) -> None:
        """Start an agent in the data directory."""
        self.agent = LocalAgent(self.directory, limits=CheckLimits(scripts_local=True, scripts_remote=scripts))
        self.own = self.agent.registrations
        self.own.loader.load((), ())
        self.own.startService()
        self.addCleanup(self.own.stopService)

    def register(self, name: str, check: dict[str, Any]) -> None:
        """Register a service by the API."""
        self.own.register_service(from_configuration(ServiceDefinition, {"name": name, "check": check}), "", False)

    def test_critical(self) -> None:
        """
        A stored script check is critical while scripts are disabled, and its output names C{enable_script_checks}.
        """
        self.agent.clock.pump([1] * 15)
        check = self.own.checks()["c"]
        self.assertEqual((check.status, "enable_script_checks" in check.output), (CRITICAL, True))

    def test_logged(self) -> None:
        """At the start, one log line names the disabled script check and C{enable_script_checks}."""
        [line] = [line for line in map(formatEvent, self.events) if "check=c:" in line]
        self.assertIn("enable_script_checks", line)

    def test_notRun(self) -> None:
        """The program of a disabled script check is not run, also after a change of its service."""
        self.own.register_service(ServiceDefinition(name="web", tags=("new",)), "", False)
        self.agent.clock.pump([1] * 15)
        self.assertEqual(self.agent.programs.started, [])

    def test_notDeregistered(self) -> None:
        """A disabled script check has not failed, so neither it nor its alias deregisters a service."""
        self.agent.clock.pump([30] * 6)
        self.assertEqual(sorted(self.own.services()), ["alias", "web"])

    def test_enabledAgain(self) -> None:
        """A disabled script check runs again after a restart with scripts enabled."""
        self.own.stopService()
        self.start(scripts=True)
        self.agent.clock.advance(1)
        self.agent.programs.started[-1].ended.callback(0)
        self.assertEqual(self.own.checks()["c"].status, PASSING)

    def test_replaced(self) -> None:
        """A disabled script check can be replaced by a TTL check with the same ID, which can then pass."""
        self.register("web", {"id": "c", "ttl": "10s"})
        self.own.update_check("c", PASSING, "")
        self.assertEqual(self.own.checks()["c"].status, PASSING)

    def test_deregistered(self) -> None:
        """A disabled script check that is deregistered does not return after a restart."""
        self.own.deregister_check("c")
        self.own.stopService()
        self.start(scripts=False)
        self.assertNotIn("c", self.own.checks())


class UnusableCheckTests(SynchronousTestCase):
    def test_deleted(self) -> None:
        """A stored check without an ID, or of a service that is gone, is deleted. That of the node stays."""
        directory = self.mktemp()
        files = DefinitionFiles(directory)
        for id, service in (("", ""), ("orphan", "gone"), ("node", "")):
            files.store_check(PersistedCheck(check=HealthCheck(check_id=id, service_id=service)))
        files.commit()
        own = LocalAgent(directory).registrations
        own.loader.load((), ())
        stored = [one.check.check_id for one in DefinitionFiles(directory).checks()]
        self.assertEqual(([*own.checks()], stored), (["node"], ["node"]))
