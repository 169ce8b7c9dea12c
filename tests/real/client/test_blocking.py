"""The blocking client and the thread behind both clients, with a real agent."""

import asyncio
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any, assert_type

from tests.real.client.agent_case import AgentTestCase, RealConsul
from tests.waiting import DEADLINE_SECONDS
from txconsul.client import Blocking, BlockingClient, Client, Entry, Lock, LockLost
from txconsul.client.runtime.thread import thread_runtime

LOG = "txconsul.client"

if TYPE_CHECKING:

    async def _types(blocking: BlockingClient, client: Client) -> None:
        assert_type(blocking.kv.get("a"), Entry | None)
        assert_type(await client.kv.get("a"), Entry | None)
        assert_type(asyncio.run(client.kv.put("a", "1")), bool)
        assert_type(next(blocking.kv.watch("a")), Entry | None)
        assert_type(blocking.election("a").run(lambda lock: lock.wait_lost(1)), bool)
        blocking.kv.put("a", 1)  # type: ignore[arg-type]


#: A child uses its parent's client, and leaves its parent's lock alone.
_FORK = """
import os, sys, warnings
from txconsul.client import BlockingClient
warnings.simplefilter("ignore", DeprecationWarning)  # newer releases of Python warn of any thread
client = BlockingClient()
with client.lock("parent") as lock:
    child = os.fork()
    if not child:
        with client.lock("child"):
            print("child", lock.is_held, all(client.kv.put("b", "2") for _ in range(20)), flush=True)
    else:
        assert all(client.kv.put("a", "1") for _ in range(20)) and os.waitpid(child, 0)[1] == 0
        print("parent", lock.is_held, bool(client.kv.get("parent").session), bool(client.kv.get("child").session))
        print(sorted({"twisted", "asyncio", "cryptography", "ssl"} & set(sys.modules)))
"""

#: Interrupted while it waits for a lock.
_INTERRUPT = """
import os, signal, threading
from txconsul.client import BlockingClient

def interrupt():
    while len(client.request("GET", "/v1/session/list").json()) < 2:
        pass
    os.kill(os.getpid(), signal.SIGINT)

with BlockingClient() as client, client.lock("jobs"):
    try:
        threading.Thread(target=interrupt).start()
        with client.lock("jobs"):
            print("held twice")
    except KeyboardInterrupt:
        print("interrupted")
"""

#: Without the modules and calls that Windows lacks, and with a loop that cannot watch sockets, like its default one.
_PORTABLE = """
import asyncio, os, select, selectors, sys, time
sys.modules.update(dict.fromkeys(["fcntl", "grp", "pty", "pwd", "resource", "termios", "tty"]))
del os.register_at_fork, os.fork, select.poll, select.epoll, selectors.PollSelector
del time.clock_gettime, time.CLOCK_BOOTTIME
asyncio.SelectorEventLoop.add_reader = asyncio.SelectorEventLoop.add_writer = None
from txconsul.client import BlockingClient, Client

async def main():
    async with Client() as client, client.lock("jobs"), client.services.registered("web", 80, drain=0):
        print(await client.kv.put("a", "1"))

asyncio.run(main())
print(BlockingClient().kv.get("a").text)
"""


class BlockingTests(AgentTestCase):
    """Each test does several things, since an agent takes long to start."""

    def client(self) -> BlockingClient:
        """A client of the agent."""
        client = BlockingClient(self.address, environment={})
        self.addCleanup(client.close)
        return client

    def run_python(self, code: str) -> list[str]:
        """Run a program, and return its output."""
        program = self.run_program(sys.executable, "-c", code, env={"CONSUL_HTTP_ADDR": self.address})
        self.assertEqual(program.wait(), 0, program.output)
        return program.lines

    def test_threads(self) -> None:
        """
        Threads that share one client increment a counter under a lock without losing an update, and a watch in another
        thread ends when the client is closed. The closed client can still write and read a large value.
        """
        client = self.client()
        client.kv.put("count", "0")
        has_seen_all = threading.Event()

        def add(_: int) -> None:
            with client.lock("jobs"):
                entry = client.kv.get("count")
                assert entry is not None
                client.kv.put("count", str(int(entry.text) + 1))

        def watch() -> None:
            for entry in client.kv.watch("count"):
                if entry is not None and entry.text == "12":
                    has_seen_all.set()

        with ThreadPoolExecutor(5) as pool:
            watching = pool.submit(watch)
            try:
                list(pool.map(add, range(12)))
                self.assertTrue(has_seen_all.wait(DEADLINE_SECONDS))
            finally:
                client.close()
            watching.result(DEADLINE_SECONDS)
        self.assertTrue(client.kv.put("large", bytes(500_000)))
        self.assertEqual([len(entry.value) for entry in client.kv.get_all("large")], [500_000])

    def test_loss(self) -> None:
        """
        When a lock's key is deleted, C{wait_lost} returns true, and both C{check} and the end of the block raise
        L{LockLost}. An election that loses its key runs its function again with a new fencing token. A service is
        registered only within its C{registered} block.
        """
        client = self.client()
        with self.assertRaisesRegex(LockLost, "its key was deleted"), self.assertLogs(LOG), client.lock("jobs") as lock:
            lock.check()
            self.assertFalse(lock.wait_lost(0))
            client.kv.delete("jobs")
            self.assertTrue(lock.wait_lost(DEADLINE_SECONDS))
            self.assertRaises(LockLost, lock.check)
        tokens: list[int] = []

        def lead(lock: Lock[Blocking]) -> str:
            tokens.append(lock.fencing_token)
            if len(tokens) == 1:
                client.kv.delete("leader")
                lock.wait_lost(DEADLINE_SECONDS)
            return "done"

        with self.assertLogs(LOG):
            self.assertEqual(client.election("leader").run(lead), "done")
        self.assertEqual(len(set(tokens)), 2)
        with client.services.registered("web", 80, drain=0):
            self.assertEqual(list(self.ask("GET", "/v1/agent/services").json()), ["web-80"])
        self.assertEqual(self.ask("GET", "/v1/agent/services").json(), {})

    def test_processes(self) -> None:
        """
        The client works in a Python without the calls that Windows lacks, in a forked child, which does not hold its
        parent's lock, and when Ctrl-C interrupts the wait for a lock. No session is left. The blocking client loads
        neither Twisted nor asyncio.
        """
        self.assertEqual(self.run_python(_PORTABLE)[-2:], ["True", "1"])
        self.assertEqual(self.run_python(_FORK), ["child False True", "parent True True False", "[]"])
        self.assertEqual(self.run_python(_INTERRUPT), ["interrupted"])
        self.comes(lambda: self.ask("GET", "/v1/session/list").json(), [])

    def test_cancelledTask(self) -> None:
        """
        Cancelling a task just as its result arrives loses nothing: a watch yields that value again, no session is left
        behind, and the event loop reports no error.
        """
        client = Client(self.address, environment={})

        async def cancel_late(call: Any) -> None:
            # With an earlier result, the task would cancel itself in its only step, and asyncio would drop the value.
            task_waits = threading.Event()
            thread_runtime().submit(task_waits.wait)
            result = call()
            task = asyncio.create_task(result)
            asyncio.get_running_loop().call_soon(task_waits.set)
            result.addCallback(lambda _: task.cancel())
            with self.assertRaises(asyncio.CancelledError):
                await task

        async def main() -> None:
            asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
            async with client:
                entering = asyncio.create_task(client.lock("jobs").__aenter__())
                asyncio.get_running_loop().call_soon(entering.cancel)  # at its first await
                await asyncio.wait([entering])
                await client.kv.put("colour", "blue")
                watch = client.kv.watch("colour")
                await cancel_late(lambda: anext(watch))
                self.assertIsNotNone(await asyncio.wait_for(anext(watch), DEADLINE_SECONDS))
                await cancel_late(lambda: client.sessions.create(ttl=600))

        errors: list[object] = []
        asyncio.run(main())
        self.assertEqual(errors, [])
        self.comes(lambda: self.ask("GET", "/v1/session/list").json(), [])


class ConsulTests(RealConsul, BlockingTests):
    """The same with a real Consul."""
