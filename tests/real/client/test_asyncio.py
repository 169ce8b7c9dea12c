"""The client in programs of asyncio, with a real agent and without Twisted's reactor."""

import asyncio
import sys
from importlib.util import find_spec
from unittest import SkipTest

from tests.real.client.agent_case import AgentTestCase, RealConsul
from tests.real.process import Process
from tests.waiting import DEADLINE_SECONDS
from txconsul.client import Client, Lock, LockLost, NotAcquired, Refused, Unreachable

LOG = "txconsul.client"


class AsyncioTests(AgentTestCase):
    """C{asyncio.run} in this process, whose reactor does not run."""

    def client(self) -> Client:
        """A client of the agent."""
        return Client(self.address, environment={})

    def test_tasks(self) -> None:
        """Results can be awaited, gathered, and given to tasks."""

        async def main() -> None:
            async with self.client() as client, asyncio.TaskGroup() as group:
                self.assertTrue(await client.kv.put("a", "1"))
                putting = group.create_task(client.kv.put("b", "2"))
                self.assertTrue(await putting)
                many = [client.kv.put(f"many/{number}", "x") for number in range(300)]
                self.assertTrue(all(await asyncio.gather(*many)))
                found = await asyncio.wait_for(client.kv.get_all("many/"), DEADLINE_SECONDS)
                self.assertEqual(len(found), 300)

        asyncio.run(main())

    def test_severalLoops(self) -> None:
        """A client can be used in one loop after the other."""
        client = self.client()

        async def put() -> bool:
            return await client.kv.put("a", "1")

        self.assertTrue(asyncio.run(put()))
        self.assertTrue(asyncio.run(put()))

    def test_timeout(self) -> None:
        """
        A watch whose wait was interrupted by C{asyncio.timeout} can be used again, and yields the next value of its
        key.
        """

        async def main() -> None:
            async with self.client() as client:
                watch = client.kv.watch("a")
                self.assertIsNone(await anext(watch))
                with self.assertRaises(TimeoutError):
                    async with asyncio.timeout(0.05):
                        await anext(watch)
                await client.kv.put("a", "1")
                entry = await anext(watch)
                assert entry is not None
                self.assertEqual(entry.text, "1")

        asyncio.run(main())

    def test_errors(self) -> None:
        """The client's errors are raised where the result is awaited."""

        async def main() -> None:
            async with self.client() as client:
                with self.assertRaises(Refused):
                    await client.request("GET", "/v1/nothing")
            with self.assertRaisesRegex(Unreachable, "/nowhere.sock: "):
                await Client("unix:///nowhere.sock", environment={}).kv.get("a")

        asyncio.run(main())

    def test_names(self) -> None:
        """Names of hosts are resolved by the loop."""

        async def main() -> list[str]:
            resolving = Client(environment={}).network.resolve_all("localhost")
            return await resolving.asFuture(asyncio.get_running_loop())

        self.assertIn("127.0.0.1", asyncio.run(main()))

    def test_lockLost(self) -> None:
        """
        If a lock's key is deleted while a task holds it, C{async with} raises L{LockLost}. The task is not left
        cancelled, and can go on using the client.
        """
        seen: list[Lock] = []

        async def main() -> None:
            async with self.client() as client:
                with self.assertRaisesRegex(LockLost, "its key was deleted"), self.assertLogs(LOG, "WARNING"):
                    async with client.lock("jobs") as lock:
                        seen.append(lock)
                        asyncio.get_running_loop().call_soon(client.kv.delete, "jobs")
                        await asyncio.Event().wait()
                task = asyncio.current_task()
                assert task is not None
                self.assertEqual(task.cancelling(), 0)
                await client.kv.put("after", "1")

        asyncio.run(main())
        self.assertFalse(seen[0].is_held)

    def test_lockEnteredTwice(self) -> None:
        """Of two tasks that enter one object at once, the second gets an error. The lock is free afterwards."""

        async def main() -> None:
            async with self.client() as client:
                lock = client.lock("jobs", wait=DEADLINE_SECONDS)

                async def work() -> None:
                    async with lock:
                        self.assertTrue(lock.is_held)

                first, second = await asyncio.gather(work(), work(), return_exceptions=True)
                self.assertEqual((first, str(second)), (None, "lock 'jobs' is in use already"))
                self.assertEqual((await client.request("GET", "/v1/session/list")).json(), [])
                await work()

        asyncio.run(main())

    def test_lockAndTimeout(self) -> None:
        """
        An C{asyncio.timeout} that expires while a lock is held raises C{TimeoutError} as usual, and releases the lock.
        Until then, a second attempt to get the lock raises L{NotAcquired}.
        """

        async def main() -> None:
            async with self.client() as client:
                with self.assertRaises(TimeoutError):
                    async with asyncio.timeout(None) as timeout, client.lock("jobs"):
                        with self.assertRaises(NotAcquired):
                            async with client.lock("jobs", wait=0.05):
                                self.fail("held twice")
                        timeout.reschedule(0)
                        await asyncio.Event().wait()
                async with client.lock("jobs", wait=DEADLINE_SECONDS) as lock:
                    self.assertTrue(lock.is_held)

        asyncio.run(main())


class ConsulTests(RealConsul, AsyncioTests):
    """The same with a real Consul."""


#: Run as a whole program: nothing has imported a reactor before.
_PROGRAM = """
import asyncio, sys
from txconsul.client import Client

async def main():
    async with Client() as client, client.lock("jobs") as lock:
        print(lock.is_held)

client = Client()
print(asyncio.run(client.kv.put("a", "1")), asyncio.run(client.kv.get("a")).text)
asyncio.run(main())
print("twisted.internet.reactor" in sys.modules)
"""

_PYTEST = """
import pytest
from txconsul.client import Client

@pytest.mark.asyncio
async def test_lock():
    async with Client() as client, client.lock("jobs") as lock:
        assert lock.is_held
"""


#: Twisted's coroutines and asyncio's tasks in each other.
_BOTH = """
import asyncio
from twisted.internet import asyncioreactor
asyncioreactor.install()
from twisted.internet.defer import Deferred, ensureDeferred
from twisted.internet.task import react
from txconsul.client import Client, LockLost

async def lose(client, name):
    try:
        async with client.lock(name):
            asyncio.get_running_loop().call_soon(client.kv.delete, name)
            await Deferred().asFuture(asyncio.get_running_loop()) if name == "task" else await Deferred()
    except LockLost as error:
        print(error)

async def task(client):
    await lose(client, "task")
    await ensureDeferred(lose(client, "inner")).asFuture(asyncio.get_running_loop())

async def main(reactor):
    client = Client()
    await lose(client, "coroutine")
    await Deferred.fromFuture(asyncio.ensure_future(task(client)))

react(main)
"""


class ProgramTests(AgentTestCase):
    """Whole programs."""

    def run_python(self, *arguments: str) -> Process:
        """Run a program of Python until its end."""
        program = self.run_program(sys.executable, *arguments, env={"CONSUL_HTTP_ADDR": self.address})
        self.assertEqual(program.wait(), 0, program.output)
        return program

    def test_withoutReactor(self) -> None:
        """
        An asyncio program can pass the client's results to C{asyncio.run} and hold a lock without importing Twisted's
        reactor.
        """
        self.assertEqual(self.run_python("-c", _PROGRAM).lines, ["True 1", "True", "False"])

    def test_asyncioReactor(self) -> None:
        """With Twisted on asyncio's loop, both kinds of coroutines are cancelled when they lose their lock."""
        lines = [line for line in self.run_python("-c", _BOTH).lines if "'" in line]
        self.assertEqual(
            lines, [f"lock '{name}' is lost: its key was deleted" for name in ("coroutine", "task", "inner")]
        )

    def test_pytest(self) -> None:
        """A test of pytest-asyncio can use the client."""
        if find_spec("pytest_asyncio") is None:
            raise SkipTest("there is no pytest-asyncio")
        (self.directory / "test_it.py").write_text(_PYTEST)
        self.assertIn("1 passed", self.run_python("-m", "pytest", "-q", "test_it.py").output)
