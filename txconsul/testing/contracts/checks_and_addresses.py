"""Tests that every provider of ICheckKind and of IAddressProvider must pass."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from functools import cached_property

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.python.failure import Failure
from zope.interface.verify import verifyObject

from txconsul.interfaces import IAddressProvider, ICheck, ICheckKind, INetwork
from txconsul.net.memory import MemoryNetwork
from txconsul.records.health import CRITICAL, PASSING, WARNING, CheckResult
from txconsul.testing.contracts.hosts import PATIENCE_SECONDS, SimulatedHosts

#: The timeout of the checks.
_TIMEOUT_SECONDS = 5.0


class _AgentAndServer(SimulatedHosts):
    """An agent's host, and at 10.0.0.2 the host of a server that its plugin asks."""

    def start_server(self, network: INetwork) -> None:
        """Start what the plugin asks, on a host with the address 10.0.0.2."""
        raise NotImplementedError

    def break_server(self) -> None:
        """Make the server fail. By default it is killed."""
        self.wire.hosts["server"].kill()

    @cached_property
    def _network(self) -> MemoryNetwork:
        self.start_server(self.wire.host("server", "10.0.0.2"))
        return self.wire.host("agent", "10.0.0.1")

    def _wait_for(self, deferred: Deferred[object], seconds: float = PATIENCE_SECONDS) -> object:
        """The result or the failure."""
        self.assertIsInstance(deferred, Deferred)
        outcomes: list[object] = []
        deferred.addBoth(outcomes.append)
        self.advance_until(lambda: outcomes, "the Deferred fires", seconds)
        return outcomes[0]


class CheckKindContract(_AgentAndServer):
    """
    Tests of an L{ICheckKind<txconsul.interfaces.ICheckKind>} and its checks, on a simulated network. Mix this into a
    trial test case, and define C{make_kind} and C{start_server}.

    @ivar options: those of a check that passes while the server runs.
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

    def _status(self, check: ICheck) -> str:
        outcome = self._wait_for(check.run(), _TIMEOUT_SECONDS + 1)
        if isinstance(outcome, Failure):
            return CRITICAL
        assert isinstance(outcome, CheckResult), f"{outcome!r} is not a CheckResult"
        self.assertIn(outcome.status, (PASSING, WARNING, CRITICAL))
        self.assertIsInstance(outcome.output, str)
        return outcome.status

    def test_interfaces(self) -> None:
        """A new check does nothing, since one is also made to validate a definition."""
        kind = self.make_kind()
        verifyObject(ICheckKind, kind)
        self.assertRegex(kind.name, r"\A\S+\Z")
        self.assertIsInstance(kind.runs_programs, bool)
        verifyObject(ICheck, self._make_check())
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_badOptions(self) -> None:
        """Invalid options raise C{ValueError}."""
        for options in self.bad_options:
            self.assertRaises(ValueError, self.make_kind().check, dict(options), _TIMEOUT_SECONDS, self._network)

    def test_followsServer(self) -> None:
        """The check passes each time while the server works, and not afterwards."""
        check = self._make_check()
        self.assertEqual([self._status(check), self._status(check)], [PASSING, PASSING])
        self.break_server()
        self.assertNotEqual(self._status(check), PASSING)

    def test_timeout(self) -> None:
        """A run ends with its timeout, also if no packet arrives."""
        check = self._make_check()
        self.wire.part(["agent"], ["server"])
        self._status(check)

    def test_stop(self) -> None:
        """A run can be cancelled. After C{stop}, no connection and no timer remains."""
        check = self._make_check()
        self._status(check)
        running = check.run()
        running.cancel()
        self._wait_for(running, 0)
        check.stop()
        self.assert_released()


class AddressProviderContract(_AgentAndServer):
    """
    Tests of an L{IAddressProvider<txconsul.interfaces.IAddressProvider>}, on a simulated network. Mix this into a trial
    test case, and define C{make_provider} and C{start_server}.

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
        lookup: Deferred[object] = self._provider.addresses(dict(self.settings), self._network)
        return lookup

    def test_interface(self) -> None:
        """The name is one word."""
        verifyObject(IAddressProvider, self._provider)
        self.assertRegex(self._provider.name, r"\A\S+\Z")

    def test_addresses(self) -> None:
        """Each call gives a list of the addresses, and leaves nothing open."""
        for _ in range(2):
            addresses = self._wait_for(self._look_up())
            assert isinstance(addresses, list), f"{addresses!r} is not a list"
            self.assertEqual(sorted(addresses), sorted(self.addresses))
        self.assert_released()

    def test_badSettings(self) -> None:
        """Invalid settings give C{ValueError}."""
        for settings in self.bad_settings:
            self.failureResultOf(maybeDeferred(self._provider.addresses, dict(settings), self._network), ValueError)

    def test_brokenServer(self) -> None:
        """Without its server, a lookup fails or finds nothing: earlier addresses are not cached."""
        self._wait_for(self._look_up())
        self.break_server()
        outcome = self._wait_for(self._look_up())
        self.assertTrue(isinstance(outcome, Failure) or outcome == [], outcome)

    def test_cancel(self) -> None:
        """A cancelled lookup ends at once, and leaves nothing open."""
        lookup = self._look_up()
        lookup.cancel()
        self._wait_for(lookup, 0)
        self.assert_released()
