"""The indexes of an agent's services and checks."""

from __future__ import annotations

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.local.local_state import LocalCheck, LocalEntries
from txconsul.records.health import HealthCheck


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
