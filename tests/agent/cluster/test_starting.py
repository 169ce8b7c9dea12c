"""Whole servers that start again, on a network in memory."""

import contextlib
from typing import Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.task import deferLater
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.agent.pools.pools import Pools
from txconsul.api.http.route_table import ROUTES
from txconsul.api.methods.all_methods import METHODS
from txconsul.errors import TxconsulError
from txconsul.raft.runner.startup import Startup
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.query import ITSELF
from txconsul.records.raft.status import RaftStats
from txconsul.testing import MemoryCluster

#: A service that stays in use for as long as any test lasts.
WEB = {"name": "web", "port": 80, "check": {"id": "web", "name": "web", "ttl": "24h", "status": "passing"}}


class RestartTests(SynchronousTestCase):
    """A server that runs a service, on which a lock depends."""

    def setUp(self) -> None:
        self.cluster = MemoryCluster(configuration={"services": [WEB], "performance": {"raft_multiplier": 1}}).start()
        self.server = self.cluster["server1"]
        self.cluster.until(lambda: bool(self.ask("/v1/catalog/service/web")), 30)
        session = self.server.ask(
            "PUT", "/v1/session/create", {"LockDelay": "0s", "ServiceChecks": [{"ID": "web"}]}
        ).json()["ID"]
        self.assertEqual(self.server.ask("PUT", f"/v1/kv/lock?acquire={session}", "mine").text, "true")

    def ask(self, path: str) -> Any:
        """Return the server's answer."""
        return self.server.ask("GET", path).json()

    def test_slowPools(self) -> None:
        """The gossip pools open long after the election: the service stays in the catalog, and the lock is held."""
        before = self.ask("/v1/catalog/service/web")
        opened = Pools._open

        async def open_late(pools: Pools) -> None:
            await deferLater(self.cluster.clock, 30.0)  # type: ignore[arg-type]
            await opened(pools)

        self.patch(Pools, "_open", open_late)
        self.cluster.result(self.server.stop())
        self.server.start()
        self.cluster.until(lambda: self.server.leads, 20)
        self.cluster.advance(60.0)
        after = self.ask("/v1/catalog/service/web")
        self.assertEqual(after[0]["CreateIndex"], before[0]["CreateIndex"])
        self.assertIn("Session", self.ask("/v1/kv/lock")[0])
        self.server.ask("PUT", "/v1/agent/service/register", {"Name": "later"})
        self.cluster.advance(1.0)
        self.assertEqual(len(self.ask("/v1/catalog/service/later")), 1)


class LoadingTests(SynchronousTestCase):
    """A server that still reads its snapshot."""

    def setUp(self) -> None:
        self.patch(Startup, "run", lambda *_: Deferred())
        self.cluster = MemoryCluster(configuration={"kv_events": {"enabled": True}})
        self.server = self.cluster["server1"]
        self.server.start()
        self.cluster.advance(1)
        assert self.server.agent is not None
        self.door = self.server.agent.door

    def test_raftStats(self) -> None:
        """A server that still reads its snapshot tells the leader that it has no contact and no entries."""
        stats = self.cluster.result(maybeDeferred(self.door.call, "Status.RaftStats", DCSpecificRequest(), ITSELF))
        self.assertEqual(stats, RaftStats(last_contact="never", last_index=0, last_term=0, is_starting=True))

    def test_stop(self) -> None:
        """A server that still reads its snapshot stops without an error."""
        self.assertIsNone(self.cluster.result(self.server.stop()))

    def test_leave(self) -> None:
        """A server that still reads its snapshot can leave."""
        self.assertEqual(self.server.ask("PUT", "/v1/agent/leave").status, 200)

    @slow
    def test_everyMethod(self) -> None:
        """
        While a server reads its snapshot, each RPC method except C{Agent.Leave} returns a result or raises
        L{TxconsulError}, also for stale reads. No error is logged.
        """
        for name, method in METHODS.items():
            if name == "Agent.Leave":
                continue
            requests = [method.request()]
            if "allow_stale" in method.request.__struct_fields__:
                requests.append(replace(requests[0], allow_stale=True))
            for request in requests:
                with contextlib.suppress(TxconsulError):
                    self.cluster.result(maybeDeferred(self.door.call, name, request, ITSELF))
        self.assertEqual((self.flushLoggedErrors(), self.server.is_up), ([], True))

    @slow
    def test_everyRoute(self) -> None:
        """While a server reads its snapshot, no request to an HTTP route logs a traceback or stops the server."""
        for route in ROUTES:
            for verb in route.methods:
                if route.path != b"/v1/agent/leave":
                    self.server.request(verb.replace("*", "GET"), f"{route.path.decode()}?stale").addErrback(
                        lambda _: None
                    )
            self.cluster.advance(1)
        self.cluster.advance(30)
        self.assertEqual((self.flushLoggedErrors(), self.server.failure), ([], None))


class PreVoteTests(SynchronousTestCase):
    """A server that has lost the others."""

    @slow
    def test_term(self) -> None:
        """A server that has lost the others raises its term only if C{raft_prevote_disabled} is set."""
        for is_disabled in (False, True):
            cluster = MemoryCluster(3, configuration={"raft_prevote_disabled": is_disabled}).start()
            self.addCleanup(cluster.stop)
            cluster.advance(5)
            before, after = [], []
            for terms in (before, after):
                terms.append(int(cluster["server1"].ask("GET", "/v1/agent/self").json()["Stats"]["raft"]["term"]))
                if terms is before:
                    cluster["server2"].kill()
                    cluster["server3"].kill()
                    cluster.advance(60)
            self.assertEqual(after[0] > before[0], is_disabled)
