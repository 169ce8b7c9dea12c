"""An agent's watches, with a simulated clock and API."""

import json
from collections.abc import Awaitable
from pathlib import Path
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.watches.last_reported_state import Cursors
from txconsul.agent.watches.watch_definitions import ConfiguredWatch, configured_watches
from txconsul.agent.watches.watcher import Watcher, Watchers
from txconsul.errors import CallLost
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.watches.change_detection import Cursor, WatchUpdate

KEY = {"type": "key", "key": "a b", "token": "t", "datacenter": "dc2", "args": ["x"]}
SERVICES = {"type": "services", "args": ["x"]}
ONLY_CHANGES = {**SERVICES, "repeat_at_start": False}
CURSORS_0_10 = {
    "6b2965c41395b50bdcd6358e6bf89f89aaab9961cc1e1c7b54201b91690be9f9": {
        "digest": "50e8660084976a10f0b3b9b3a6352d5881cbd219b5587a26224971a60ff2cc55"
    }
}


def says(body: Any, index: int = 5, status: int = 200) -> HTTPResponse:
    """Return a response."""
    return HTTPResponse(status, b"X-Consul-Index: %d\r\n" % index, json.dumps(body).encode())


class WatchingCase(SynchronousTestCase):
    """
    @ivar asked: requests, and the Deferreds for their responses.
    @ivar changes: changes, and the Deferreds for the results of their handlers.
    """

    def setUp(self) -> None:
        """Start without watches."""
        self.clock = Clock()
        self.asked: list[tuple[Request, Deferred[HTTPResponse]]] = []
        self.changes: list[tuple[WatchUpdate, Deferred[bool]]] = []
        self.directory = Path(self.mktemp())
        self.directory.mkdir()
        self.begin()

    def begin(self) -> None:
        """Start the watches, as after a restart of the agent."""
        self.cursors = Cursors(str(self.directory))
        self.watchers = Watchers(self.cursors, self.make)

    def make(self, watch: ConfiguredWatch) -> Watcher:
        """Return one watch."""
        return Watcher(watch, self.ask, self.handle, self.cursors, self.clock)  # type: ignore[arg-type]

    def ask(self, request: Request, /) -> Deferred[HTTPResponse]:
        """Receive an API request."""
        self.asked.append((request, Deferred()))
        return self.asked[-1][1]

    def handle(self, change: WatchUpdate) -> Awaitable[bool]:
        """Receive a call of the handler."""
        self.changes.append((change, Deferred()))
        return self.changes[-1][1]

    def watch(self, *values: dict[str, Any]) -> None:
        """Set the configured watches."""
        self.watchers.change(configured_watches(values))

    def targets(self) -> list[bytes]:
        """Return the requested targets."""
        return [request.target for request, _ in self.asked]


class WatcherTests(WatchingCase):
    """L{Watcher} and L{Watchers}."""

    def test_job(self) -> None:
        """
        A watch's job is reported as failing after its handler has failed, until the handler succeeds. Removing the
        watch removes the job.
        """
        self.watch(SERVICES)
        self.watchers.startService()
        (job,) = self.watchers.jobs
        self.asked[-1][1].callback(says({"a": []}))
        self.changes[-1][1].callback(False)
        self.asked[-1][1].callback(says({"a": []}))
        self.clock.advance(15)
        self.assertEqual((job.subject, job.status(0).is_failing), ("entry 1 (services)", True))
        self.asked[-1][1].callback(says({"b": []}, 6))
        self.changes[-1][1].callback(True)
        self.assertEqual(job.status(0).state, "ok")
        self.watch()
        self.assertEqual(self.watchers.jobs, [])

    def test_bodyInParts(self) -> None:
        """The handler gets all parts of a long body. They are not read in one turn if they take long."""

        def parts():
            for part in (b'{"a":[],', b'"b":[]}'):
                self.clock.rightNow += 1
                yield part

        self.watch(SERVICES)
        self.watchers.startService()
        self.asked[-1][1].callback(HTTPResponse(200, body=parts()))
        self.assertEqual(self.changes, [])
        self.clock.advance(0)
        self.assertEqual(self.changes[0][0].line, b'{"a":[],"b":[]}\n')

    def test_bodyEndsEarly(self) -> None:
        """If a later part cannot be made, the query is repeated, and the handler is not called."""

        def parts():
            yield b"{}"
            raise CallLost("closed")

        self.watch(SERVICES)
        self.watchers.startService()
        self.asked[-1][1].callback(HTTPResponse(200, body=parts()))
        self.clock.advance(10)
        self.assertEqual((self.changes, len(self.asked)), ([], 2))

    def test_handlerHangs(self) -> None:
        """
        A watch's job is not reported as failing while its query waits, but it is while its handler has run for an hour.
        """
        self.watch(SERVICES)
        self.watchers.startService()
        (job,) = self.watchers.jobs
        self.clock.advance(600)
        self.assertFalse(job.status(0).is_failing)
        self.asked[-1][1].callback(says({"a": []}))
        self.clock.advance(3600)
        self.assertTrue(job.status(0).is_failing)
        self.changes[-1][1].callback(True)
        self.assertEqual(job.status(0).state, "ok")

    def test_asks(self) -> None:
        """Requests go to the agent's own API, escaped, with the watch's token and datacenter."""
        self.watch(KEY)
        self.assertEqual(self.asked, [])
        self.watchers.startService()
        request = self.asked[0][0]
        self.assertEqual((request.method, request.target), (b"GET", b"/v1/kv/a%20b?dc=dc2&wait=5m"))
        self.assertEqual(request.header(b"x-consul-token"), b"t")

    def test_tells(self) -> None:
        """The handler is called for a change, and the next request follows when it has ended."""
        self.watch(SERVICES)
        self.watchers.startService()
        self.asked[0][1].callback(says({"a": []}, 5))
        change, done = self.changes[0]
        self.assertEqual((change.index, change.data, len(self.asked)), (5, {"a": []}, 1))
        done.callback(True)
        self.assertEqual(self.targets()[1:], [b"/v1/catalog/services?index=5&wait=5m"])
        self.asked[1][1].callback(says({"a": []}, 6))
        self.assertEqual((len(self.changes), self.targets()[2:]), (1, [b"/v1/catalog/services?index=6&wait=5m"]))

    def handle_and_restart(self, before: dict[str, Any], data: object, after: dict[str, Any]) -> None:
        """Let the handler of a watch succeed, and restart with another definition."""
        self.watch(before)
        self.watchers.startService()
        self.asked[0][1].callback(says(data, 5))
        self.changes[0][1].callback(True)
        self.watchers.stopService()
        self.begin()
        self.watch(after)
        self.watchers.startService()

    def test_restart(self) -> None:
        """After a restart, the handler runs once. A reload or a lost connection does not run it again."""
        self.handle_and_restart(SERVICES, {"a": []}, SERVICES)
        self.asked[-1][1].callback(says({"a": []}, 5))
        self.changes[1][1].callback(True)
        self.watch(SERVICES)
        self.asked[-1][1].callback(says("No cluster leader", status=500))
        self.clock.advance(5)
        self.asked[-1][1].callback(says({"a": []}, 6))
        self.assertEqual([change.data for change, _ in self.changes], [{"a": []}] * 2)

    def test_restartWithEvents(self) -> None:
        """After a restart, only new events run the handler."""
        events = {"type": "event", "args": ["x"]}
        self.handle_and_restart(events, [{"ID": "old"}], events)
        self.asked[-1][1].callback(says([{"ID": "old"}], 5))
        self.assertEqual(len(self.changes), 1)
        self.asked[-1][1].callback(says([{"ID": "old"}, {"ID": "new"}], 6))
        self.assertEqual([event["ID"] for event in self.changes[1][0].data], ["new"])  # type: ignore[attr-defined]

    def test_restartWithoutRepeating(self) -> None:
        """C{repeat_at_start = false} repeats nothing, not even what was handled before the field was added."""
        self.handle_and_restart(SERVICES, {"a": []}, ONLY_CHANGES)
        self.asked[-1][1].callback(says({"a": []}, 9))
        self.assertEqual(len(self.changes), 1)
        self.asked[-1][1].callback(says({"b": []}, 10))
        self.assertEqual(len(self.changes), 2)

    def test_newToken(self) -> None:
        """A reload with another token asks with it at once, and repeats no event."""
        events = {"type": "event", "args": ["x"]}
        self.watch({**events, "token": "old"})
        self.watchers.startService()
        self.asked[-1][1].callback(says([{"ID": "first"}], 5))
        self.changes[0][1].callback(True)
        self.watch({**events, "token": "new"})
        request, response = self.asked[-1]
        self.assertEqual((request.target, request.header(b"x-consul-token")), (b"/v1/event/list?wait=5m", b"new"))
        response.callback(says([{"ID": "first"}], 5))
        self.assertEqual(len(self.changes), 1)

    def test_newTokenDuringHandler(self) -> None:
        """Another token does not end a running handler, and is used after it."""
        self.watch(SERVICES)
        self.watchers.startService()
        self.asked[-1][1].callback(says({"a": []}, 5))
        self.watch({**SERVICES, "token": "new"})
        self.assertNoResult(self.changes[0][1])
        self.changes[0][1].callback(True)
        request = self.asked[-1][0]
        self.assertEqual((request.target, request.header(b"x-consul-token")), (b"/v1/catalog/services?wait=5m", b"new"))

    def test_newDefaultToken(self) -> None:
        """A new default token lets only the watches without a token ask again. An equal result calls no handler."""
        self.watch(KEY, SERVICES)
        self.watchers.startService()
        self.asked[-1][1].callback(says({"a": []}, 5))
        self.changes[0][1].callback(True)
        self.watchers.change_default_token("new")
        self.assertEqual(self.targets()[3:], [b"/v1/catalog/services?wait=5m"])
        self.asked[-1][1].callback(says({"a": []}, 5))
        self.assertEqual(len(self.changes), 1)

    def test_newDefaultTokenDuringHandler(self) -> None:
        """A new default token lets a running handler finish. The next query does not wait."""
        self.watch(SERVICES)
        self.watchers.startService()
        self.asked[-1][1].callback(says({"a": []}, 5))
        self.watchers.change_default_token("new")
        self.assertNoResult(self.changes[0][1])
        self.changes[0][1].callback(True)
        self.assertEqual(self.targets(), [b"/v1/catalog/services?wait=5m"] * 2)

    def test_sameOrClearedDefaultToken(self) -> None:
        """An unchanged or cleared default token starts no query."""
        self.watchers.change_default_token("old")
        self.watch(SERVICES)
        self.watchers.startService()
        for token in "old", "":
            self.watchers.change_default_token(token)
        self.assertEqual(len(self.asked), 1)

    def test_restartWithNewToken(self) -> None:
        """C{repeat_at_start = false} repeats nothing after a restart with another token."""
        self.handle_and_restart({**ONLY_CHANGES, "token": "old"}, {"a": []}, {**ONLY_CHANGES, "token": "new"})
        self.asked[-1][1].callback(says({"a": []}, 9))
        self.assertEqual(len(self.changes), 1)

    def test_formerKey(self) -> None:
        """A cursor that 0.10.0 has stored for a watch with a token still counts."""
        (self.directory / "watches.json").write_text(json.dumps(CURSORS_0_10))
        self.begin()
        self.watch({**ONLY_CHANGES, "token": "t"})
        self.watchers.startService()
        self.asked[-1][1].callback(says({"a": []}, 9))
        self.assertEqual(self.changes, [])

    def test_sameButForToken(self) -> None:
        """Of two watches that differ only in their tokens, one keeps its running handler when the other is removed."""
        self.watch({**SERVICES, "token": "first"}, {**SERVICES, "token": "second"})
        self.watchers.startService()
        self.asked[1][1].callback(says({"b": []}))
        self.watch({**SERVICES, "token": "second"})
        self.assertEqual((self.changes[0][1].called, len(self.asked)), (False, 2))

    def test_failedHandler(self) -> None:
        """A change whose handler failed is reported again after a restart, but not before."""
        self.watch(ONLY_CHANGES)
        self.watchers.startService()
        self.asked[0][1].callback(says({"a": []}, 5))
        self.changes[0][1].callback(False)
        self.asked[1][1].callback(says({"a": []}, 6))
        self.assertEqual(len(self.changes), 1)
        self.watchers.stopService()
        self.begin()
        self.watch(ONLY_CHANGES)
        self.watchers.startService()
        self.asked[-1][1].callback(says({"a": []}, 9))
        self.assertEqual(len(self.changes), 2)

    def test_retries(self) -> None:
        """
        After failed queries, a watch waits five and then ten seconds before it asks again. Stopping leaves no timer.
        """
        self.watch(SERVICES)
        self.watchers.startService()
        for seconds in (5, 10):
            count = len(self.asked)
            self.asked[-1][1].callback(says("No cluster leader", status=500))
            self.clock.advance(seconds - 0.1)
            self.assertEqual(len(self.asked), count)
            self.clock.advance(0.1)
            self.assertEqual(len(self.asked), count + 1)
        self.watchers.stopService()
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_stops(self) -> None:
        """Stopping cancels a pending request, and also a pause."""
        self.watch(SERVICES, KEY)
        self.watchers.startService()
        self.asked[1][1].callback(says("", status=500))
        self.watchers.stopService()
        self.assertTrue(self.asked[0][1].called)
        self.assertEqual(self.clock.getDelayedCalls(), [])
        self.assertEqual(self.flushLoggedErrors(), [])

    def test_changed(self) -> None:
        """After a reload, unchanged watches continue; others end, and their cursors are deleted."""
        self.watch(SERVICES, KEY)
        self.watchers.startService()
        self.asked[0][1].callback(says({}, 5))
        self.changes[0][1].callback(True)
        self.watch(KEY)
        self.assertTrue(self.asked[2][1].called)
        self.assertFalse(self.asked[1][1].called)
        self.assertEqual(len(self.asked), 3)
        self.watch(KEY, SERVICES)
        self.asked[3][1].callback(says({}, 5))
        self.assertEqual(len(self.changes), 2)

    def test_broken(self) -> None:
        """An unexpected exception ends its watch and is logged; others continue."""
        self.watch(SERVICES, KEY)
        self.watchers.startService()
        self.asked[0][1].errback(ZeroDivisionError())
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)
        self.asked[1][1].callback(says([], status=404))
        self.assertEqual(self.changes[0][0].data, None)


class CursorsTests(WatchingCase):
    """L{Cursors}."""

    def test_damaged(self) -> None:
        """A C{watches.json} with invalid content gives an empty cursor."""
        for content in (b"", b"[]", b"{", b'{"a": 7}', b"[" * 100_000):
            (self.directory / "watches.json").write_bytes(content)
            self.assertEqual(Cursors(str(self.directory)).find("a"), Cursor())

    def test_none(self) -> None:
        """Without a data directory, a cursor is still remembered in memory."""
        cursors = Cursors(None)
        cursors.keep("a", Cursor("d"))
        self.assertEqual(cursors.find("a"), Cursor("d"))

    def test_unwritable(self) -> None:
        """A cursor is remembered in memory even if its file cannot be written."""
        cursors = Cursors(str(self.directory / "absent"))
        cursors.keep("a", Cursor("d"))
        self.assertEqual(cursors.find("a"), Cursor("d"))
