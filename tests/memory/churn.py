"""A cluster in memory, in which workloads create, use and delete objects, round after round."""

import json
from collections.abc import Callable, Sequence
from typing import Any

from twisted.internet.defer import Deferred

from tests.api.http.route_samples import path
from txconsul.net.http_client.http1 import Response
from txconsul.testing import MemoryAgent, MemoryCluster

Workload = Callable[["Churn"], object]


class Churn:
    """
    Runs rounds, and sends the requests of their workloads.

    @ivar entrances: get the requests in turn, each for one round.
    @ivar name: is new in each round. C{$} in a target or a body stands for it, unless a brace follows.
    @ivar agent: gets the requests of this round.
    @ivar used: the method and the target of each read of the last round, and of each write that has succeeded.
    @ivar departed: the parts of agents that have come and gone. They are kept, so that they do not count as garbage.
    @ivar visitors: the number of those agents.
    """

    #: For the methods of L{GRPCTestCase<tests.agent.grpc_services.calling.GRPCTestCase>}.
    tls = None

    def __init__(self, cluster: MemoryCluster, root: str, entrances: Sequence[MemoryAgent]) -> None:
        self.cluster = cluster
        self.root = root
        self.rounds = self.visitors = 0
        self.name = ""
        self.agent = entrances[0]
        self.used: set[tuple[str, str]] = set()
        self.departed: list[object] = []
        self.entrances = entrances
        self._drops: list[Callable[[], object]] = []

    def run_round(self, workloads: Sequence[Workload]) -> None:
        """Run each workload once."""
        self.agent = self.entrances[self.rounds % len(self.entrances)]
        self.rounds += 1
        self.name = f"x{self.rounds:05}"
        self.used.clear()
        for workload in workloads:
            workload(self)
            while self._drops:
                self._drops.pop()()
            self.cluster.advance(0.01)

    def fill(self, text: str) -> str:
        """Put the name of this round into a text."""
        return text.replace("${", "\0").replace("$", self.name).replace("\0", "${")

    def send(
        self, method: str, target: str, body: Any = b"", token: str | None = None, at: MemoryAgent | None = None
    ) -> Deferred[Response]:
        """Send a request, by default with the management token."""
        if not isinstance(body, bytes):
            body = self.fill(body if isinstance(body, str) else json.dumps(body))
        headers = {"X-Consul-Token": self.root if token is None else self.fill(token)}
        return (at or self.agent).request(method, path(self.fill(target)), body, headers)

    def ok(self, method: str, target: str, body: Any = b"", **more: Any) -> Any:
        """Send a request that must succeed, and return its JSON, or else its bytes."""
        response = self.cluster.result(self.send(method, target, body, **more))
        assert response.status == 200, (method, target, response.status, response.text)
        self.used.add((method, path(self.fill(target))))
        return (
            response.json() if "json" in response.headers.get("content-type", "") and response.body else response.body
        )

    def fails(self, method: str, target: str, body: Any = b"", **more: Any) -> None:
        """Send a request that must fail."""
        response = self.cluster.result(self.send(method, target, body, **more))
        assert response.status >= 400, (method, target, response.status, response.text)

    def read(self, *targets: str, **more: Any) -> None:
        """Send reads that must succeed."""
        for target in targets:
            self.ok("GET", target, **more)

    def wait(self, *targets: str, **more: Any) -> None:
        """Start three blocking queries for each target: one that a change ends, one with a timeout, and one to drop."""
        last = self.cluster.leader().agent.server.consensus.last_index
        for query in (f"index={last}", f"index={last}&wait=5ms", "index=999999999"):
            self.follow(*(f"{target}{'&' if '?' in target else '?'}{query}" for target in targets), **more)

    def follow(self, *targets: str, method: str = "GET", **more: Any) -> None:
        """Start reads without waiting for their responses. They are dropped after the workload."""
        for target in targets:
            self.used.add((method, path(target)))
            self.later(self.send(method, target, **more).addErrback(lambda _: None).cancel)
        self.cluster.advance(0.01)

    def later(self, drop: Callable[[], object]) -> None:
        """Call a function after the workload, to close a connection."""
        self._drops.append(drop)
