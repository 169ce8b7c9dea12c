"""C{/v1/agent/join}, C{leave} and C{force-leave}."""

from typing import Any

from twisted.internet.defer import Deferred, fail, succeed
from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking
from txconsul.door.agent_context import AgentContext
from txconsul.errors import InvalidRequest


class Pools:
    """Pools that record the requests."""

    def __init__(self) -> None:
        self.asked: list[Any] = []
        self.refused: Exception | None = None

    def join(self, addresses: list[str], *, wan: bool) -> Deferred[int]:
        """Remember."""
        self.asked.append((addresses, wan))
        return succeed(1) if self.refused is None else fail(self.refused)

    def force_leave(self, name: str, *, wan: bool, prune: bool, was_missed: bool) -> Deferred[None]:
        """Remember."""
        self.asked.append((name, wan, prune))
        if self.refused is not None:
            raise self.refused
        return succeed(None)


class PoolsTests(SynchronousTestCase):
    """Requests that the gossip pools handle."""

    def setUp(self) -> None:
        self.asking = Asking()
        self.pools: Any = Pools()
        self.asking.served.context.agent = AgentContext(pools=self.pools)

    def put(self, path: str) -> tuple[int, bytes]:
        """Status and body."""
        answer = self.asking.ask("PUT", path)
        return answer.status, answer.body

    def test_join(self) -> None:
        """A join passes on the rest of the path as the address, and uses the WAN pool only if C{?wan} has a value."""
        for path, wanted in (
            ("10.0.0.1:8301", (["10.0.0.1:8301"], False)),
            ("10.0.0.1?wan", (["10.0.0.1"], False)),
            ("10.0.0.1?wan=1", (["10.0.0.1"], True)),
            ("[::1]:8302?wan=yes", (["[::1]:8302"], True)),
            ("a%20b/c", (["a b/c"], False)),
            ("", ([""], False)),
        ):
            self.assertEqual(self.put("/v1/agent/join/" + path), (200, b""))
            self.assertEqual(self.pools.asked.pop(), wanted)

    def test_forceLeave(self) -> None:
        """C{force-leave} treats C{?wan} and C{?prune} as true if they are present, unless their value is false."""
        for path, wanted in (
            ("a", ("a", False, False)),
            ("a?prune", ("a", False, True)),
            ("a.dc1?wan&prune=false", ("a.dc1", True, False)),
            ("", ("", False, False)),
        ):
            self.assertEqual(self.put("/v1/agent/force-leave/" + path), (200, b""))
            self.assertEqual(self.pools.asked.pop(), wanted)

    def test_refused(self) -> None:
        """
        A join or C{force-leave} that the pool refuses gets 500 with the reason. A join is also refused without a gossip
        pool, or with a partition.
        """
        self.pools.refused = InvalidRequest("nobody")
        for path in ("join/a", "force-leave/a"):
            self.assertEqual(self.put("/v1/agent/" + path), (500, b"nobody"))
        self.asking.served.context.agent = AgentContext()
        self.assertEqual(self.put("/v1/agent/join/a"), (500, b"this agent is in no gossip pool"))
        words = b'Invalid query parameter: "partition" - Partitions are a Consul Enterprise feature'
        self.assertEqual(self.put("/v1/agent/join/a?partition=b"), (400, words))

    def test_leave(self) -> None:
        """C{PUT /v1/agent/leave} gets 200 once the agent has left, and GET gets 405."""
        left: Deferred[None] = Deferred()
        self.asking.served.context.agent = AgentContext(leave=lambda: left)
        self.assertEqual(self.asking.ask("GET", "/v1/agent/leave").status, 405)
        left.callback(None)
        self.assertEqual(self.put("/v1/agent/leave"), (200, b""))
