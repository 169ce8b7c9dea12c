"""The application and the callers of the page on web applications, with a real uvicorn and a real agent."""

import contextlib
import os
import re
import signal
import sys
import threading
from collections import Counter
from pathlib import Path

import httpx

from tests.real.client.agent_case import AgentTestCase, RealConsul
from tests.real.process import Process, until
from tests.waiting import DEADLINE_SECONDS
from txconsul.client import Client
from txconsul.client.web.httpx import ConsulTransport

PAGE = Path(__file__).resolve().parents[3] / "docs" / "web-applications.md"
APPLICATION, *CALLERS = re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)
#: Tells the test when a worker counts for the instance. A worker that ends waits for the agent on a busy machine, too.
_REPORT = """
from txconsul.client import Registration

async def report(self, enter=Registration.__aenter__):
    await enter(self)
    print(f"worker {os.getpid()} is registered\\n", end="")

Registration.__aenter__ = report

import txconsul.client.web.asgi
txconsul.client.web.asgi.DEREGISTER_SECONDS = 120
"""
#: Uvicorn without the pings of its workers. With a short limit it kills them on a busy machine. With a long one it
#: waits that long for a worker that ended just before the ping, and starts no other.
_UVICORN = """
import uvicorn.supervisors.multiprocess

uvicorn.supervisors.multiprocess.Process.ping = lambda *arguments, **keywords: True
uvicorn.main()
"""


class Callers:
    """
    A thread that sends one request after the other.

    @ivar method: of the next requests.
    @ivar responses: their number, by the process that sent them.
    """

    def __init__(self, agent: str) -> None:
        self.method = "POST"
        self.responses: Counter[int] = Counter()
        self.failures: list[str] = []
        self._transport = ConsulTransport(make_client=lambda: Client(agent, environment={}))
        self._http = httpx.Client(transport=self._transport, timeout=DEADLINE_SECONDS)
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._call)
        self._thread.start()

    def _call(self) -> None:
        while not self._stopping.wait(0.01):
            try:
                response = self._http.request(self.method, "http://web.service.consul/")
                self.responses[response.raise_for_status().json()["worker"]] += 1
            except Exception as error:
                self.failures.append(repr(error))

    def reach(self, workers: list[int]) -> None:
        """Wait for another response of one of these workers."""
        before = sum(self.responses[worker] for worker in workers)
        until(lambda: sum(self.responses[worker] for worker in workers) > before, lambda: repr(self.failures[-3:]))

    def stop(self) -> None:
        """Wait for the last response."""
        self._stopping.set()
        self._thread.join()
        self._http.close()


class UvicornTests(AgentTestCase):
    """The tests are long, since each start of a worker is expensive."""

    def serve(self, place: tuple[str, int], workers: int) -> Process:
        """Start the application, and wait for all its workers."""
        (self.directory / "main.py").write_text(APPLICATION + _REPORT)
        variables = {"CONSUL_HTTP_ADDR": self.address, "UVICORN_HOST": place[0], "UVICORN_PORT": str(place[1])}
        variables |= {"TMPDIR": str(self.directory)}
        flags = ("--workers", str(workers), "--no-access-log", "--timeout-keep-alive", "600")
        server = self.run_program(sys.executable, "-c", _UVICORN, "main:app", *flags, env=variables, process_group=0)

        def kill_workers() -> None:
            if server.popen.poll() is None:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(server.popen.pid, signal.SIGKILL)

        self.addCleanup(kill_workers)
        server.wait_for("is registered", times=workers)
        return server

    def workers(self, server: Process) -> list[int]:
        """The process IDs of all workers so far."""
        return [int(number) for number in re.findall(r"worker (\d+) is registered", server.output)]

    def instances(self) -> dict[str, int]:
        """The index at which each instance was registered."""
        entries = self.ask("GET", "/v1/catalog/service/web").json()
        return {entry["ServiceAddress"]: entry["CreateIndex"] for entry in entries}

    def start_callers(self, instances: int) -> Callers:
        """Send requests from now on."""
        self.comes(lambda: len(self.instances()), instances)
        callers = Callers(self.address)
        self.addCleanup(callers.stop)
        return callers

    def test_rollingRestart(self) -> None:
        """No POST fails while one instance after the other is stopped and started again."""
        first = self.own_address()
        second = next(place for place in iter(self.own_address, None) if place[1] != first[1])
        sizes = {first: 2, second: 1}
        servers = {place: self.serve(place, workers) for place, workers in sizes.items()}
        callers = self.start_callers(2)
        for place, workers in sizes.items():
            callers.reach(self.workers(servers[place]))
            servers[place].signal(signal.SIGTERM)
            servers[place].wait()
            self.assertNotIn("Traceback", servers[place].output)
            self.comes(lambda place=place: place[0] in self.instances(), False)
            servers[place] = self.serve(place, workers)
            callers.reach(self.workers(servers[place]))
        callers.stop()
        self.assertEqual(callers.failures, [])
        for code in CALLERS:
            program = self.run_program(sys.executable, "-c", code, env={"CONSUL_HTTP_ADDR": self.address})
            self.assertEqual((program.wait(), program.lines), (0, re.findall(r"print\(.*\)  # (.*)", code)))

    def test_workers(self) -> None:
        """
        An instance stays registered when one uvicorn worker is terminated and another is killed. After Ctrl-C to all
        workers, it is deregistered and its lock file is removed.
        """
        server = self.serve(self.own_address(), 2)
        ending, killed = self.workers(server)
        callers = self.start_callers(1)
        callers.method = "GET"
        callers.reach([ending, killed])
        callers.reach([ending, killed])  # no POST is under way any more
        registered = self.instances()
        os.kill(ending, signal.SIGTERM)
        server.wait_for("is registered", times=3)
        callers.reach(self.workers(server))
        callers.stop()
        self.assertEqual(callers.failures, [])
        os.kill(killed, signal.SIGKILL)
        server.wait_for("is registered", times=4)
        self.assertEqual(self.instances(), registered)
        os.killpg(server.popen.pid, signal.SIGINT)  # as Ctrl-C does
        server.wait()
        self.assertEqual(self.ask("GET", "/v1/agent/services").json(), {})
        self.assertEqual(list(self.directory.glob("*.lock")), [])


class ConsulUvicornTests(RealConsul, UvicornTests):
    """The same with a real Consul."""
