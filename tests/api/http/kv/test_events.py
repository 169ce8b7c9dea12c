"""C{/v1/txconsul/kv/events}: long polls and streams."""

import json
import re
from typing import Any
from unittest.mock import Mock

from twisted.internet.address import IPv4Address
from twisted.internet.defer import Deferred, fail
from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking, settings
from tests.door.guarded import Guarded
from tests.net.http_server.connected import Transport, get
from txconsul.api.http.request_dispatch import APIDispatcher
from txconsul.api.http.route_table import ROUTES
from txconsul.api.methods.kv.events import QUIET_SECONDS, EventsDisabled
from txconsul.api.rpc.remote_errors import HOP, error_from_message
from txconsul.errors import EventsGone, NoKnownServers, NoLeader, NotYetUpgraded, PermissionDenied, RetryElsewhere
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.server import UNREAD_SECONDS_MAX, HTTPFactory
from txconsul.records.acl.objects import ACLTokenBatchDeleteRequest
from txconsul.records.command import Command
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.state.kv_events.history import HistoryLimits
from txconsul.state.kv_events.publisher import WOKEN_AT_ONCE

EVENTS = "/v1/txconsul/kv/events"


def messages(lines: bytes) -> list[tuple[int, list[str]]]:
    """The indexes and the events, as type and key."""
    return [
        (message["Index"], [f"{event['Type']} {event['Key']}" for event in message.get("Events", ())])
        for message in map(json.loads, lines.splitlines())
    ]


class PollTests(SynchronousTestCase):
    """One request after the other."""

    def setUp(self) -> None:
        self.asking = Asking()
        self.served = self.asking.served

    def put(self, key: str, value: bytes = b"1") -> None:
        """Write a key."""
        self.assertEqual(self.asking.ask("PUT", f"/v1/kv/{key}", value).status, 200)

    def poll(self, query: str) -> list[Any]:
        """The later answer."""
        found: list[Any] = []
        waiting = self.asking.raw("GET", f"{EVENTS}?{query}")
        self.assertIsInstance(waiting, Deferred)
        waiting.addBoth(found.append)
        self.assertEqual(found, [])
        return found

    def test_disabled(self) -> None:
        """A request for key events gets 500 while they are disabled, and the error names the setting."""
        answer = self.asking.ask("GET", EVENTS)
        self.assertEqual(answer.status, 500)
        self.assertIn(b"kv_events { enabled = true }", answer.body)

    def test_poll(self) -> None:
        """
        A poll without C{from} returns only the current index. With C{from}, it returns all later events, limited to
        C{prefix} if given.
        """
        self.served.keep_events()
        self.put("a")
        answer = self.asking.ask("GET", EVENTS)
        self.assertEqual(answer.body, b'{"Index":1}\n')
        self.assertIn(b"Content-Type: application/x-ndjson\r\n", answer.head)
        for key in ("b", "c/1", "b"):
            self.put(key, key.encode() * self.served.consensus.last_index)
        all_ = self.asking.ask("GET", f"{EVENTS}?from=1")
        self.assertEqual(messages(all_.body), [(2, ["put b"]), (3, ["put c/1"]), (4, ["put b"])])
        some = self.asking.ask("GET", f"{EVENTS}?from=1&prefix=c%2F")
        self.assertEqual(messages(some.body), [(3, ["put c/1"])])

    def test_waits(self) -> None:
        """If there is no event, the request waits for one."""
        self.served.keep_events()
        self.put("a")
        found = self.poll("from=1&prefix=b")
        self.put("a", b"2")
        self.served.clock.advance(QUIET_SECONDS - 1)
        self.assertEqual(found, [])
        self.put("bb")
        self.assertEqual(messages(found[0].body), [(3, ["put bb"])])
        self.assertEqual(self.served.clock.getDelayedCalls(), [])

    def test_quiet(self) -> None:
        """A poll without matching events returns the current index after ten seconds, or after C{wait}."""
        self.served.keep_events()
        self.put("a")
        quiet, impatient = self.poll("from=1&prefix=b"), self.poll("from=1&prefix=b&wait=2s")
        self.put("a", b"2")
        self.served.clock.advance(2)
        self.assertEqual((quiet, impatient[0].body), ([], b'{"Index":2}\n'))
        self.served.clock.advance(8)
        self.assertEqual(quiet[0].body, b'{"Index":2}\n')

    def test_gone(self) -> None:
        """
        A poll gets 410 at once if events after its index are no longer kept, and the error names the oldest usable
        index.
        """
        feed = self.served.keep_events(HistoryLimits(entries=2))
        for number in range(5):
            self.put("a", b"%d" % number)
        feed.history.trim()
        answer = self.asking.ask("GET", f"{EVENTS}?from=2")
        self.assertEqual(answer.status, 410)
        self.assertIn(b"events after index 2 are gone, only those after 3", answer.body)
        self.assertEqual(self.asking.ask("GET", f"{EVENTS}?from=3").status, 200)

    def test_replacedMeanwhile(self) -> None:
        """A request that waits for key events gets 410 when a snapshot is restored."""
        feed = self.served.keep_events()
        self.put("a")
        found = self.poll("from=1")
        self.served.consensus.last_index = 10
        feed.replaced()
        self.served.clock.advance(QUIET_SECONDS)
        self.assertEqual(found[0].status, 410)

    def test_ahead(self) -> None:
        """
        A poll with an index that the server has not reached waits for the events after it, and gets 410 if the server
        does not reach it in time.
        """
        self.served.keep_events()
        self.put("a")
        found = self.poll("from=3")
        self.put("b")
        self.put("c")
        self.served.clock.advance(2)
        self.assertEqual(found, [])
        self.put("d")
        self.assertEqual(messages(found[0].body), [(4, ["put d"])])
        found = self.poll("from=999")
        self.served.clock.advance(self.served.context.hold_timeout)
        self.assertEqual(found[0].status, 410)
        self.assertIn(b"this server is at index 4, not yet at 999", found[0].body)

    def test_badParameters(self) -> None:
        """An invalid C{from} or C{wait} gets 400, with an error that names the parameter."""
        self.served.keep_events()
        for query, text in {"from=x": b"from: expected an index, got 'x'", "wait=x": b"Invalid wait time"}.items():
            answer = self.asking.ask("GET", f"{EVENTS}?{query}")
            self.assertEqual((answer.status, answer.body), (400, text))

    def test_stop(self) -> None:
        """When the server stops, a waiting poll returns the current index, and a new poll gets 500."""
        self.served.keep_events()
        self.put("a")
        found = self.poll("from=1")
        self.served.door.close()
        self.assertEqual(found[0].body, b'{"Index":1}\n')
        self.assertEqual(self.asking.ask("GET", f"{EVENTS}?from=1").status, 500)


class StreamTests(SynchronousTestCase):
    """Server-Sent Events, with access control."""

    def setUp(self) -> None:
        """The token C{boss} may read keys that begin with C{a}."""
        self.served = Guarded()
        self.served.keep_events()
        api = APIDispatcher(self.served.door, settings(), ROUTES)
        self.factory = HTTPFactory(api, self.served.clock, now_utc=lambda: 0)

    def follow(self, query: str = "", *lines: bytes, token: bytes = b"boss") -> Transport:
        """Open a stream."""
        protocol = self.factory.buildProtocol(IPv4Address("TCP", "10.0.0.1", 5))
        transport = Transport()
        transport.protocol = protocol
        protocol.makeConnection(transport)
        target = f"{EVENTS}{query}".encode()
        protocol.dataReceived(get(target, b"Accept: text/event-stream", b"X-Consul-Token: " + token, *lines))
        self.served.clock.advance(0.001)
        return transport

    def put(self, key: bytes, value: bytes = b"1") -> int:
        """Write a key. @return: its index."""
        self.served.write(Command.KVS, KVSRequest(op="set", dir_ent=DirEntry(key=key, value=value)))
        self.served.clock.advance(0)
        return self.served.consensus.last_index

    def events(self, transport: Transport) -> list[tuple[int, list[str]]]:
        """What has come since the last call."""
        self.served.clock.advance(0)
        found = []
        for id, line in re.findall(rb"id: ([0-9]+)\ndata: (.*)\n\n", transport.taken()):
            found += messages(line)
            self.assertEqual(int(id), found[-1][0])
        return found

    def test_stream(self) -> None:
        """An event stream begins with the present index, then gives each event, and the index every ten seconds."""
        first = self.put(b"a")
        transport = self.follow()
        self.assertIn(b"200 OK", transport.value())
        self.assertIn(b"Content-Type: text/event-stream\r\n", transport.value())
        self.assertTrue(transport.value().endswith(b'id: %d\ndata: {"Index":%d}\n\n\r\n' % (first, first)))
        transport.taken()
        self.put(b"ab")
        self.assertEqual(self.events(transport), [(first + 1, ["put ab"])])
        self.served.clock.advance(QUIET_SECONDS)
        self.assertEqual(self.events(transport), [(first + 1, [])])

    def test_rights(self) -> None:
        """
        A stream omits the events of keys that its token may not read. A changed policy applies from the next event on.
        """
        transport = self.follow()
        self.events(transport)
        self.put(b"b")
        self.assertEqual(self.events(transport), [])
        index = self.put(b"a")
        self.assertEqual(self.events(transport), [(index, ["put a"])])
        self.served.policy(1, 'key_prefix "b" { policy = "read" }')
        self.put(b"a", b"2")
        self.assertEqual(self.events(transport), [])
        index = self.put(b"b", b"2")
        self.assertEqual(self.events(transport), [(index, ["put b"])])

    def test_hiddenAtTheEnd(self) -> None:
        """
        Polls whose only new event is hidden by ACLs return the new index when their wait time ends, including those
        that were not woken for the event.
        """
        index = self.put(b"a")
        api = APIDispatcher(self.served.door, settings(), ROUTES)
        found: list[Any] = []
        polls: Any = [
            api(Request(b"GET", f"{EVENTS}?from={index}&wait=5s".encode(), {b"x-consul-token": b"boss"}, ""))
            for _ in range(WOKEN_AT_ONCE + 1)
        ]
        self.served.machine.later = lambda steps, seconds: None  # only the first ones are called
        for poll in polls:
            poll.addCallback(lambda answer: found.append(answer.body))
        self.put(b"b")
        self.assertEqual(found, [])
        self.served.clock.advance(5)
        self.assertEqual(found, [b'{"Index":%d}\n' % (index + 1)] * len(polls))
        self.assertEqual(self.served.context.blocking, 0)

    def test_deletedToken(self) -> None:
        """The stream of a deleted token ends with the next event, which is not sent. The next request is refused."""
        transport = self.follow()
        transport.taken()
        accessor = self.served.store.tables.acl.tokens.rows["boss"].accessor_id
        self.served.write(Command.ACL_TOKEN_DELETE, ACLTokenBatchDeleteRequest(token_ids=(accessor,)))
        self.put(b"a")
        self.served.clock.advance(0)
        self.assertEqual(transport.taken(), b"0\r\n\r\n")
        self.assertIn(b"403 Forbidden", self.follow().value())

    def test_resumes(self) -> None:
        """
        A stream resumes after the index in C{Last-Event-ID}, which takes priority over C{?from}. An invalid header gets
        400.
        """
        for key in (b"a1", b"a2", b"a3"):
            index = self.put(key)
        transport = self.follow("?from=1", b"Last-Event-ID: %d" % (index - 1))
        self.assertEqual(self.events(transport), [(index, ["put a3"])])
        self.assertIn(b"400 Bad Request", self.follow("", b"Last-Event-ID: x").value())

    def test_gone(self) -> None:
        """A stream from an index whose events are no longer kept gets 410."""
        self.assertIn(b"410 Gone", self.follow("?from=1").value())

    def test_proxies(self) -> None:
        """
        A stream has the header that turns off nginx's buffering, and sends the current index within 59 seconds even
        with C{wait=5m}.
        """
        index = self.put(b"a")
        transport = self.follow("?wait=5m")
        self.assertIn(b"X-Accel-Buffering: no\r\n", transport.taken())
        self.served.clock.advance(59)
        self.assertEqual(self.events(transport), [(index, [])])

    def test_outage(self) -> None:
        """
        After a temporary error, such as a missing leader, a stream gets 200 with only a comment, so that browsers
        reconnect. Other errors keep their own status.
        """
        statuses = {
            NoKnownServers(): 200,
            NoLeader(): 200,
            RetryElsewhere(): 200,
            error_from_message("rpc error getting client: connection refused\ndata: x"): 200,
            error_from_message(HOP + EventsDisabled.text): 500,
            NotYetUpgraded("The servers run Consul"): 500,
            EventsGone(): 410,
            PermissionDenied(): 403,
        }
        for error, status in statuses.items():
            for call in (Mock(side_effect=error), Mock(return_value=fail(error))):
                self.patch(self.served.door, "call", call)
                head, _, body = self.follow("", b"Last-Event-ID: 5").value().partition(b"\r\n\r\n")
                self.assertEqual(int(head.split()[1]), status, error)
                if status == 200:
                    self.assertIn(b"Content-Type: text/event-stream", head)
                    self.assertRegex(body, rb"^: [^\n]+\n\n$")

    def test_slowReader(self) -> None:
        """
        A stream sends no further events while its client does not read, and sends them when it reads again. A client
        that does not read for C{UNREAD_SECONDS_MAX} is disconnected.
        """
        transport = self.follow()
        self.events(transport)
        transport.protocol.pauseProducing()
        indexes = [self.put(b"a", b"%d" % number) for number in range(5)]
        self.assertEqual([index for index, _ in self.events(transport)], indexes[:1])  # it was waited for
        transport.protocol.resumeProducing()
        self.assertEqual([index for index, _ in self.events(transport)], indexes[1:])
        transport.protocol.pauseProducing()
        for _ in range(int(UNREAD_SECONDS_MAX) + 2):
            self.served.clock.advance(1)
        self.assertTrue(transport.aborted)
