"""What a client agent tells systemd during an outage."""

from __future__ import annotations

from tests.agent.stored.restarting import RestartingTestCase
from txconsul.agent.environment import Environment
from txconsul.testing import memory_agent
from txconsul.testing.cache_disk import CacheDisk


class ReadinessTests(RestartingTestCase):
    def test_outage(self):
        """Without servers, it is ready only if it has stored data."""
        self.begin()
        self.authorize()
        self.cluster.advance(5)
        self.server.kill()
        states = []
        self.patch(memory_agent, "Environment", lambda **keys: Environment(**keys | {"notify": states.append}))
        for disk, expected in ((self.disk, ["READY=1"]), (CacheDisk(), [])):
            self.client.kill()
            states.clear()
            self.client.cache_disk = disk
            self.client.start()
            self.cluster.advance(5)
            self.assertEqual(states, expected)
