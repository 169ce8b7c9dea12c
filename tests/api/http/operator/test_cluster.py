"""Consul's answers about the configuration of autopilot."""

import json
from typing import Any

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking
from txconsul.leader.cluster_initialization import FirstWrites, autopilot_settings
from txconsul.metrics.jobs import Job
from txconsul.records.operator.autopilot import DEFAULT_AUTOPILOT, AutopilotConfig

PATH = "/v1/operator/autopilot/configuration"


class AutopilotTests(SynchronousTestCase):
    """C{/v1/operator/autopilot/configuration}."""

    def setUp(self) -> None:
        """A group that has a leader."""
        self.asking = Asking()
        self.begin(DEFAULT_AUTOPILOT)

    def begin(self, config: AutopilotConfig) -> None:
        """Elect a leader with this configuration."""
        served = self.asking.served
        FirstWrites(
            served.context,
            lambda: autopilot_settings(served.store, "dc1", config),
            Job("initialization", Clock().seconds),
        ).startService()

    def put(self, body: Any, query: str = "") -> tuple[int, bytes]:
        """Status and text of a change."""
        answer = self.asking.ask("PUT", PATH + query, body if isinstance(body, bytes) else json.dumps(body).encode())
        assert isinstance(answer.body, bytes)
        return answer.status, answer.body

    def test_beginning(self) -> None:
        """The first leader writes its configuration. Later leaders do not change it."""
        shown = self.asking.get(PATH)
        self.assertEqual((shown["LastContactThreshold"], shown["ServerStabilizationTime"]), ("200ms", "10s"))
        self.begin(AutopilotConfig())
        self.assertEqual(self.asking.get(PATH), shown)

    def test_noSettings(self) -> None:
        """Before the first leader has written the settings, a read waits for them for a while, and then fails."""
        asking = Asking()
        answer = asking.raw("GET", PATH)
        self.assertNoResult(answer)
        asking.served.clock.pump([0.5] * 20)
        self.assertEqual(self.successResultOf(answer).status, 500)

    def test_change(self) -> None:
        """
        An update of autopilot's configuration stores the given fields, and omitted ones get their defaults.
        C{ModifyIndex} grows, and C{CreateIndex} stays.
        """
        before = self.asking.get(PATH)
        self.assertEqual(self.put({"MinQuorum": 3, "LastContactThreshold": "1m", "CreateIndex": 9}), (200, b"true"))
        after = self.asking.get(PATH)
        self.assertEqual((after["MinQuorum"], after["LastContactThreshold"]), (3, "1m0s"))
        self.assertEqual((after["CleanupDeadServers"], after["CreateIndex"]), (True, before["CreateIndex"]))
        self.assertGreater(after["ModifyIndex"], before["ModifyIndex"])

    def test_checkAndSet(self) -> None:
        """With C{?cas}, a change needs the current index."""
        index = self.asking.get(PATH)["ModifyIndex"]
        self.assertEqual(self.put({}, f"?cas={index + 1}"), (200, b"false"))
        self.assertEqual(self.put({}, f"?cas={index}"), (200, b"true"))
        self.assertEqual(self.put({}, "?cas=x")[0], 400)

    def test_malformed(self) -> None:
        """An invalid body is refused, with the reason."""
        for body, word in (
            (b"", b"EOF"),
            (b"{", b"unexpected EOF"),
            ({"Colour": 1}, b'unknown field "Colour"'),
            ({"MaxTrailingLogs": -1}, b"MaxTrailingLogs"),
            ({"LastContactThreshold": "soon"}, b"invalid duration"),
        ):
            status, text = self.put(body)
            self.assertEqual(status, 400)
            self.assertTrue(text.startswith(b"Error parsing autopilot config: ") and word in text, text)
