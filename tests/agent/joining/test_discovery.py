"""Addresses from programs and plugins; the plugin is the example of docs/extending/addresses.md."""

import os
import sys
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.internet.protocol import Factory
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase, TestCase
from zope.interface.verify import verifyObject

import twisted.plugins
from tests.agent.checks.peers import PeerCase
from tests.agent.joining.address_page import Page
from tests.agent.local_agent import NoNetwork, NoPrograms
from tests.extending_page import examples
from txconsul.agent.checks.programs import program_starter
from txconsul.agent.joining import discovery
from txconsul.agent.joining.discovery import CannotDiscover, Discovery, is_discovered, redact_entry
from txconsul.agent.joining.provider_plugins import find_provider
from txconsul.interfaces import IAddressProvider
from txconsul.system.process.plugin_loading import ADDRESS_PROVIDERS


def install(test: Any) -> None:
    """Install the plugin of the document for Twisted until the test ends."""
    directory = os.path.abspath(test.mktemp())
    os.makedirs(directory)
    with open(os.path.join(directory, "inventory_provider.py"), "w") as file:
        file.write(examples("addresses")[0])
    test.patch(twisted.plugins, "__path__", [*twisted.plugins.__path__, directory])
    test.addCleanup(sys.modules.pop, "twisted.plugins.inventory_provider", None)


class ExampleTests(PeerCase):
    """The example works as described."""

    async def test_asks(self) -> None:
        """
        The manual's example provider is found as a plugin and returns the addresses that an HTTP page lists. For the
        path C{/nothing}, it returns no addresses.
        """
        install(self)
        verifyObject(IAddressProvider, find_provider("inventory"))
        self.assertIn("inventory", ADDRESS_PROVIDERS.names())
        host, _, port = (await self.listen(Factory.forProtocol(Page))).partition(":")
        find = Discovery(self.network, program_starter(reactor)).find
        entry = f"provider=inventory endpoint=tcp:{host}:{port} path="
        self.assertEqual(await find(entry + '"/hosts?role=consul"'), ["10.0.0.1", "10.0.0.2:7"])
        self.assertEqual(await find(entry + "/nothing"), [])
        await self.settled()


class ProviderTests(SynchronousTestCase):
    """Providers that fail."""

    def setUp(self) -> None:
        """Create the example, on a network without other hosts."""
        install(self)
        self.clock = Clock()
        self.discovery = Discovery(NoNetwork(self.clock), NoPrograms().start)  # type: ignore[arg-type]

    def why(self, text: str) -> str:
        """Return why there are no addresses."""
        return self.failureResultOf(self.discovery.find(text), CannotDiscover).getErrorMessage()

    def test_refused(self) -> None:
        """
        A lookup fails with L{CannotDiscover} and the cause for a syntax error, a missing or unknown provider, a missing
        setting and a refused connection.
        """
        for text, why in (
            ("provider=", "discover: provider: missing value"),
            ("my_provider=x", "discover: no provider"),
            ("provider=cloud region=x", "discover: unknown provider cloud"),
            ("provider=inventory", "discover-inventory: endpoint is missing"),
        ):
            self.assertEqual(self.why(text), why)
        self.assertIn("refused", self.why("provider=inventory endpoint=tcp:h:1"))

    def test_noList(self) -> None:
        """A provider that returns no list is reported."""
        self.patch(find_provider("inventory"), "addresses", lambda *_: None)
        self.assertIn("returned NoneType, not a list", self.why("provider=inventory"))

    def test_silent(self) -> None:
        """A provider that does not respond is cancelled after a minute."""
        asked: list[Deferred[Any]] = []
        self.patch(find_provider("inventory"), "addresses", lambda *_: asked.append(Deferred()) or asked[-1])
        found = self.discovery.find("provider=inventory")
        self.clock.advance(59.9)
        self.assertNoResult(found)
        self.clock.advance(0.2)
        failure = self.failureResultOf(found, CannotDiscover)
        self.assertEqual(failure.getErrorMessage(), "discover-inventory: no response within 60 s")


class ProgramTests(TestCase):
    """Real programs."""

    def setUp(self) -> None:
        """Create the runner."""
        network: Any = NoNetwork(reactor)
        self.discovery = Discovery(network, program_starter(reactor))

    def script(self, *lines: str) -> str:
        """Return an entry that runs a shell script."""
        path = os.path.relpath(self.mktemp())  # the checkout's path may have a space
        with open(path, "w") as file:
            file.write("\n".join(lines))
        return f"exec=/bin/sh {path}"

    async def why(self, text: str) -> str:
        """Return why there are no addresses."""
        try:
            found = await self.discovery.find(text)
        except CannotDiscover as error:
            return str(error)
        raise AssertionError(f"found {found}")

    async def test_addresses(self) -> None:
        """
        An C{exec=} entry returns the IPv4 and IPv6 addresses that its program prints. They may be separated by any
        white space, be quoted, and have ports and zones.
        """
        entry = self.script(
            "echo 10.0.0.1 '\"10.0.0.2\"'", "echo fd00::1", "echo '[fd00::2]:7\tfe80::1%eth0' 10.0.0.3:7"
        )
        found = await self.discovery.find(entry + " ignored")
        self.assertEqual(found, ["10.0.0.1", "10.0.0.2", "fd00::1", "[fd00::2]:7", "fe80::1%eth0", "10.0.0.3:7"])

    async def test_failures(self) -> None:
        """An exit status other than 0, error output with status 0, no output, and invalid addresses are errors."""
        for lines, why in (
            (["echo no >&2", "echo 10.0.0.1", "exit 3"], "executable failed with exit code 3: no"),
            (["echo warning >&2", "echo 10.0.0.1"], "on running the executable. Details: warning"),
            (["echo"], "The executable printed none"),
            (["echo 10.0.0.1 db1"], "executable returned invalid IP address: db1"),
            (["echo '\"'"], "executable returned invalid IP address: "),
            (["kill -9 $$"], "executable was ended by a signal: "),
        ):
            self.assertIn(why, await self.why(self.script(*lines)))
        self.assertIn("no such file or directory", await self.why("exec=/no/such/program"))
        self.assertEqual(await self.why("exec= "), "exec= names no program")

    async def test_tooMuch(self) -> None:
        """A lookup fails if its program prints more than C{OUTPUT_BYTES_MAX} bytes."""
        self.patch(discovery, "OUTPUT_BYTES_MAX", 20)
        self.assertEqual(
            await self.why(self.script("echo 10.0.0.1 10.0.0.2 10.0.0.3")), "executable printed more than 20 bytes"
        )


class HangingTests(SynchronousTestCase):
    """Programs that do not end."""

    def setUp(self) -> None:
        """Create a simulated machine where no program ends by itself."""
        self.clock, self.programs = Clock(), NoPrograms()
        self.discovery = Discovery(NoNetwork(self.clock), self.programs.start)  # type: ignore[arg-type]

    def test_late(self) -> None:
        """A program that takes longer than a minute is killed."""
        found = self.discovery.find("exec=hosts now")
        self.clock.advance(60.0)
        failure = self.failureResultOf(found, CannotDiscover)
        self.assertEqual(failure.getErrorMessage(), "executable took longer than 60 s")
        self.assertTrue(self.programs.started[0].killed)
        self.assertEqual(self.programs.started[0].arguments, ["hosts", "now"])

    def test_lateExit(self) -> None:
        """The timeout is also reported if the killed program ends only later, as a real one does."""
        found = self.discovery.find("exec=hosts")
        self.patch(self.programs.started[0], "kill", lambda: None)
        self.clock.advance(60.0)
        self.assertIn("took longer than 60 s", self.failureResultOf(found, CannotDiscover).getErrorMessage())

    def test_brokenOff(self) -> None:
        """Cancelling a lookup kills its program and leaves no delayed call."""
        found = self.discovery.find("exec=hosts")
        found.cancel()
        self.failureResultOf(found)
        self.assertTrue(self.programs.started[0].killed)
        self.assertEqual(self.clock.getDelayedCalls(), [])


class DisplayTests(SynchronousTestCase):
    """Entries in logs."""

    def test_secrets(self) -> None:
        """
        L{redact_entry} hides the values of secret settings, quoted or not, and all settings of an entry that cannot be
        parsed. Addresses and other settings stay visible.
        """
        for text, shown in (
            ("10.0.0.1", "10.0.0.1"),
            ("exec=discover -q addrs provider=x secret=y", "exec=discover -q addrs provider=x secret=hidden"),
            ('provider=x password="a b" region=r', "provider=x password=hidden region=r"),
            ('provider=x password="a b', "provider=..."),
            ('provider=x  label_selector="app=a"', 'provider=x label_selector="app=a"'),
        ):
            self.assertEqual(redact_entry(text), shown)

    def test_kinds(self) -> None:
        """Entries that need a program or a provider are distinguished from addresses and names."""
        for text in ("exec=x", "provider=x", "tag=y provider=x"):
            self.assertTrue(is_discovered(text))
        for text in ("10.0.0.1", "provider.example.com", "my-exec"):
            self.assertFalse(is_discovered(text))
