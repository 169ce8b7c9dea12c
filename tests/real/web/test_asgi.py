"""The wrapper for ASGI, with a server that the test plays and a real agent."""

import asyncio
import json
import signal
import socket
import sys
import tempfile
from collections.abc import Awaitable, Callable
from functools import wraps
from typing import Any

from tests.real.process import ProcessTestCase
from tests.waiting import DEADLINE_SECONDS, eventually_in_asyncio
from txconsul.client import Client
from txconsul.client.web import asgi
from txconsul.client.web.asgi import Message, Receive, RegisteredApp, Send

LOG = "txconsul.client"
_PROGRAM = """
import uvicorn
from txconsul.client.web.asgi import RegisteredApp

async def app(scope, receive, send):
    pass

uvicorn.run(RegisteredApp(app, "web", 8000, ttl=2), uds="web.sock")
"""


async def without_lifespan(scope: Message, receive: Receive, send: Send) -> None:
    """An application that refuses all but HTTP, as Django does."""
    if scope["type"] != "http":
        raise ValueError("only HTTP")
    await send({"type": "http.response.start", "status": 200, "headers": [(b"Connection", b"keep-alive")]})


def in_asyncio(test: Callable[[Any], Awaitable[None]]) -> Callable[[Any], None]:
    """A decorator for tests that asyncio runs."""

    @wraps(test)
    def run(self: Any) -> None:
        asyncio.run(asyncio.wait_for(test(self), DEADLINE_SECONDS))

    return run


class Server:
    """Treats an application and signals as uvicorn does."""

    def __init__(self, app: RegisteredApp) -> None:
        self.started = True
        self.signals: list[int] = []
        self.sent: asyncio.Queue[Message] = asyncio.Queue()
        self._app = app
        self._events: asyncio.Queue[Message] = asyncio.Queue()
        self._events.put_nowait({"type": "lifespan.startup"})
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, self.handle_exit)
        self.lifespan = asyncio.create_task(app({"type": "lifespan"}, self._events.get, self.sent.put))

    def handle_exit(self, number: int, frame: object) -> None:
        """The server would close its listener now."""
        self.signals.append(number)

    async def get(self) -> list[tuple[bytes, bytes]]:
        """The headers of the response to a request."""
        response: asyncio.Queue[Message] = asyncio.Queue()
        await self._app({"type": "http", "http_version": "1.1"}, self._events.get, response.put)
        return list(response.get_nowait()["headers"])

    async def shut_down(self) -> list[str]:
        """@return: all events that the application has sent."""
        self._events.put_nowait({"type": "lifespan.shutdown"})
        await self.lifespan
        return [self.sent.get_nowait()["type"] for _ in range(self.sent.qsize())]


class WrapperTests(ProcessTestCase):
    """Each test starts the agent when it needs one."""

    def setUp(self) -> None:
        super().setUp()
        self.patch(tempfile, "tempdir", str(self.directory))
        self.patch(asgi, "DEREGISTER_SECONDS", DEADLINE_SECONDS)
        for number in (signal.SIGINT, signal.SIGTERM):
            self.addCleanup(signal.signal, number, signal.getsignal(number))

    def client(self) -> Client:
        """A client of the agent, which need not be closed."""
        return Client(f"unix://{self.socket_path}", idle_max=0, environment={})

    def serve(self, app: asgi.Application = without_lifespan, name: str = "web", **options: Any) -> Server:
        """Start to serve an application."""
        return Server(RegisteredApp(app, name, 8000, client=self.client(), **options))

    def healthy(self) -> list[str]:
        """The IDs of the healthy instances."""
        return [entry["Service"]["ID"] for entry in self.ask("GET", "/v1/health/service/web?passing").json()]

    @in_asyncio
    async def test_drain(self) -> None:
        """
        After a signal, the instance is deregistered while requests are still served, with C{Connection: close}. The
        server gets no signal until a second SIGINT ends the drain time.
        """
        self.started()
        server = self.serve(drain=3600)
        await eventually_in_asyncio(lambda: self.healthy() == ["web-8000"])
        self.assertEqual(await server.get(), [(b"Connection", b"keep-alive")])
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGTERM):
            signal.raise_signal(number)
        await eventually_in_asyncio(lambda: not self.healthy())
        self.assertEqual(await server.get(), [(b"connection", b"close")])
        self.assertEqual(server.signals, [])
        signal.raise_signal(signal.SIGINT)
        self.assertEqual(server.signals, [signal.SIGINT])
        self.assertEqual(await server.shut_down(), ["lifespan.startup.complete", "lifespan.shutdown.complete"])

    @in_asyncio
    async def test_report(self) -> None:
        """An instance is no longer listed as passing after its application has reported the status C{warning}."""
        self.started()
        app = RegisteredApp(without_lifespan, "web", 8000, client=self.client())
        server = Server(app)
        await eventually_in_asyncio(lambda: self.healthy() == ["web-8000"])
        await app.registration.report("warning", "slow")
        await eventually_in_asyncio(lambda: not self.healthy())
        await server.shut_down()

    @in_asyncio
    async def test_lifespan(self) -> None:
        """
        The instance is registered only after the application's startup and once the server listens, and is deregistered
        before the application's shutdown. The server's signal handler is then restored.
        """
        self.started()
        seen = []

        async def app(scope: Message, receive: Receive, send: Send) -> None:
            for _ in range(2):
                event = (await receive())["type"]
                seen.append(await self.client().services.healthy("web"))
                await send({"type": f"{event}.complete"})

        server = self.serve(app)
        server.started = False
        await server.sent.get()
        for _ in range(3):
            self.assertEqual(await self.client().services.healthy("web"), [])
        server.started = True
        await eventually_in_asyncio(self.healthy)
        self.assertEqual(await server.shut_down(), ["lifespan.shutdown.complete"])
        self.assertEqual(seen, [[], []])
        self.assertEqual(signal.getsignal(signal.SIGTERM), server.handle_exit)

    @in_asyncio
    async def test_startupFails(self) -> None:
        """
        If the application's startup raises an error or reports a failure, the wrapper passes that on, and does not
        report a completed startup.
        """

        async def raises(scope: Message, receive: Receive, send: Send) -> None:
            await receive()
            raise OSError("no database")

        async def reports(scope: Message, receive: Receive, send: Send) -> None:
            await receive()
            await send({"type": "lifespan.startup.failed"})

        server = self.serve(raises)
        with self.assertRaises(OSError):
            await server.lifespan
        self.assertTrue(server.sent.empty())
        self.assertEqual(await self.serve(reports).shut_down(), ["lifespan.startup.failed"])

    @in_asyncio
    async def test_doneAfterLastEvent(self) -> None:
        """The lifespan awaits nothing after its last event. Hypercorn would cancel it, or miss a failed startup."""

        async def fails(scope: Message, receive: Receive, send: Send) -> None:
            await receive()
            await send({"type": "lifespan.startup.failed"})

        self.started()
        self.patch(asgi, "Client", self.client)
        for app, last in ((without_lifespan, "lifespan.shutdown.complete"), (fails, "lifespan.startup.failed")):
            server = Server(RegisteredApp(app, "web", 8000))
            server._events.put_nowait({"type": "lifespan.shutdown"})
            while (await server.sent.get())["type"] != last:
                pass
            self.assertTrue(server.lifespan.done(), last)

    @in_asyncio
    async def test_noHandler(self) -> None:
        """
        If the server has no handler for SIGTERM, as in Hypercorn's workers, the wrapper deregisters the instance and
        then raises the signal again with its default action.
        """
        self.started()
        server = self.serve(drain=0)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        await eventually_in_asyncio(self.healthy)
        raised = []
        self.patch(signal, "raise_signal", lambda number: raised.append((signal.getsignal(number), self.healthy())))
        signal.getsignal(signal.SIGTERM)(signal.SIGTERM, None)
        await eventually_in_asyncio(lambda: raised)
        self.assertEqual(raised, [(signal.SIG_DFL, [])])
        await server.shut_down()

    def test_otherEventLoop(self) -> None:
        """
        Outside asyncio, as with trio, the wrapper passes the lifespan on to the application, and logs an error that
        asyncio is not in use.
        """
        scopes = []

        async def app(scope: Message, receive: Receive, send: Send) -> None:
            scopes.append(scope["type"])

        lifespan = RegisteredApp(app, "web", 8000, client=self.client())({"type": "lifespan"}, None, None)
        with self.assertLogs(LOG, "ERROR") as logs:
            self.assertRaises(StopIteration, lifespan.send, None)
        self.assertEqual(scopes, ["lifespan"])
        self.assertIn("does not use asyncio", logs.output[0])

    @in_asyncio
    async def test_agentDown(self) -> None:
        """
        An application that starts without an agent logs a warning, and is registered when an agent starts. It is
        registered again with a later agent that has empty data.
        """
        with self.assertLogs(LOG, "WARNING") as logs:
            server = self.serve(ttl=1)
            await eventually_in_asyncio(lambda: logs.output)
            for data in ("first", "second"):
                agent = self.started(data_dir=str(self.directory / data))
                await eventually_in_asyncio(self.healthy)
                agent.kill()
            await server.shut_down()
        self.assertIn("service web-8000 is not registered yet", logs.output[0])

    @in_asyncio
    async def test_workers(self) -> None:
        """Only the last worker deregisters the instance, also if the last two end at the same time."""
        self.started()
        workers = [self.client().services.registered("web", 8000, drain=0) for _ in range(3)]
        for worker in workers:
            await worker.open()
        await workers.pop().close()
        self.assertEqual(list(self.ask("GET", "/v1/agent/services").json()), ["web-8000"])
        await asyncio.gather(*(worker.close() for worker in workers))
        self.assertEqual(self.ask("GET", "/v1/agent/services").json(), {})

    @in_asyncio
    async def test_noTemporaryDirectory(self) -> None:
        """Without a file for the lock, the instance is registered all the same, with a warning."""
        self.started()
        self.patch(tempfile, "tempdir", str(self.directory / "missing"))
        with self.assertLogs(LOG, "WARNING") as logs:
            async with self.client().services.registered("web", 8000, drain=0):
                await eventually_in_asyncio(self.healthy)
        self.assertIn("is deregistered when any of its workers ends", logs.output[0])
        self.assertEqual(self.ask("GET", "/v1/agent/services").json(), {})

    @in_asyncio
    async def test_blocked_loop(self) -> None:
        """
        An instance stops passing its check while the application's event loop is blocked, and passes again afterwards.
        """
        self.started()
        server = self.serve(ttl=1)
        await eventually_in_asyncio(self.healthy)
        self.comes(self.healthy, [])  # this blocks the loop
        await eventually_in_asyncio(self.healthy)
        await server.shut_down()

    @in_asyncio
    async def test_blockedWhileEntering(self) -> None:
        """An application's check fails if its loop is blocked before the body of C{async with} begins."""
        self.started()
        registration = self.client().services.registered("web", 8000, ttl=1, drain=0)
        entering = asyncio.create_task(registration.__aenter__())
        while registration._use is None:
            await asyncio.sleep(0)
        self.comes(lambda: len(self.ask("GET", "/v1/health/state/critical").json()), 1)  # this blocks the loop
        await entering
        await registration.__aexit__(None, None, None)

    @in_asyncio
    async def test_containers(self) -> None:
        """Applications with one agent and one port, but addresses of their own, do not replace each other."""
        self.started()
        servers = [self.serve(address=address) for address in ("10.0.0.1", "10.0.0.2")]
        await eventually_in_asyncio(lambda: self.healthy() == ["web-10.0.0.1-8000", "web-10.0.0.2-8000"])
        await servers[0].shut_down()
        await eventually_in_asyncio(lambda: self.healthy() == ["web-10.0.0.2-8000"])
        await servers[1].shut_down()

    def test_killed(self) -> None:
        """The instance of a killed program becomes critical."""
        self.started()
        program = self.run_program(
            sys.executable, "-c", _PROGRAM, env={"CONSUL_HTTP_ADDR": f"unix://{self.socket_path}", "TMPDIR": "."}
        )
        self.comes(self.healthy, ["web-8000"])
        program.kill()
        self.comes(
            lambda: [one["ServiceID"] for one in self.ask("GET", "/v1/health/state/critical").json()], ["web-8000"]
        )

    @in_asyncio
    async def test_agentHangs(self) -> None:
        """An agent that does not respond delays neither the startup nor, for long, the end."""
        self.patch(asgi, "DEREGISTER_SECONDS", 0.05)
        with socket.socket(socket.AF_UNIX) as agent, self.assertLogs(LOG, "WARNING") as logs:
            agent.bind(self.socket_path)
            agent.listen()
            agent.setblocking(False)
            server = self.serve(drain=0)
            with (await asyncio.get_running_loop().sock_accept(agent))[0]:
                signal.raise_signal(signal.SIGTERM)
                await eventually_in_asyncio(lambda: server.signals == [signal.SIGTERM])
                await server.shut_down()
                agent.close()
            await eventually_in_asyncio(lambda: any("is not deregistered: PUT" in line for line in logs.output))
        self.assertIn("is not deregistered: the agent does not respond", "".join(logs.output))

    @in_asyncio
    async def test_refused(self) -> None:
        """
        If ACLs refuse the registration, the wrapper logs the error and retries, so the instance is registered once the
        agent has a token that allows it.
        """
        self.patch(asgi, "RETRY_SECONDS", 0.05)
        self.started(acl={"enabled": True, "default_policy": "deny", "tokens": {"initial_management": "root"}})
        with self.assertLogs(LOG, "ERROR") as logs:
            server = self.serve()
            await eventually_in_asyncio(lambda: any("Permission denied" in line for line in logs.output))
        token = json.dumps({"Token": "root"})
        self.comes(lambda: self.ask("PUT", "/v1/agent/token/default?token=root", token).status, 200)
        await eventually_in_asyncio(self.healthy)
        await server.shut_down()

    @in_asyncio
    async def test_lifespanOff(self) -> None:
        """If the server sends no lifespan events, the log says once that nothing is registered."""
        app = RegisteredApp(without_lifespan, "web", 8000, client=self.client())
        messages: asyncio.Queue[Message] = asyncio.Queue()
        with self.assertLogs(LOG, "WARNING") as logs:
            for _ in range(2):
                await app({"type": "http"}, messages.get, messages.put)
        self.assertEqual((len(logs.output), messages.qsize()), (1, 2))
        self.assertIn("no lifespan events", logs.output[0])
