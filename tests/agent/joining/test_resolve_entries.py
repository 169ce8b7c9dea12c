"""The lookup of servers' RPC addresses before gossip has found any."""

from types import SimpleNamespace
from typing import Any
from weakref import ref

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.checks.programs import program_starter
from txconsul.agent.destination_worker import CHECK_SECONDS
from txconsul.agent.joining.discovery import Discovery
from txconsul.agent.joining.entry_lookups import EntryLookups
from txconsul.agent.joining.retry_join_setup import resolve_entries


class ResolveEntriesTests(SynchronousTestCase):
    """Providers that respond when the test says so."""

    def resolve(self, *entries: str, skip_slow: bool = False) -> Deferred[list[str]]:
        """Start the lookups, and let them become slow."""
        self.clock = Clock()
        self.asked: dict[str, Deferred[list[str]]] = {}
        self.patch(Discovery, "find", lambda _, entry: self.asked.setdefault(entry, Deferred()))
        configuration: Any = SimpleNamespace(plugins=(), ports=SimpleNamespace(server=8300))
        network: Any = SimpleNamespace(clock=self.clock)
        start = program_starter(network.clock)
        found = Deferred.fromCoroutine(
            resolve_entries(entries, configuration, network, start, keep_ports=False, skip_slow=skip_slow)
        )
        self.clock.advance(CHECK_SECONDS)
        return found

    def test_atOnce(self) -> None:
        """No lookup waits for another, and the addresses keep the order of the entries."""
        found = self.resolve("provider=a", "10.0.0.2:8301", "provider=b")
        self.asked["provider=b"].callback(["10.0.0.3"])
        self.asked["provider=a"].callback(["10.0.0.1"])
        self.assertEqual(self.successResultOf(found), ["10.0.0.1:8300", "10.0.0.2:8300", "10.0.0.3:8300"])

    def test_skipped(self) -> None:
        """With C{skip_slow}, a provider that hangs does not hold back the other addresses."""
        found = self.resolve("provider=a", "10.0.0.2", skip_slow=True)
        self.assertEqual((self.successResultOf(found), self.clock.getDelayedCalls()), (["10.0.0.2:8300"], []))

    def test_onlyEntry(self) -> None:
        """A slow provider is not skipped if there is no other address."""
        found = self.resolve("provider=a", skip_slow=True)
        self.asked["provider=a"].callback(["10.0.0.1"])
        self.assertEqual(self.successResultOf(found), ["10.0.0.1:8300"])

    def test_cancelled(self) -> None:
        """Cancelling ends the lookups and their timer."""
        found = self.resolve("provider=a")
        found.cancel()
        self.failureResultOf(found, CancelledError)
        self.assertEqual((self.asked["provider=a"].called, self.clock.getDelayedCalls()), (True, []))

    def test_freed(self) -> None:
        """The L{EntryLookups} object is freed as soon as the addresses are resolved, without the cycle collector."""
        started, addresses = [], EntryLookups.addresses
        self.patch(EntryLookups, "addresses", lambda lookups: started.append(ref(lookups)) or addresses(lookups))
        self.successResultOf(self.resolve("10.0.0.2"))
        self.assertEqual([lookups() for lookups in started], [None])


class EarlyJoinTests(SynchronousTestCase):
    def test_oneAtATime(self) -> None:
        """While a lookup hangs, a slow join of the other addresses is not started again."""
        clock, joins = Clock(), []
        entries = ["provider=a", "10.0.0.2"]
        EntryLookups(
            entries, lambda _: Deferred(), lambda found: joins.append(found) or Deferred(), clock, lambda _: None
        ).addresses()
        clock.pump([CHECK_SECONDS] * 3)
        self.assertEqual(joins, [["10.0.0.2"]])
