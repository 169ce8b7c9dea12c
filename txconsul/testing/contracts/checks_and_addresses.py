"""Tests that every provider of ICheckKind and of IAddressProvider must pass."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cached_property
from unittest import SkipTest

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater
from twisted.python.components import proxyForInterface
from twisted.python.failure import Failure
from zope.interface.verify import verifyObject

from txconsul.agent.joining.discovery import SECONDS_MAX
from txconsul.interfaces import IAddressProvider, ICheck, ICheckKind, INetwork
from txconsul.providers.plugin_calls import start_call
from txconsul.records.health import CRITICAL, PASSING, WARNING, CheckResult
from txconsul.testing.clock import ProcessClock
from txconsul.testing.contracts.calling import call_now
from txconsul.testing.contracts.hosts import PATIENCE_SECONDS
from txconsul.testing.contracts.plugin_case import PluginCase, advancing_time

#: The timeout of the checks.
_TIMEOUT_SECONDS = 5.0


class _NetworkWithClock(proxyForInterface(INetwork)):  # type: ignore[misc]
    """A network with a clock of its own, to tell a plugin's timers from those of the test's server."""

    clock: ProcessClock | None = None

    def __init__(self, original: INetwork, clock: ProcessClock) -> None:
        self.original, self.clock = original, clock


class _AsksServer(PluginCase):
    """A plugin that may ask a server. On the simulated network, that has the address 10.0.0.2."""

    def start_server(self, network: INetwork) -> None:
        """Start the server that the plugin asks, if it asks one."""

    def break_server(self) -> None:
        """
        Make that fail what the plugin looks at: a server, a file or anything else. By default a simulated server is
        killed, and without one the test of failures is skipped.
        """
        server = self.wire.hosts.get("server")
        if server is None or not server.is_listening:
            raise SkipTest("define break_server to test a failure")
        server.kill()

    @cached_property
    def _network(self) -> INetwork:
        self.start_server(self.wire.host("server", "10.0.0.2") if self._real_clock is None else self.network)
        return _NetworkWithClock(self.network, self._plugin_clock) if self._real_clock is None else self.network

    async def _wait_for(self, call: Deferred[object], seconds: float = SECONDS_MAX) -> object:
        """Return the result or the failure of a call. Like an agent, cancel it after C{seconds}, and wait no longer."""
        ended: Deferred[list[object]] = Deferred()
        call.addBoth(lambda outcome: ended.callback([outcome]))
        late = Failure(TimeoutError(f"no result within {seconds:g} s; for threads or sockets, see make_network"))
        [outcome] = await ended.addTimeout(seconds, self.network.clock, lambda *_: [late])
        call.cancel()
        await deferLater(self.network.clock, 0)  # the plugin's function that has given the result returns first
        return outcome


class CheckKindContract(_AsksServer):
    """
    Tests of an L{ICheckKind<txconsul.interfaces.ICheckKind>} and its checks. Mix this into a trial test case, and
    define C{make_kind}, and C{start_server} or C{break_server}.

    @ivar options: those of a check that passes until C{break_server} is called.
    @ivar bad_options: options that must be refused.
    """

    options: Mapping[str, str] = {}
    bad_options: Sequence[Mapping[str, str]] = ()

    def make_kind(self) -> ICheckKind:
        """The plugin."""
        raise NotImplementedError

    def _make_check(self) -> ICheck:
        check: ICheck = self.make_kind().check(dict(self.options), _TIMEOUT_SECONDS, self._network)
        return check

    async def _run_once(self, check: ICheck) -> CheckResult:
        outcome = await self._wait_for(start_call(check.run), _TIMEOUT_SECONDS)
        if isinstance(outcome, Failure):
            return CheckResult(status=CRITICAL, output=repr(outcome.value))
        assert isinstance(outcome, CheckResult), f"{outcome!r} is not a CheckResult"
        self.assertIn(outcome.status, (PASSING, WARNING, CRITICAL))
        self.assertIsInstance(outcome.output, str)
        return outcome

    def test_interfaces(self) -> None:
        """A new check does nothing, since one is also made to validate a definition."""
        kind = self.make_kind()
        verifyObject(ICheckKind, kind)
        self.assertRegex(kind.name, r"\A\S+\Z")
        verifyObject(ICheck, self._make_check())
        self.assertEqual(self._plugin_clock.getDelayedCalls(), [], "pending timers")

    def test_badOptions(self) -> None:
        """Invalid options raise C{ValueError}."""
        for options in self.bad_options:
            self.assertRaises(ValueError, self.make_kind().check, dict(options), _TIMEOUT_SECONDS, self._network)

    @advancing_time
    async def test_followsServer(self) -> None:
        """The check passes each time while the server works, and not afterwards."""
        check = self._make_check()
        self.addCleanup(check.stop)
        for _ in range(2):
            result = await self._run_once(check)
            self.assertEqual(result.status, PASSING, result.output)
        self.break_server()
        self.assertNotEqual((await self._run_once(check)).status, PASSING)

    @advancing_time
    async def test_timeout(self) -> None:
        """While no packet arrives, the agent cancels a run at its timeout. Later the check passes again."""
        check = self._make_check()
        self.addCleanup(check.stop)
        self.wire.part(["test"], ["server"])
        await self._run_once(check)
        self.wire.mend()
        if self._real_clock is None:
            await deferLater(self.clock, PATIENCE_SECONDS)  # the check may pause before it connects again
        self.assertIn(PASSING, [(await self._run_once(check)).status for _ in range(2)])

    @advancing_time
    async def test_stop(self) -> None:
        """A run can be cancelled. After C{stop}, no connection and no timer of the check remains."""
        check = self._make_check()
        await self._run_once(check)
        start_call(check.run).addErrback(lambda _: None).cancel()
        call_now(check, "stop")
        self.assert_released()


class AddressProviderContract(_AsksServer):
    """
    Tests of an L{IAddressProvider<txconsul.interfaces.IAddressProvider>}. Mix this into a trial test case, and define
    C{make_provider}, and C{start_server} or C{break_server}.

    @ivar settings: valid settings.
    @ivar addresses: what the provider finds with them.
    @ivar bad_settings: settings that must be refused.
    """

    settings: Mapping[str, str] = {}
    addresses: Collection[str] = ()
    bad_settings: Sequence[Mapping[str, str]] = ()

    def make_provider(self) -> IAddressProvider:
        """The plugin."""
        raise NotImplementedError

    @cached_property
    def _provider(self) -> IAddressProvider:
        return self.make_provider()

    def _look_up(self) -> Deferred[object]:
        return start_call(self._provider.addresses, dict(self.settings), self._network)

    def test_interface(self) -> None:
        """The name is one word."""
        verifyObject(IAddressProvider, self._provider)
        self.assertRegex(self._provider.name, r"\A\S+\Z")

    @advancing_time
    async def test_addresses(self) -> None:
        """Each call gives a list of the addresses, and leaves nothing open."""
        for _ in range(2):
            addresses = await self._wait_for(self._look_up())
            assert isinstance(addresses, Iterable), f"{addresses!r} is not a list"
            self.assertEqual(sorted(addresses), sorted(self.addresses))
        self.assert_released()

    @advancing_time
    async def test_badSettings(self) -> None:
        """Invalid settings give C{ValueError}."""
        for settings in self.bad_settings:
            outcome = await self._wait_for(start_call(self._provider.addresses, dict(settings), self._network))
            self.assertTrue(isinstance(outcome, Failure) and outcome.check(ValueError), outcome)

    @advancing_time
    async def test_brokenServer(self) -> None:
        """Without its server, a lookup fails or finds nothing: earlier addresses are not cached."""
        await self._wait_for(self._look_up())
        self.break_server()
        outcome = await self._wait_for(self._look_up())
        self.assertTrue(isinstance(outcome, Failure) or not outcome, outcome)

    @advancing_time
    async def test_cancel(self) -> None:
        """A cancelled lookup leaves nothing open."""
        self._look_up().addErrback(lambda _: None).cancel()
        self.assert_released()
