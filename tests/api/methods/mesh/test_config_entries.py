"""Configuration entries that take long to write."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from txconsul.errors import InvalidRequest
from txconsul.records.codec.gohash import STEP_ELEMENTS, go_hash
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry, SourceIntention
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.system.scheduling.time_slices import TimeSlicer


def intentions(action: str, count: int) -> ConfigEntryRequest:
    """The writing of an entry with so many sources."""
    sources = tuple([SourceIntention(name=f"s{number}", action=action) for number in range(count)])
    return ConfigEntryRequest(datacenter="dc1", entry=ServiceIntentionsConfigEntry(name="web", sources=sources))


class LongWriteTests(SynchronousTestCase):
    """An entry of many parts is made ready in slices, between which others have their turn."""

    def setUp(self) -> None:
        """A server whose slices are one step long."""
        self.served = Served()
        self.served.context.slices = TimeSlicer(self.served.clock, 0.0, 0.001)

    def written(self) -> Any:
        """The entry as it is."""
        return self.served.store.config_entries.get("service-intentions", "web")

    def test_slices(self) -> None:
        """
        A large config entry is prepared over several turns, and a small one that is sent later is written before it.
        """
        long = self.served.call("ConfigEntry.Apply", intentions("allow", 5 * STEP_ELEMENTS))
        self.assertNoResult(long)
        short = self.served.call("ConfigEntry.Apply", intentions("deny", 1))
        self.served.clock.pump([0.001] * 7)
        self.assertTrue(self.successResultOf(short))
        self.assertEqual(len(self.written().sources), 1)
        self.assertNoResult(long)
        self.served.clock.pump([0.001] * 10)
        self.assertTrue(self.successResultOf(long))
        self.assertEqual(len(self.written().sources), 5 * STEP_ELEMENTS)
        self.assertEqual(self.written().hash, go_hash(self.written()))

    def test_sameAgain(self) -> None:
        """An entry that is equal to the stored one is not written again."""
        for _ in range(2):
            answer = self.served.call("ConfigEntry.Apply", intentions("allow", 2 * STEP_ELEMENTS))
            self.served.clock.pump([0.001] * 10)
            self.assertTrue(self.successResultOf(answer))
        self.assertEqual(len(self.served.consensus.proposed), 1)

    def test_refused(self) -> None:
        """A large config entry with an invalid action fails with C{InvalidRequest}, and nothing is proposed."""
        answer = self.served.call("ConfigEntry.Apply", intentions("perhaps", 2 * STEP_ELEMENTS))
        self.served.clock.pump([0.001] * 10)
        self.failureResultOf(answer, InvalidRequest)
        self.assertEqual(self.served.consensus.proposed, [])
