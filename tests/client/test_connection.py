"""Several agents, many watches, outages, and the end of a client."""

from functools import partial
from typing import Any

from twisted.internet.defer import Deferred

from tests import slow
from tests.client.simulated import ClientTestCase, Program
from txconsul.client import Client, Closed, Refused, Unreachable

LOG = "txconsul.client"


@slow
class FailoverTests(ClientTestCase):
    """A program that knows two client agents."""

    def setUp(self) -> None:
        super().setUp()
        self.first, self.second = agents = [self.cluster.add(server=False) for _ in range(2)]
        for agent in agents:
            agent.start()
        self.cluster.advance(5)
        addresses = [f"{agent.address}:8500" for agent in agents]
        self.client = Client(addresses, timeout=5, network=self.program.network, environment={})
        self.server = self.cluster["server1"]

    def test_refusedConnection(self) -> None:
        """
        If the first agent refuses the connection, a write goes to the second. If both do, the error names both
        addresses.
        """
        self.first.kill()
        self.assertTrue(self.result(self.client.kv.put("colour", "blue"), 1))
        self.second.kill()
        error = self.assertRaises(Unreachable, self.result, self.client.kv.get("colour"))
        self.assertRegex(str(error), f"{self.second.address}:8500.*; .*{self.first.address}:8500")

    def test_hostWithoutPower(self) -> None:
        """If the first agent's host is silent, a write succeeds at the second agent before the 5 s timeout is over."""
        self.first.kill(silent=True)
        self.assertTrue(self.result(self.client.kv.put("colour", "blue"), 3.5))

    def test_writeIsNotRepeated(self) -> None:
        """A write without a response is an error, and the next one goes to the other agent."""
        self.result(self.client.kv.put("colour", "blue"))
        self.cluster.wire.cut([self.first.name], ["program"])
        error = self.assertRaises(Unreachable, self.result, self.client.kv.put("new", "1", cas=0))
        self.assertTrue(error.was_sent)
        self.assertEqual(self.server.ask("GET", "/v1/kv/new?raw").text, "1")
        self.assertTrue(self.result(self.client.kv.put("colour", "red"), 1))

    def test_readIsRepeated(self) -> None:
        """An agent that hangs, or has no server, does not fail a read."""
        self.result(self.client.kv.put("colour", "blue"))
        self.first.pause(8)
        self.assertIsNotNone(self.result(self.client.kv.get("colour"), 6))
        self.cluster.advance(10)
        self.cluster.part([self.second.name], ["server1"])
        self.assertIsNotNone(self.result(self.client.kv.get("colour"), 6))

    def test_queueReachesNextAgent(self) -> None:
        """Reads that wait for a connection while the first agent hangs still get to the second."""
        self.first.pause(60)
        reads = [self.client.kv.get("colour") for _ in range(40)]
        self.cluster.advance(6)
        self.assertEqual([self.successResultOf(read) for read in reads], [None] * 40)

    def test_staysAwayAfterOtherError(self) -> None:
        """
        After a write fails at the first agent because of a critical check there, the client uses the second agent, even
        five seconds later.
        """
        for agent, status in ((self.first, "critical"), (self.second, "passing")):
            agent.ask("PUT", "/v1/agent/check/register", {"Name": "disk", "TTL": "1h", "Status": status})
        create = partial(self.client.request, "PUT", "/v1/session/create", body=b'{"NodeChecks": ["disk"]}')
        self.assertRaises(Refused, self.result, create())
        self.cluster.advance(5)
        self.assertEqual(self.result(create()).status, 200)

    def test_watch(self) -> None:
        """If a watch's agent dies silently, the watch gets the next value from the other agent within 11 seconds."""
        watch = self.client.kv.watch("colour")
        self.result(anext(watch))
        following = anext(watch)
        self.cluster.advance(1)
        self.first.kill(silent=True)
        self.server.ask("PUT", "/v1/kv/colour", "blue")
        self.assertIsNotNone(self.result(following, 11))

    def test_lock(self) -> None:
        """A lock outlives the agent at which it was acquired, and that agent's node."""
        lock = self.client.lock("jobs")
        self.result(lock.__aenter__())
        self.first.kill(silent=True)
        self.cluster.advance(120)
        self.assertEqual(len(self.server.ask("GET", "/v1/health/state/critical").json()), 1)
        self.assertTrue(lock.is_held)
        self.result(lock.__aexit__(None, None, None))
        self.assertEqual(self.server.ask("GET", "/v1/session/list").json(), [])

    def test_services(self) -> None:
        """
        While the first agent is down, discovery works, but a registration fails instead of going to the second agent,
        where the instance would get the wrong node's address.
        """
        self.first.kill()
        self.assertEqual(self.result(self.client.services.healthy("web")), [])
        self.assertRaises(Unreachable, self.result, self.client.services.register("web", 80))
        self.assertEqual(self.second.ask("GET", "/v1/agent/services").json(), {})


@slow
class ServerFailoverTests(ClientTestCase):
    """A program that knows three servers, of which the first is the leader."""

    servers = 3
    # A query without a leader must outlast the longest election, whatever the seed.
    configuration = {"performance": {"rpc_hold_timeout": "20s"}}

    def setUp(self) -> None:
        super().setUp()
        self.first, *self.others = servers = sorted(self.cluster.servers, key=lambda server: not server.leads)
        addresses = [f"{server.address}:8500" for server in servers]
        self.client = Client(addresses, network=self.program.network, environment={})

    def waiting(self, **options: Any) -> Deferred[Any]:
        """Start a watch, and return its next value."""
        watch = self.client.kv.watch("colour", **options)
        self.result(anext(watch))
        following = anext(watch)
        self.cluster.advance(1)
        return following

    def test_cutOff(self) -> None:
        """A watch leaves a server that still responds, but is cut off from the others."""
        following = self.waiting()
        self.cluster.part([self.first.name], [server.name for server in self.others])
        self.cluster.advance(20)
        self.others[0].ask("PUT", "/v1/kv/colour", "blue")
        self.assertEqual(self.result(following, 5).text, "blue")

    def is_first_asked(self) -> bool:
        """Return whether the client sends a read to the first server, which it cannot reach from now on."""
        self.cluster.part(["program"], [self.first.name])
        reading = self.client.kv.get("colour")
        self.cluster.advance(1)
        return not reading.called

    def test_returnsAfterElection(self) -> None:
        """A server that knew no leader for a moment is asked first again when it has one."""
        self.waiting()
        self.cluster.part([self.first.name], [server.name for server in self.others])
        self.cluster.advance(12)
        self.cluster.mend()
        self.cluster.advance(10)
        self.assertTrue(self.is_first_asked())

    def test_returnsAfterFailedWrite(self) -> None:
        """A server that failed a write for lack of a leader is asked first again when it has one."""
        self.cluster.part([self.first.name], [server.name for server in self.others])
        self.assertRaises(Refused, self.result, self.client.kv.put("colour", "blue"))
        self.cluster.mend()
        self.cluster.advance(30)
        self.assertTrue(self.is_first_asked())

    def test_staysAwayWithoutLeader(self) -> None:
        """The client does not return to a server that is still cut off."""
        self.waiting()
        self.cluster.part([self.first.name], [server.name for server in self.others])
        self.cluster.advance(30)
        self.assertFalse(self.is_first_asked())

    def test_closeEndsProbes(self) -> None:
        """A closed client does not go on probing the server that it has left."""
        self.waiting().addErrback(lambda failure: failure.trap(StopAsyncIteration))
        self.cluster.part([self.first.name], [server.name for server in self.others])
        self.cluster.advance(12)
        self.result(self.client.close())
        self.cluster.advance(0.1)
        self.assertEqual(self.program.network.clock.getDelayedCalls(), [])

    def test_othersAreDown(self) -> None:
        """A watch returns to the server without a leader if no other responds, and goes on when that has one again."""
        following = self.waiting()
        with self.assertNoLogs(LOG):
            for server in self.others:
                server.kill()
            self.cluster.advance(11)
            self.others[0].start()
            self.cluster.until(self.cluster.leader)
            self.first.ask("PUT", "/v1/kv/colour", "blue")
            self.assertEqual(self.result(following, 5).text, "blue")

    def test_staleWatchStays(self) -> None:
        """A watch that needs no leader goes on waiting at the only server that is left."""
        following = self.waiting(consistency="stale")
        with self.assertNoLogs(LOG):
            for server in self.others:
                server.kill()
            self.cluster.advance(30)
        self.assertNoResult(following)


class QueueTests(ClientTestCase):
    """A program has more requests than connections, and a timeout of five seconds."""

    def test_hangingAgent(self) -> None:
        """
        If the agent hangs, all 50 writes fail within the timeout. The 34 that got none of the 16 connections are marked
        as not sent.
        """
        self.result(self.client.kv.get("colour"))
        self.cluster["server1"].pause(60)
        writes = [self.client.kv.put(f"key{number}", "1") for number in range(50)]
        self.cluster.advance(5.1)
        errors = [self.failureResultOf(write, Unreachable).value for write in writes]
        self.assertEqual([error.was_sent for error in errors[16:]], [False] * 34)

    def test_remainingTime(self) -> None:
        """A request that gets its connection late has only the rest of its time."""
        self.cluster["server1"].pause(60)
        reads = [self.client.kv.get("colour") for _ in range(16)]
        self.cluster.advance(2)
        reads.append(self.client.kv.get("colour"))
        self.cluster.advance(4.9)
        self.assertNoResult(reads[-1])
        self.cluster.advance(0.2)
        for read in reads:
            self.failureResultOf(read, Unreachable)

    def test_movingQueue(self) -> None:
        """
        Queued writes all succeed while the agent keeps responding, although the last one waits longer than the timeout.
        """
        self.cluster["server1"].disk.sync_seconds = lambda: 1.5
        writes = [self.client.kv.put(f"key{number}", "1") for number in range(80)]
        self.cluster.advance(6)
        self.assertNoResult(writes[-1])
        self.assertEqual([self.result(write) for write in writes], [True] * 80)

    def test_queueOfRefusals(self) -> None:
        """A write is still sent after it has waited longer than the timeout behind requests that the agent refuses."""
        index = self.cluster["server1"].ask("GET", "/v1/kv/missing").headers["x-consul-index"]
        reads = [self.client.request("GET", f"/v1/kv/missing?index={index}&wait=2s") for _ in range(64)]
        for read in reads:
            read.addErrback(lambda failure: failure.trap(Refused))
        self.assertTrue(self.result(self.client.kv.put("colour", "blue")))


class WatchTests(ClientTestCase):
    """One server."""

    def waiting(self, key: str) -> Deferred[Any]:
        """A watch that waits for its second value."""
        watch = self.client.kv.watch(key)
        self.result(anext(watch))
        return anext(watch)

    @slow
    def test_many(self) -> None:
        """With more watches than the agent allows connections, writes and renewals go on, and each sees its change."""
        lock = self.client.lock("jobs", ttl=10)
        self.result(lock.__aenter__())
        with self.assertNoLogs(LOG):
            waiting = [self.waiting(f"key{number}") for number in range(300)]
            self.cluster.advance(11)
            self.assertLess(len(self.program.network.streams), 180)
            for number in range(300):
                self.result(self.client.kv.put(f"key{number}", "1"), 0.1)
            self.cluster.advance(4)
        self.assertEqual({self.successResultOf(one).text for one in waiting}, {"1"})
        self.assertTrue(lock.is_held)
        self.result(lock.__aexit__(None, None, None))

    def test_afterRestart(self) -> None:
        """However long the agent was gone, a watch goes on within seconds. The failure is not logged each time."""
        waiting = self.waiting("colour")
        with self.assertLogs(LOG, "WARNING") as logs:
            self.cluster["server1"].kill()
            self.cluster.advance(300)
            self.cluster.start()
            self.cluster["server1"].ask("PUT", "/v1/kv/colour", "blue")
            self.result(waiting, 4)
        self.assertLess(len(logs.output), 5)

    def test_afterCut(self) -> None:
        """
        A watch goes on within seconds after an outage, even if nothing tells the program that its connection is gone.
        """
        waiting = self.waiting("colour")
        self.cluster.advance(1)
        with self.assertLogs(LOG, "WARNING"):
            self.cluster["server1"].kill(silent=True)
            self.cluster.advance(20)
            self.cluster.start()
            self.cluster["server1"].ask("PUT", "/v1/kv/colour", "blue")
            self.result(waiting, 10)

    def test_close(self) -> None:
        """
        Closing the client ends its waiting and idle watches, fails a wait for a lock with L{Closed}, and closes its
        connections. The client can be used again afterwards.
        """
        held = Program(self.cluster, "other").client.lock("jobs")
        self.result(held.__aenter__())
        idle = self.client.kv.watch("idle")
        self.result(anext(idle))
        waiting, acquiring = self.waiting("colour"), self.start(self.client.lock("jobs").__aenter__())
        self.cluster.advance(1)
        self.result(self.client.close(), 1)
        self.failureResultOf(waiting, StopAsyncIteration)
        self.failureResultOf(anext(idle), StopAsyncIteration)
        self.failureResultOf(acquiring, Closed)
        self.assertEqual(len(self.cluster["server1"].ask("GET", "/v1/session/list").json()), 1)
        self.cluster.advance(1)
        self.assertEqual(list(self.program.network.streams), [])
        self.assertIsNone(self.result(anext(self.client.kv.watch("colour"))))
        self.result(held.__aexit__(None, None, None))

    def test_permanentErrors(self) -> None:
        """Permanent errors of watches, locks and elections are raised at once, although their status is 500."""

        async def lead(lock: object) -> None:
            self.fail("elected")

        for attempt in (
            lambda: anext(self.client.services.watch("web", datacenter="nowhere")),
            lambda: self.client.lock("jobs", ttl=1, wait=60).__aenter__(),
            lambda: self.client.election("jobs", ttl=1).run(lead),
        ):
            self.assertEqual(self.assertRaises(Refused, self.result, attempt(), 10).status, 500)
