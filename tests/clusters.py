"""The base class of tests with a whole cluster in memory."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from txconsul.testing import MemoryAgent, MemoryCluster
from txconsul.testing.memory_agent import Body


class MemoryClusterTestCase(SynchronousTestCase):
    """@ivar cluster: the one that was started last."""

    def start(self, servers: int = 1, clients: int = 0, *, seconds: float = 0, **options: Any) -> MemoryCluster:
        """
        Start a cluster, which is stopped when the test ends.

        @param seconds: the time that passes once it has a leader, for example so that its agents register.
        @param options: for L{MemoryCluster}.
        """
        self.cluster = MemoryCluster(servers, clients, **options).start()
        self.addCleanup(self.cluster.stop)
        if seconds:
            self.cluster.advance(seconds)
        return self.cluster

    def ask(self, agent: MemoryAgent | str, method: str, path: str, body: Body = b"") -> Any:
        """Send an agent a request for a path below C{/v1/}, assert the status 200, and return the JSON or None."""
        asked = self.cluster[agent] if isinstance(agent, str) else agent
        response = asked.ask(method, f"/v1/{path}", body)
        self.assertEqual(response.status, 200, (path, response.text))
        return response.json() if response.body else None
