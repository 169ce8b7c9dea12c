"""A server that was away for long."""

import json
import os
from pathlib import Path

from twisted.internet.task import Clock

from tests.agent.configuring import ConfigurationTestCase
from txconsul.agent.server.last_seen import WRITE_SECONDS, AwayTooLong, LastSeen, check_last_seen, last_seen_file
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.storage.disk_thread import Inline

WEEK = 7 * 24 * 3600.0


class LastSeenTests(ConfigurationTestCase):
    """The file with the time at which the server last ran."""

    def setUp(self) -> None:
        self.data = self.directory()

    def configuration(self, *flags: str, hcl: str = "") -> AgentConfiguration:
        """A server's."""
        return self.load("-server", f"-data-dir={self.data}", *flags, hcl=hcl)

    def test_noted(self) -> None:
        """A server writes the time at its start and every hour, until it stops."""
        clock = Clock()
        path = last_seen_file(self.configuration())
        assert path is not None
        service = LastSeen(path, lambda: 1000.5 + clock.seconds(), clock, Inline())
        service.startService()
        self.assertEqual(json.loads(path.read_bytes()), {"last_seen_unix": 1000})
        self.assertEqual(path.stat().st_mode & 0o777, 0o600)
        clock.advance(WRITE_SECONDS)
        self.assertEqual(json.loads(path.read_bytes()), {"last_seen_unix": 4600})
        service.stopService()
        self.assertEqual((clock.getDelayedCalls(), os.listdir(self.data)), ([], ["server_metadata.json"]))

    def test_checked(self) -> None:
        """A server that was away longer than C{server_rejoin_age_max} does not start. A first start is allowed."""
        check_last_seen(self.configuration(), WEEK)
        path = Path(self.data, "server_metadata.json")
        path.write_text('{"last_seen_unix": 1000}')
        check_last_seen(self.configuration(), 1000 + WEEK)
        error = self.assertRaises(AwayTooLong, check_last_seen, self.configuration(), 1001 + WEEK)
        self.assertIn("server_rejoin_age_max (168h0m0s). To start with this server's data, raise", str(error))
        configured = self.configuration(hcl='server_rejoin_age_max = "6h"')
        self.assertRaises(AwayTooLong, check_last_seen, configured, 1001 + 6 * 3600)
        check_last_seen(self.configuration(hcl='server_rejoin_age_max = "200h"'), 1001 + WEEK)

    def test_damaged(self) -> None:
        """
        If the file is damaged, its modification time is used to decide whether the server was away longer than a week.
        """
        path = Path(self.data, "server_metadata.json")
        for content in (b"", b"{", b"{}", b"null", bytes(30), b'{"\xff": 1}', b'{"last_seen_unix": "1"}'):
            path.write_bytes(content)
            os.utime(path, (1000, 1000))
            check_last_seen(self.configuration(), 1000 + WEEK)
            self.assertRaises(AwayTooLong, check_last_seen, self.configuration(), 1001 + WEEK)

    def test_nowhere(self) -> None:
        """Client agents and servers in development mode have no last-seen file, and the check lets the latter start."""
        self.assertIsNone(last_seen_file(self.load(f"-data-dir={self.data}")))
        self.assertIsNone(last_seen_file(self.load("-dev")))
        check_last_seen(self.load("-dev"), 0.0)

    def test_diskFails(self) -> None:
        """If the file cannot be written because its directory is missing, it is written at the next interval."""
        clock = Clock()
        path = Path(self.data, "absent", "server_metadata.json")
        service = LastSeen(path, clock.seconds, clock, Inline())
        service.startService()
        path.parent.mkdir()
        clock.advance(WRITE_SECONDS)
        self.assertTrue(path.exists())
        service.stopService()
