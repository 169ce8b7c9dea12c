"""Kinds of checks that are plugins: the example of docs/extending/checks.md."""

import os
import sys
from typing import Any

from twisted.internet.protocol import Factory
from twisted.plugin import getPlugins
from twisted.trial.unittest import SynchronousTestCase
from zope.interface.verify import verifyObject

import twisted.plugins
from tests.agent.checks.peers import PeerCase, Redis
from tests.agent.local_agent import LocalAgent
from tests.extending_page import examples
from txconsul.agent.checks.check_types import CheckEnvironment, UnsupportedCheck, find_plugin, make_check
from txconsul.agent.local.running_checks import CheckLimits
from txconsul.errors import BadRequest, InvalidRequest
from txconsul.interfaces import ICheck, ICheckKind
from txconsul.net.dialing import OutgoingTLS
from txconsul.records.agent import CheckDefinition
from txconsul.records.catalog.services import CheckType
from txconsul.records.health import CRITICAL, PASSING, CheckResult

SECOND = 1_000_000_000


def install(test: Any) -> None:
    """Put the plugin of the document where Twisted looks for plugins, until the test ends."""
    directory = os.path.abspath(test.mktemp())
    os.makedirs(directory)
    with open(os.path.join(directory, "redis_check.py"), "w") as file:
        file.write(examples("checks")[0])
    test.patch(twisted.plugins, "__path__", [*twisted.plugins.__path__, directory])
    test.addCleanup(sys.modules.pop, "twisted.plugins.redis_check", None)


class ExampleTests(PeerCase):
    """The example of the documentation works."""

    async def look(self, endpoint: str) -> CheckResult:
        """Run the check once."""
        definition = CheckType(plugin="redis", plugin_options={"endpoint": endpoint}, interval=SECOND)
        surroundings = CheckEnvironment(self.network, OutgoingTLS(), None, {})  # type: ignore[arg-type]
        check = make_check(definition, surroundings, 64)
        verifyObject(ICheck, check)
        result: CheckResult = await check.run()
        await self.settled()
        return result

    async def test_runs(self) -> None:
        """
        The documented Redis check passes if the server responds with C{+PONG}, and is critical if it responds with an
        error.
        """
        install(self)
        verifyObject(ICheckKind, find_plugin("redis"))
        host, _, port = (await self.listen(Factory.forProtocol(Redis))).partition(":")
        endpoint = f"tcp:{host}:{port}"
        self.assertEqual(await self.look(endpoint), CheckResult(status=PASSING, output="+PONG"))
        self.patch(Redis, "answer", b"-NOAUTH Authentication required.\r\n")
        result = await self.look(endpoint)
        self.assertEqual(result, CheckResult(status=CRITICAL, output="-NOAUTH Authentication required."))


class RegistrationTests(SynchronousTestCase):
    """Checks of plugins in an agent."""

    def setUp(self) -> None:
        """An agent."""
        install(self)
        self.agent = LocalAgent()
        self.addCleanup(self.agent.running.stop_all)

    def register(self, **more: Any) -> None:
        """Register a check of the example's kind."""
        definition = CheckDefinition(**{"name": "sessions", "plugin": "redis", "interval": SECOND, **more})
        self.agent.registrations.register_check(definition, "")

    def test_runs(self) -> None:
        """The check runs like others, and its type is the plugin's name."""
        self.register(plugin_options={"endpoint": "tcp:h:1"})
        check = self.agent.registrations.checks()["sessions"]
        self.assertEqual((check.type, check.status), ("redis", CRITICAL))
        self.agent.clock.advance(1)
        self.assertEqual(self.agent.network.dialled, ["tcp:h:1"])
        self.assertIn("refused", self.agent.registrations.checks()["sessions"].output)

    def test_output(self) -> None:
        """The size of the output is limited as for other checks."""
        self.register(plugin_options={"endpoint": "tcp:h:1"}, output_max_size=10)
        self.agent.clock.advance(1)
        output = self.agent.registrations.checks()["sessions"].output
        self.assertTrue(output.startswith("Connection ... (captured 10 of "), output)

    def test_refused(self) -> None:
        """
        A plugin's check is not registered if a required option is missing, the plugin is not installed, or the interval
        is 0.
        """
        error = self.assertRaises(BadRequest, self.register, plugin_options={})
        self.assertEqual(str(error), "Invalid check: redis: endpoint is missing")
        error = self.assertRaises(UnsupportedCheck, self.register, plugin="memcached")
        self.assertEqual(str(error), "no plugin for checks of the kind 'memcached' is installed")
        self.assertRaises(BadRequest, self.register, interval=0)
        self.assertEqual(self.agent.registrations.checks(), {})

    def test_runsPrograms(self) -> None:
        """A kind that can run programs is refused wherever scripts are."""
        kind = next(one for one in getPlugins(ICheckKind) if one.name == "redis")
        self.patch(kind, "runs_programs", True)
        options = {"endpoint": "tcp:h:1"}
        self.assertRaises(InvalidRequest, self.register, plugin_options=options)
        self.agent = LocalAgent(limits=CheckLimits(scripts_remote=True))
        self.addCleanup(self.agent.running.stop_all)
        self.register(plugin_options=options)
