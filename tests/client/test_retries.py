"""A program leaves a lock or a registration while its agent is down."""

import logging
from unittest.mock import AsyncMock

from tests import slow
from tests.client.simulated import ClientTestCase, Program
from txconsul.basics.backoff import Backoff
from txconsul.client import Refused, retries
from txconsul.client.blocks import find_blocks
from txconsul.client.registration import Registration
from txconsul.testing import MemoryCluster


class OutageTestCase(ClientTestCase):
    """Ends blocks during an outage."""

    def setUp(self):
        super().setUp()
        self.server = self.cluster["server1"]

    def begin_outage(self):
        """Kill the agent."""
        self.server.kill()

    def leave_in_outage(self, *blocks):
        """Enter blocks, begin the outage, and leave them."""
        for block in blocks:
            self.result(block.__aenter__())
        self.cluster.advance(1)
        self.begin_outage()
        with self.assertLogs("txconsul.client", logging.WARNING):
            for block in blocks:
                self.result(block.__aexit__(None, None, None), 6)

    def timers(self):
        """Return the program's delayed calls."""
        self.cluster.advance(0.1)
        return self.program.network.clock.getDelayedCalls()


@slow
class ReleaseTests(OutageTestCase):
    """Locks and semaphores."""

    def assertFree(self, *locks):
        for lock in locks:
            self.result(lock.__aenter__())
            self.assertTrue(lock.is_held)
            self.result(lock.__aexit__(None, None, None))

    def test_free(self):
        """A lock and a semaphore that were left during an outage are free soon after it, without a lock delay."""
        self.leave_in_outage(self.client.lock("jobs", ttl=60), self.client.semaphore("imports", 1, ttl=3600))
        self.cluster.start()
        self.cluster.advance(6)
        self.assertFree(self.client.lock("jobs", wait=0), self.client.semaphore("imports", 1, wait=0))

    def test_longOutage(self):
        """A lock that was left during an outage of ten times its TTL is free soon after the agent returns."""
        self.leave_in_outage(self.client.lock("jobs", ttl=10))
        self.cluster.advance(100)
        self.cluster.start()
        self.cluster.advance(6)
        self.assertFree(self.client.lock("jobs", wait=0))

    def test_lastAttempt(self):
        """A program that ends just after the outage releases its lock when it closes the client."""
        self.patch(retries, "_PAUSES", Backoff(100, 100))
        self.leave_in_outage(self.client.lock("jobs", ttl=60))
        self.cluster.start()
        self.assertEqual(len(self.server.ask("GET", "/v1/session/list").json()), 1)
        self.result(self.client.close())
        self.assertEqual(self.server.ask("GET", "/v1/session/list").json(), [])

    def test_close(self):
        """A silent agent delays the closing of the client by one second, and no timer stays."""
        self.leave_in_outage(self.client.lock("jobs"), self.client.services.registered("web", 80))
        self.cluster.part(["program"], ["server1"])
        self.result(self.client.close(), 1.1)
        self.assertEqual(self.timers(), [])

    def test_refused(self):
        """A background retry stops after the first attempt if that is refused with a 403."""
        attempt = AsyncMock(side_effect=Refused(403, "Permission denied"))
        retries.retry_in_background(self.client._connection, attempt, 10)
        self.cluster.advance(20)
        self.assertEqual(attempt.call_count, 1)

    def test_givesUp(self):
        """The attempts end by themselves if the agent never returns."""
        self.leave_in_outage(self.client.lock("jobs", ttl=10))
        self.cluster.advance(20 + retries.OUTAGE_SECONDS + 6)
        self.assertEqual(self.timers(), [])


class CutLinkTestCase(OutageTestCase):
    """The agent keeps running, since one in memory forgets its instances at a restart."""

    def begin_outage(self):
        """Cut the program off. It has no connection, which could still deliver a request afterwards."""
        self.result(self.client.close())
        self.cluster.part(["program"], ["server1"])


class DeregistrationTests(CutLinkTestCase):
    """The instance C{web}."""

    def setUp(self):
        super().setUp()
        self.leave_in_outage(self.client.services.registered("web", 80, id="web", tags=["v1"], meta={"a": "b"}))

    def instances_after(self, succeed):
        """End the outage, and call a function with another client before the next attempt. Return the instances."""
        self.program.pause(30)
        self.cluster.mend()
        self.assertIn("web", self.server.ask("GET", "/v1/agent/services").json())
        succeed(Program(self.cluster, "successor").client)
        self.cluster.advance(40)
        return list(self.server.ask("GET", "/v1/agent/services").json())

    def test_repeated(self):
        """An instance whose block ended during an outage is deregistered once the agent is reachable again."""
        self.assertEqual(self.instances_after(lambda client: None), [])

    def test_otherDefinition(self):
        """
        The delayed deregistration spares an instance that another client has registered with the same ID and another
        port.
        """

        def succeed(client):
            self.result(client.services.register("web", 81, id="web", tags=["v1"], meta={"a": "b"}))

        self.assertEqual(self.instances_after(succeed), ["web"])

    def test_otherCheck(self):
        """
        The delayed deregistration spares an equal instance that another client has registered with a plain TTL check.
        """

        def succeed(client):
            self.result(client.services.register("web", 80, tags=["v1"], meta={"a": "b"}, check={"TTL": "1h"}))

        self.assertEqual(self.instances_after(succeed), ["web"])

    def test_otherName(self):
        """
        The delayed deregistration spares an instance that another program has registered with the same ID for another
        service.
        """

        def succeed(client):
            self.result(client.services.registered("shop", 80, id="web", tags=["v1"], meta={"a": "b"}, ttl=900).open())

        self.assertEqual(self.instances_after(succeed), ["web"])

    def test_otherBlocks(self):
        """
        The delayed deregistration removes its instance even while the program holds a lock and has another one
        registered.
        """
        self.cluster.mend()
        self.result(self.client.services.registered("db", 81, id="db").open())
        self.result(self.client.lock("jobs").__aenter__())
        self.cluster.advance(10)
        self.assertEqual(list(self.server.ask("GET", "/v1/agent/services").json()), ["db"])

    def test_otherAgent(self):
        """C{find_blocks} finds no registration for the address of an agent that the program does not use."""
        self.assertEqual(find_blocks(Registration, ["other:8500"]), [])

    def test_otherSimulation(self):
        """
        The delayed deregistration removes its instance even if another simulated cluster with the same addresses has an
        open registration of that ID.
        """
        other = self.enterContext(MemoryCluster())
        other.result(Program(other, "program").client.services.registered("web", 80, id="web").open())
        self.assertEqual(self.instances_after(lambda client: None), [])

    def test_openedAgain(self):
        """The delayed deregistration spares the instance if the program has registered it again meanwhile."""
        self.cluster.mend()
        again = self.client.services.registered("web", 80, id="web", tags=["v1"], meta={"a": "b"}, ttl=900)
        self.result(again.open())
        self.cluster.advance(40)
        self.assertEqual(list(self.server.ask("GET", "/v1/agent/services").json()), ["web"])


@slow
class WorkerTests(CutLinkTestCase):
    """The program has a lock file, as on a real host."""

    def leave_as_worker(self):
        """Leave a registration during an outage, and return it."""
        self.patch(Registration, "_is_simulated", lambda self: False)
        registration = self.client.services.registered("web", 80, id=f"web-{id(self)}")
        self.leave_in_outage(registration)
        return registration

    def instances_after_outage(self):
        self.cluster.mend()
        self.cluster.advance(10)
        return list(self.server.ask("GET", "/v1/agent/services").json())

    def test_onlyWorker(self):
        """Without another worker, the instance is deregistered."""
        self.leave_as_worker()
        self.assertEqual(self.instances_after_outage(), [])

    def test_otherWorkerDeregisters(self):
        """The deregistration is left to another worker that has begun it."""
        registration = self.leave_as_worker()
        last = registration._new_lock()
        self.addCleanup(last.close)
        self.assertTrue(last.join() and last.leave())
        self.assertEqual(self.instances_after_outage(), [registration.id])

    def test_successorInOtherProcess(self):
        """An equal instance stays if another process holds the workers' lock."""
        registration = self.leave_as_worker()
        successor = registration._new_lock()
        self.assertTrue(successor.join())
        self.addCleanup(successor.close)
        self.addCleanup(successor.leave)
        self.assertEqual(self.instances_after_outage(), [registration.id])
