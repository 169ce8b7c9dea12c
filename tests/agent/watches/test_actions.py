"""Watch handlers."""

import os
from types import SimpleNamespace
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import Clock
from twisted.internet.threads import deferToThread
from twisted.logger import LogLevel, capturedLogs
from twisted.trial.unittest import TestCase
from twisted.web.resource import Resource
from twisted.web.server import Site

from tests.agent.checks.peers import PeerCase
from tests.waiting import eventually
from txconsul.agent.checks.programs import program_starter
from txconsul.agent.watches.actions import handler_of
from txconsul.agent.watches.watch_definitions import configured_watches
from txconsul.records.watches.change_detection import Cursor, WatchUpdate

CHANGE = WatchUpdate(7, None, b'{"a":["\\u003c"]}\n', Cursor("d"))


class Received(Resource):
    """Records its requests."""

    isLeaf = True

    def __init__(self, status: int) -> None:
        super().__init__()
        self.status = status
        self.requests: list[Any] = []

    def render(self, request: Any) -> bytes:
        """Handle any method."""
        self.requests.append((request.method, request.requestHeaders, request.content.read()))
        request.setResponseCode(self.status)
        return b"said"


class ProgramTests(TestCase):
    """Handlers that run real programs."""

    def run_handler(self, **values: Any) -> Deferred[bool]:
        """Run the handler of this configuration."""
        watch = configured_watches([{"type": "nodes", **values}])[0]
        network = SimpleNamespace(clock=Clock())
        return Deferred.fromCoroutine(handler_of(watch, program_starter(reactor), network)(CHANGE))  # type: ignore[arg-type]

    async def test_words(self) -> None:
        """A handler program gets the data as one line of JSON on its input, and the index in C{CONSUL_INDEX}."""
        name = self.mktemp()
        self.assertTrue(await self.run_handler(args=["/bin/sh", "-c", f"cat > {name}; echo $CONSUL_INDEX >> {name}"]))
        with open(name) as file:
            self.assertEqual(file.read(), '{"a":["\\u003c"]}\n7\n')

    async def test_shell(self) -> None:
        """A handler that is given as one string is run by a shell, so it may contain a pipe."""
        self.assertTrue(await self.run_handler(handler="cat | grep -q u003c"))

    async def test_stopped(self) -> None:
        """If the watch ends, its program is terminated."""
        name = self.mktemp()
        os.mkfifo(name)
        running = self.run_handler(args=["/bin/sh", "-c", f"exec 9>{name}; echo begun >&9; sleep 60"])
        with open(name) as work:
            self.assertEqual(work.readline(), "begun\n")
            running.cancel()
            await self.assertFailure(running, CancelledError)
            self.assertEqual(await deferToThread(work.read), "")  # when the other end is closed
        await eventually(lambda: all(one.logPrefix() != "check" for one in reactor.getReaders()))  # type: ignore[attr-defined]

    async def test_outputOfFailure(self) -> None:
        """The output of a program that fails is logged as an error."""
        with capturedLogs() as events:
            await self.run_handler(args=["/bin/sh", "-c", "echo why; exit 3"])
        self.assertEqual([event["log_level"] for event in events if event.get("output") == "why\n"], [LogLevel.error])

    async def test_fails(self) -> None:
        """A handler reports failure if its program exits with an error, is killed, or does not exist."""
        self.assertFalse(await self.run_handler(args=["/bin/sh", "-c", "exit 3"]))
        self.assertFalse(await self.run_handler(args=["/bin/sh", "-c", "kill -9 $$"]))
        self.assertFalse(await self.run_handler(args=["there-is-no-such-program"]))


class RequestTests(PeerCase):
    """HTTP handlers."""

    async def sent(self, status: int = 200, *, tls: bool = False, **config: Any) -> tuple[bool, Received]:
        """Return the result and the received request."""
        received = Received(status)
        address = await self.listen(Site(received), tls=tls)
        scheme = "https" if tls else "http"
        values = {"handler_type": "http", "http_handler_config": {"path": f"{scheme}://{address}/x", **config}}
        watch = configured_watches([{"type": "nodes", **values}])[0]
        well = await handler_of(watch, program_starter(reactor), self.network)(CHANGE)
        await self.settled()
        return well, received

    async def test_request(self) -> None:
        """The data is sent as JSON with its index, and with the configured headers."""
        well, received = await self.sent(header={"x-foo": ["a", "b"], "content-type": ["text/x"]})
        self.assertTrue(well)
        method, headers, body = received.requests[0]
        self.assertEqual((method, body), (b"POST", b'{"a":["\\u003c"]}\n'))
        self.assertEqual(headers.getRawHeaders("X-Consul-Index"), ["7"])
        self.assertEqual(headers.getRawHeaders("X-Foo"), ["a", "b"])
        self.assertEqual(headers.getRawHeaders("Content-Type"), ["application/json", "text/x"])

    async def test_method(self) -> None:
        """An HTTP handler sends its request with the configured method."""
        _, received = await self.sent(method="PUT")
        self.assertEqual(received.requests[0][0], b"PUT")

    async def test_refused(self) -> None:
        """An HTTP handler reports failure for the statuses 302, 404, 429 and 500."""
        for status in (302, 404, 429, 500):
            self.assertFalse((await self.sent(status))[0])

    async def test_certificate(self) -> None:
        """The certificate is verified, unless this is disabled."""
        self.assertFalse((await self.sent(tls=True))[0])
        self.assertTrue((await self.sent(tls=True, tls_skip_verify=True))[0])
        self.forget_tls_errors()
