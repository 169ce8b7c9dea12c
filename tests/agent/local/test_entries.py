"""The indexes of an agent's services and checks."""

from math import inf
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.local_agent import LocalAgent
from tests.counting import LineCounter
from txconsul.agent.local.local_state import LocalCheck, LocalEntries, LocalState
from txconsul.records.catalog.services import CheckType, ServiceDefinition
from txconsul.records.health import PASSING, HealthCheck


class EntriesTests(SynchronousTestCase):
    """L{LocalEntries}."""

    def test_likeSearch(self) -> None:
        """
        After random additions and removals, the lookups by ID in any letter case and by owner return what a full scan
        finds. Clearing the entries empties both indexes.
        """
        rng = Random(1)
        entries: LocalEntries[LocalCheck] = LocalEntries(lambda entry: entry.check.service_id)
        for _ in range(300):
            id, owner = rng.choice("aAbB"), rng.choice(("", "web", "db"))
            if rng.random() < 0.3:
                entries.pop(id, None)
            else:
                entries[id] = LocalCheck(HealthCheck(check_id=id, service_id=owner))
            self.assertCountEqual(
                entries.in_any_case(id), [entries[key] for key in entries if key.lower() == id.lower()]
            )
            self.assertCountEqual(
                entries.owned_by(owner), [entry for entry in entries.values() if entry.check.service_id == owner]
            )
        entries.clear()
        self.assertEqual((entries._by_lower_id, entries._by_owner), ({}, {}))

    def test_unsynced(self) -> None:
        """After random changes, also of replaced entries, L{LocalEntries.unsynced} equals a full scan, in its order."""
        rng = Random(1)
        entries: LocalEntries[LocalCheck] = LocalEntries(lambda entry: "")
        made = [LocalCheck(HealthCheck())]
        for _ in range(500):
            id, entry, choice = rng.choice("abcde"), rng.choice(made[-8:]), rng.random()
            if choice < 0.1:
                entries.pop(id, None)
            elif choice < 0.3:
                made.append(LocalCheck(HealthCheck(check_id=id)))
                entries[id] = made[-1]
            elif choice < 0.4:
                entry.deleted, entry.in_sync = True, False
            else:
                entry.in_sync = choice < 0.8
            self.assertEqual(
                [*entries.unsynced()], [key for key, one in entries.items() if one.deleted or not one.in_sync]
            )


class DeferredOutputTests(SynchronousTestCase):
    def test_likeSearch(self) -> None:
        """The next deadline is always the earliest of all checks, and outdated ones do not pile up."""
        rng = Random(1)
        local = LocalState(300, False, rng)
        for now in range(1000):
            id = rng.choice("abcde")
            if (entry := local.checks.get(id)) is None or rng.random() < 0.05:
                local.add_check(HealthCheck(check_id=id, status=PASSING))
            elif rng.random() < 0.3:
                local.check_synced(entry, entry.check, now)
            else:
                local.update_check(id, PASSING, str(now), now)
            local.wake(now)
            times = [one.deferred_until for one in local.checks.values() if one.deferred_until is not None]
            self.assertEqual(local.next_deadline(), min(times, default=None))
            self.assertGreater(min(times, default=inf), now)
            self.assertLessEqual(len(local._output_times), 10)


class CostTests(SynchronousTestCase):
    def lines(self, services: int) -> int:
        """Count the lines that register a service, pass its check and deregister it, also in the catalog."""
        agent, counter = LocalAgent(), LineCounter(("tests.", "twisted.internet"))
        self.addCleanup(agent.running.stop_all)
        agent.entropy.startService()
        registrations, check = agent.registrations, CheckType(ttl=10**12)
        for number in range(services):
            registrations.register_service(ServiceDefinition(name=f"s{number}", check=check), "", False)
        agent.clock.pump([0.1] * 5)
        self.assertEqual((agent.local.services.unsynced(), agent.local.checks.unsynced()), ({}, {}))
        with counter.counting():
            for change in (
                lambda: registrations.register_service(ServiceDefinition(name="web", check=check), "", False),
                lambda: registrations.update_check("service:web", PASSING, ""),
                lambda: registrations.deregister_service("web"),
            ):
                change()
                self.assertTrue(agent.local.checks.unsynced())
                agent.clock.pump([0] * 3)
                self.assertEqual(agent.local.checks.unsynced(), {})
        return counter.lines

    def test_constant(self) -> None:
        """A change runs about as many lines of code beside 100 services as beside one."""
        self.lines(1)  # compiles encoders
        self.assertLess(self.lines(100), self.lines(1) + 100)
