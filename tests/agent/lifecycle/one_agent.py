"""An agent in a simulated network, with real files for its configuration and its data."""

import json
from dataclasses import replace
from pathlib import Path

from tests.agent.cluster.secured import LoggingTestCase
from tests.agent.damage import disk_agents
from txconsul.agent.environment import Environment
from txconsul.records.secure.invitation import Invitation
from txconsul.testing import MemoryCluster

#: For a client agent. No host of the simulated network has its address.
INVITATION = Invitation(
    addresses=("10.0.0.1:8300",),
    datacenter="dc1",
    domain="consul",
    fingerprint="0" * 64,
    role="client",
    secret="0" * 64,
)


class OneAgentTestCase(LoggingTestCase):
    """
    @ivar host: runs the agent, by default as the only server.
    @ivar notified: what the agent has told systemd.
    """

    def setUp(self):
        super().setUp()
        self.enterContext(disk_agents.without_threads())
        self.folder, self.cluster, self.notified = Path(self.mktemp()).absolute(), MemoryCluster(0), []
        self.host = disk_agents.DiskAgent(self.cluster, "one", "10.0.0.9", self.folder, server=True, datacenter="dc1")
        (self.host.inputs / "config").mkdir(parents=True)
        self.patch(disk_agents, "Environment", self._environment)
        self.settings = {"server": True, "bootstrap": True, "raft_logstore": {"wal": {"segment_size_mb": 1}}}
        self.addCleanup(self.stop)

    def _environment(self, *arguments, **keywords):
        return replace(Environment(*arguments, **keywords), notify=self.notified.append)

    def configure(self, **settings):
        """Change settings in the configuration file."""
        self.settings |= settings
        (self.host.inputs / "config/agent.json").write_text(json.dumps(self.settings))

    def begin(self, **settings):
        """Start the agent, and wait until it is ready."""
        self.configure(**settings)
        self.host.start()
        self.cluster.until(lambda: self.host.failure or (self.host.agent and self.host.agent.ready.called), 30)
        self.assertIsNone(self.host.failure)
        self.cluster.advance(1)

    def refusal(self, **settings):
        """Start the agent, and return the error with which it ends."""
        self.configure(**settings)
        self.host.start()
        self.cluster.until(lambda: not self.host.is_up, 10)
        return self.host.failure.getErrorMessage()

    def reload(self, **settings):
        """Change settings, and reload them."""
        self.configure(**settings)
        self.cluster.result(self.host.agent.reloading.reload())
        self.cluster.advance(1)

    def stop(self):
        """Stop the agent, and wait for its end."""
        self.cluster.result(self.host.stop(), 30)
