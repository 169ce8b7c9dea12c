"""Kinds of checks and what repeats them, by a clock and without a network."""

from itertools import product
from random import Random
from typing import Any
from urllib.parse import urlsplit

from hypothesis import given
from hypothesis import strategies as st
from twisted.internet.defer import CancelledError, Deferred, fail, succeed
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.local_agent import LocalAgent
from txconsul.agent.checks.check_runner import CheckRunner, Thresholds
from txconsul.agent.checks.http import HTTPCheck
from txconsul.agent.checks.http_response import BODY_BYTES_MAX, HEADER_BYTES_MAX
from txconsul.agent.checks.output_limits import truncate_output
from txconsul.agent.checks.ports import TCPCheck
from txconsul.agent.checks.redirects import is_other_port
from txconsul.language.host_port import split_address
from txconsul.records.agent import CheckDefinition
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.catalog.services import CheckType, NodeService, ServiceDefinition
from txconsul.records.health import CRITICAL, PASSING, WARNING, CheckResult, HealthCheck

SECOND = 1_000_000_000


class ThresholdTests(SynchronousTestCase):
    """The number of equal results after which the status changes."""

    def test_none(self) -> None:
        """Without thresholds each result counts."""
        next_status = Thresholds(0, 0, 0).next_status
        self.assertEqual([next_status(one) for one in (PASSING, WARNING, CRITICAL)], [PASSING, WARNING, CRITICAL])

    def test_first(self) -> None:
        """The first result counts at once."""
        self.assertEqual(Thresholds(3, 3, 3).next_status(PASSING), PASSING)
        self.assertEqual(Thresholds(3, 3, 3).next_status(CRITICAL), CRITICAL)

    def test_inARow(self) -> None:
        """
        The status changes only after enough equal results in a row: here two to pass, one failure for a warning and
        three for critical. A different result restarts the count.
        """
        next_status = Thresholds(2, 1, 3).next_status
        given = [PASSING, PASSING, CRITICAL, CRITICAL, CRITICAL, PASSING, CRITICAL]
        expected = [PASSING, PASSING, WARNING, WARNING, CRITICAL, None, CRITICAL]
        self.assertEqual([next_status(one) for one in given], expected)

    @slow
    def test_failureNeverImproves(self) -> None:
        """No row of results, whether they skip the thresholds or not, lets a failure end the status critical."""
        results = [CheckResult(status=one, certain=certain) for one in (PASSING, CRITICAL) for certain in (False, True)]
        for row in product(results, repeat=5):
            clock, check, statuses = Clock(), Answering(), [CRITICAL]
            notify = lambda status, output, statuses=statuses: statuses.append(status)  # noqa: E731
            CheckRunner(check, 10, 5, Thresholds(2, 1, 3), clock, Random(1), notify).start(1)
            for check.answer in row:
                before = statuses[-1]
                clock.advance(10)
                if before == check.answer.status == CRITICAL:
                    self.assertEqual(statuses[-1], CRITICAL, row)


class Answering:
    """A check with given results."""

    def __init__(self) -> None:
        self.runs = 0
        self.stopped = False
        self.answer: Any = CheckResult(status=PASSING, output="yes")

    def run(self) -> Any:
        """See L{ICheck}."""
        self.runs += 1
        return self.answer

    def stop(self) -> None:
        """Remember."""
        self.stopped = True


class RepeatedTests(SynchronousTestCase):
    """A check is run again and again."""

    def setUp(self) -> None:
        """A check every ten seconds."""
        self.clock, self.check = Clock(), Answering()
        self.notified: list[tuple[str, str]] = []
        self.repeated = self.make(1)

    def make(self, seed: int, threshold: int = 0) -> CheckRunner:
        """Return a runner with its own random numbers."""
        return CheckRunner(
            self.check,  # type: ignore[arg-type]
            10.0,
            200.0,
            Thresholds(threshold, threshold, threshold),
            self.clock,
            Random(seed),
            lambda status, output: self.notified.append((status, output)),
        )

    def test_spread(self) -> None:
        """First runs are spread over the interval."""
        for seed in range(20):
            self.make(seed).start()
        self.clock.advance(5)
        self.assertTrue(4 <= self.check.runs <= 16, self.check.runs)
        self.clock.advance(5)
        self.assertGreaterEqual(self.check.runs, 20)

    def test_together(self) -> None:
        """The first runs of 1,000 checks are grouped at no more than 200 points in time, all within the interval."""
        for seed in range(1000):
            self.make(seed).start()
        times = {round(call.getTime(), 6) for call in self.clock.getDelayedCalls()}
        self.assertTrue(150 < len(times) <= 200 and max(times) <= 10, len(times))

    def test_interval(self) -> None:
        """The interval starts at the end of the last run."""
        waiting: Deferred[CheckResult] = Deferred()
        self.check.answer = waiting
        self.repeated.start()
        self.clock.advance(10)
        self.clock.advance(100)
        self.assertEqual(self.check.runs, 1)
        self.check.answer = CheckResult(status=PASSING, output="fast")
        waiting.callback(CheckResult(status=WARNING, output="slow"))
        self.clock.advance(9.9)
        self.assertEqual((self.check.runs, self.notified), (1, [(WARNING, "slow")]))
        self.clock.advance(0.1)
        self.assertEqual(self.check.runs, 2)

    def test_failure(self) -> None:
        """A check that raises an exception is critical, with the exception's message as its output."""
        self.check.answer = fail(OSError("no such thing"))
        self.repeated.start()
        self.clock.advance(10)
        self.assertEqual(self.notified, [(CRITICAL, "no such thing")])

    def test_earlyResult(self) -> None:
        """The failure of an early run is reported at once, but its success needs the threshold."""
        for first, early in ((PASSING, CRITICAL), (CRITICAL, PASSING)):
            self.check.answer = CheckResult(status=first, output="")
            runner = self.make(1, threshold=2)
            runner.start(0)
            self.clock.advance(0)
            self.check.answer = CheckResult(status=early, output="")
            runner.run_within(1)
            self.clock.advance(1)
            runner.stop()
            self.assertEqual(self.notified[-1], (CRITICAL, ""))

    def test_timeToEarlyRun(self) -> None:
        """
        C{seconds_to_early_run} returns the remaining time after C{run_within} has requested an early run, and C{None}
        before the request and once the run has begun.
        """
        self.check.answer = Deferred()
        self.repeated.start(9)
        self.assertIsNone(self.repeated.seconds_to_early_run())
        self.repeated.run_within(2)
        self.assertAlmostEqual(self.repeated.seconds_to_early_run(), 2, places=0)
        self.clock.advance(2)
        self.assertIsNone(self.repeated.seconds_to_early_run())

    def test_certain(self) -> None:
        """
        A failure that is marked as certain makes the check critical at once, while an ordinary failure must reach the
        threshold.
        """
        self.repeated = CheckRunner(
            self.check,  # type: ignore[arg-type]
            10.0,
            200.0,
            Thresholds(0, 5, 5),
            self.clock,
            Random(1),
            lambda status, output: self.notified.append((status, output)),
        )
        self.repeated.start()
        self.clock.advance(10)
        for certain in (False, True):
            self.check.answer = CheckResult(status=CRITICAL, output=str(certain), certain=certain)
            self.clock.advance(10)
        self.assertEqual(self.notified, [(PASSING, "yes"), (CRITICAL, "True")])

    def test_timeout(self) -> None:
        """A run that takes too long is critical, also if it ignores the cancellation. Its late result is ignored."""
        late: Deferred[CheckResult] = Deferred()
        self.check.answer = Deferred().addErrback(lambda _: late)
        self.repeated.start()
        self.clock.pump([10, 200])
        self.assertEqual(self.notified, [(CRITICAL, "Timed out (3m20s) running check")])
        late.callback(CheckResult(status=WARNING, output="late"))
        self.check.answer = CheckResult(status=PASSING, output="again")
        self.clock.advance(10)
        self.assertEqual(self.notified[1:], [(PASSING, "again")])

    def test_invalidResult(self) -> None:
        """What is not a valid result is critical, and the check runs again."""
        self.repeated.start()
        for result, problem in (
            (None, "NoneType instead of a CheckResult"),
            (CheckResult(status="fine", output=""), "the invalid status 'fine'"),
            (CheckResult(status=PASSING, output=b""), "an output of the type bytes instead of str"),  # type: ignore[arg-type]
        ):
            self.check.answer = succeed(result)
            self.clock.advance(10)
            self.assertEqual(self.notified.pop(), (CRITICAL, f"The check returned {problem}"))

    def test_stop(self) -> None:
        """Stopping a check cancels its run; nothing follows."""
        self.check.answer = Deferred()
        self.repeated.start()
        self.clock.advance(10)
        self.repeated.stop()
        self.assertTrue(self.check.stopped)
        self.assertEqual((self.notified, self.clock.getDelayedCalls()), ([], []))


class Answered:
    """A network on which every connection is a transport to look into."""

    def __init__(self) -> None:
        self.clock = Clock()
        self.protocols: list[Any] = []

    def connect(self, description: str, factory: Any) -> Deferred[Any]:
        """Connect immediately."""
        protocol = factory.buildProtocol(None)
        protocol.makeConnection(StringTransport())
        self.protocols.append(protocol)
        return succeed(protocol)


class HTTPTests(SynchronousTestCase):
    """Checks of a page."""

    def setUp(self) -> None:
        """A server that responds."""
        self.network = Answered()

    def check(self, url: str = "http://h:81/p?q", **more: Any) -> HTTPCheck:
        """A check."""
        return HTTPCheck(self.network, url, **more)  # type: ignore[arg-type]

    def answer(self, data: bytes, at: int = -1) -> None:
        """Respond to the last request."""
        self.network.protocols[at].dataReceived(data)

    def sent(self, at: int = -1) -> bytes:
        """Return the data that was sent over a connection since the last call."""
        transport = self.network.protocols[at].transport
        data: bytes = transport.value()
        transport.clear()
        return data

    def test_request(self) -> None:
        """
        An HTTP check sends the configured method, path, host, headers and body. A line break in a header's value is
        removed, so it cannot add a header.
        """
        headers = {"Host": ("other",), "X-A": ("1", "2\r\nX-B: 3")}
        self.check(method="PUT", headers=headers, body="data").run()
        lines = self.sent().split(b"\r\n")
        self.assertEqual(lines[:2], [b"PUT /p?q HTTP/1.1", b"Host: other"])
        self.assertEqual(lines[-5:], [b"Content-Length: 4", b"X-A: 1", b"X-A: 2X-B: 3", b"", b"data"])

    def test_statuses(self) -> None:
        """2xx is passing, 429 a warning, all else critical."""
        check = self.check()
        for status, expected in ((200, PASSING), (204, PASSING), (429, WARNING), (404, CRITICAL), (304, CRITICAL)):
            found = check.run()
            self.answer(b"HTTP/1.1 %d Word\r\nContent-Length: 0\r\n\r\n" % status)
            result = self.successResultOf(found)
            self.assertEqual(result.status, expected)
            self.assertEqual(result.output, f"HTTP GET http://h:81/p?q: {status} Word Output: ")
        self.assertEqual([one.transport.disconnecting for one in self.network.protocols], [True] * 5)

    def test_bodies(self) -> None:
        """
        An HTTP check reads a body that has a length, is chunked, or ends with the connection, and keeps only the end of
        a body that is too long.
        """
        for data, ends in (
            (b"Content-Length: 5\r\n\r\n12345", False),
            (b"Transfer-Encoding: chunked\r\n\r\n3\r\n123\r\n2\r\n45\r\n0\r\n\r\n", False),
            (b"\r\n12345", True),
        ):
            found = self.check(output_size_max=3).run()
            for byte in b"HTTP/1.1 200 OK\r\n" + data:
                self.answer(bytes([byte]))
            if ends:
                self.network.protocols[-1].connectionLost()
            self.assertTrue(self.successResultOf(found).output.endswith("Output: 345"))

    def test_interim(self) -> None:
        """An HTTP check skips a C{100 Continue} and uses the final response."""
        found = self.check().run()
        self.answer(b"HTTP/1.1 100 Continue\r\n\r\n")
        self.assertNoResult(found)
        self.answer(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
        self.assertTrue(self.successResultOf(found).output.endswith("200 OK Output: ok"))

    def redirect(self, location: str, status: int = 302) -> None:
        """Respond to the last request with a redirect, whose body does not end."""
        self.answer(b"HTTP/1.1 %d Moved\r\nLocation: %b\r\n\r\n" % (status, location.encode()))

    def test_ownPort(self) -> None:
        """
        After a redirect to the same host and port, an HTTP check sends its method, headers and body again and shows the
        response. HTTPS on port 443 counts as the same port.
        """
        for location in ("/ä b", "http://H:81/ä b"):
            found = self.check(method="PUT", headers={"Secret": ("s",)}, body="data").run()
            self.redirect(location, 307)
            self.assertRegex(self.sent(), rb"(?s)^PUT /%C3%A4%20b .*Secret: s\r\n\r\ndata$")
            self.answer(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
            self.assertEqual(self.successResultOf(found).output, "HTTP PUT http://h:81/p?q: 200 OK Output: ok")
        urls = ("https://h/", "https://h:81/", "http://h:443/", "https://h:8443/", "http://h/")
        is_other = [is_other_port(urlsplit("http://h:81/"), urlsplit(url)) for url in urls]
        self.assertEqual(is_other, [False, False, True, True, True])

    def test_otherPort(self) -> None:
        """
        After a redirect to another port, an HTTP check sends no configured headers, body or credentials, and its output
        has no text from that port's response.
        """
        for response, expected in (
            (b"HTTP/1.1 200 secret\r\n\r\nsecret", "200 OK Output: (not shown after a redirect to port 82)"),
            (b"HTTP/1.1 302 secret\r\nLocation: http://secret/\r\n\r\n", "it leads to another host;"),
            (b"secret\r\n", "redirected to port 82, which sent no valid response"),
        ):
            found = self.check(headers={"A": ("secret",), "Host": ("secret",)}, body="secret").run()
            for location in ("http://user:secret@h:82/", "/config_dump"):
                self.redirect(location, 307)
                self.assertNotRegex(self.sent(), b"secret|Authorization")
            self.answer(response)
            output = self.successResultOf(found).output
            self.assertIn(expected, output)
            self.assertNotIn("secret", output)

    def test_notFollowed(self) -> None:
        """A redirect that is not followed is critical, and the output says why."""
        for more, locations, why in (
            ({}, ["http://other:81/"], "another host, other"),
            ({}, [""], "no Location"),
            ({}, ["ftp://h/"], "no valid URL"),
            ({}, ["http://h:x/"], "no valid URL"),
            ({}, ["/loop"] * 11, "after 10 redirects"),
            ({"method": "POST"}, ["http://h:82/quitquitquit"], "only GET and HEAD"),
            ({"redirects": False}, ["/x"], "disabled"),
        ):
            self.network = Answered()
            found = self.check(**more).run()
            for location in locations:
                self.redirect(location, 307)
            self.network.protocols[-1].connectionLost()
            result = self.successResultOf(found)
            self.assertEqual((result.status, len(self.network.protocols)), (CRITICAL, len(locations)))
            self.assertIn(why, result.output)

    def test_endlessBody(self) -> None:
        """
        If a response's body never ends, the check takes its result from the HTTP status at the timeout or at the size
        limit. A cancelled run has no result. Each run closes its connection.
        """
        for end in (lambda: self.network.clock.advance(10), lambda: self.answer(bytes(BODY_BYTES_MAX))):
            found = self.check().run()
            self.answer(b"HTTP/1.1 200 OK\r\n\r\nok")
            self.assertNoResult(found)
            end()
            self.assertEqual(self.successResultOf(found).status, PASSING)
        found = self.check().run()
        self.answer(b"HTTP/1.1 200 OK\r\n\r\nok")
        found.cancel()
        self.failureResultOf(found, CancelledError)
        self.assertEqual([one.transport.disconnecting for one in self.network.protocols], [True] * 3)
        self.assertEqual(self.network.clock.getDelayedCalls(), [])

    def test_redirectedMethod(self) -> None:
        """
        After a redirect, a POST becomes a GET without a body for status 303, and is repeated with its body for 307. A
        HEAD stays a HEAD for 301.
        """
        for status, method, expected in (
            (303, "POST", b"GET /next "),
            (301, "HEAD", b"HEAD /next "),
            (307, "POST", b"POST /next "),
        ):
            self.check(method=method, body="data").run()
            self.sent()
            self.answer(b"HTTP/1.1 %d Word\r\nLocation: /next\r\nContent-Length: 0\r\n\r\n" % status)
            sent = self.sent()
            self.assertTrue(sent.startswith(expected), sent)
            self.assertEqual(sent.endswith(b"data"), expected.startswith(b"POST"))

    def test_headerNames(self) -> None:
        """An invalid header name is critical. The check sets the length and connection headers itself."""
        result = self.successResultOf(self.check(headers={"a b": ("x",)}).run())
        self.assertEqual(result.output, 'Get "http://h:81/p?q": net/http: invalid header field name "a b"')
        self.check(headers={"Content-Length": ("9",), "Connection": ("keep-alive",), "Accept": ("x/y",)}).run()
        sent = self.sent()
        self.assertNotIn(b"Content-Length", sent)
        self.assertEqual((sent.count(b"Connection: "), sent.count(b"Connection: close")), (1, 1))
        self.assertEqual(sent.count(b"Accept: "), 1)

    def test_timeout(self) -> None:
        """A page that does not respond in time is critical, and its connection is closed."""
        check = self.check(timeout=3.0)
        found = check.run()
        self.network.clock.advance(3)
        self.assertIn("context deadline exceeded", self.successResultOf(found).output)
        self.assertTrue(self.network.protocols[0].transport.disconnecting)
        check.run()
        self.assertEqual(len(self.network.protocols), 2)

    def test_unusable(self) -> None:
        """An invalid URL or response is critical, with the reason."""
        for url in ("127.0.0.1:80/x", "ftp://h/", "http:///p", "http://h:99999/", "http://[::1/"):
            self.assertEqual(self.successResultOf(self.check(url).run()).status, CRITICAL, url)
        for data in (
            b"\x00\xff",
            b"HTTP/1.1 200 OK\r\nContent-Length: x\r\n\r\n",
            b"HTTP/1.1 200 OK\r\nA: %b\r\n\r\n" % (b"b" * HEADER_BYTES_MAX),
        ):
            found = self.check().run()
            self.answer(data)
            self.assertEqual(self.successResultOf(found).status, CRITICAL)

    @given(st.lists(st.binary(max_size=60), max_size=5), st.booleans())
    def test_anyBytes(self, pieces: list[bytes], valid_head: bool) -> None:
        """Any bytes lead to exactly one result, at the latest when the connection is lost."""
        self.network = Answered()
        found = self.check().run()
        if valid_head:
            pieces = [b"HTTP/1.1 200 OK\r\n", *pieces]
        for piece in pieces:
            self.answer(piece)
        self.network.protocols[-1].connectionLost()
        self.assertIsInstance(self.successResultOf(found), CheckResult)


class TCPTests(SynchronousTestCase):
    """Checks of a port."""

    def test_connects(self) -> None:
        """The check passes if it can connect, and closes the connection."""
        network = Answered()
        found = TCPCheck(network, "h:1", 1.0).run()  # type: ignore[arg-type]
        self.assertEqual(self.successResultOf(found), CheckResult(status=PASSING, output="TCP connect h:1: Success"))
        self.assertTrue(network.protocols[0].transport.disconnecting)

    def test_refused(self) -> None:
        """A TCP check is critical, with the reason, if the connection is refused or the address has no port."""
        agent = LocalAgent()
        for address, text in (
            ("h:1", "dial tcp h:1: connect: connection refused"),
            ("h", "dial tcp: address h: missing port in address"),
        ):
            found = self.successResultOf(TCPCheck(agent.network, address, 1.0).run())  # type: ignore[arg-type]
            self.assertEqual(found.status, CRITICAL)
            self.assertIn(text, found.output)

    def test_addresses(self) -> None:
        """
        C{split_address} returns the host and the port, also for IPv6 or with a default port, and refuses a missing or
        invalid port.
        """
        self.assertEqual(split_address("[::1]:8"), ("::1", 8))
        self.assertEqual(split_address("a", 80), ("a", 80))
        for address in ("a", "a:x", "a:70000", "[::1]", "a:-1"):
            self.assertRaises(ValueError, split_address, address)

    def test_captured(self) -> None:
        """Truncating an output never cuts a character of several bytes in two."""
        self.assertEqual(truncate_output("äöü", 3), "ä ... (captured 3 of 6 bytes)")


class AliasTests(SynchronousTestCase):
    """Checks that are what others are."""

    def setUp(self) -> None:
        """Two services, one with a check; the other follows."""
        self.agent = LocalAgent()
        self.own = self.agent.registrations
        self.addCleanup(self.agent.running.stop_all)
        beat = CheckType(check_id="beat", name="beat", ttl=600 * SECOND, status=PASSING)
        self.own.register_service(ServiceDefinition(name="web", check=beat), "", False)
        self.own.register_service(
            ServiceDefinition(name="side", check=CheckType(check_id="alias", alias_service="web")), "", False
        )

    def said(self, id: str = "alias") -> tuple[str, str]:
        """The status and output of the alias check."""
        found = self.own.checks()[id]
        return found.status, found.output

    def test_follows(self) -> None:
        """
        An alias check at once takes the worst status among the checks of its service and of the node, with the failing
        check's name and output.
        """
        self.assertEqual(self.said(), (PASSING, "All checks passing."))
        self.own.update_check("beat", WARNING, "slow")
        self.assertEqual(self.said(), (WARNING, 'Aliased check "beat" failing: slow'))
        self.own.register_check(CheckDefinition(name="node", ttl=SECOND), "")
        self.assertEqual(self.said(), (CRITICAL, 'Aliased check "node" failing: '))
        self.own.deregister_check("node")
        self.own.update_check("beat", PASSING, "")
        self.assertEqual(self.said(), (PASSING, "All checks passing."))

    def test_missing(self) -> None:
        """An alias is critical while its service does not exist."""
        self.own.deregister_service("web")
        self.assertEqual(self.said(), (CRITICAL, "Service web could not be found on node "))
        self.own.register_service(ServiceDefinition(name="web"), "", False)
        self.assertEqual(self.said()[0], PASSING)
        self.own.register_check(CheckDefinition(name="lone", alias_service="absent"), "")
        self.assertEqual(self.said("lone"), (CRITICAL, "Service absent could not be found on node "))

    def test_nodeAliases(self) -> None:
        """Two alias checks on one node ignore each other: each follows only its own service, and both recover."""
        self.own.register_service(ServiceDefinition(name="db"), "", False)
        for name in ("web", "db"):
            self.own.register_check(CheckDefinition(name=f"of-{name}", alias_service=name), "")
        self.own.update_check("beat", CRITICAL, "")
        self.assertEqual([self.said(id)[0] for id in ("of-web", "of-db")], [CRITICAL, PASSING])
        self.own.update_check("beat", PASSING, "")
        self.assertEqual({check.status for check in self.own.checks().values()}, {PASSING})

    def test_chainAndCycle(self) -> None:
        """A failure reaches an alias through other aliases, and a cycle of aliases recovers from it."""
        self.own.register_check(CheckDefinition(name="back", service_id="web", alias_service="side"), "")
        self.own.register_check(CheckDefinition(name="outer", alias_service="side"), "")
        for status in (CRITICAL, PASSING):
            self.own.update_check("beat", status, "")
            self.assertEqual([self.said(id)[0] for id in ("alias", "back", "outer")], [status] * 3)

    def change(self, method: str, **what: Any) -> None:
        """Change the node C{rack} in the catalog."""
        kind = RegisterRequest if method == "Catalog.Register" else DeregisterRequest
        self.successResultOf(self.agent.served.call(method, kind(datacenter="dc1", node="rack", **what)))
        self.agent.clock.advance(0)

    def test_goneFromCatalog(self) -> None:
        """An alias notices at once when a node or a service without checks comes or goes."""
        self.own.register_check(CheckDefinition(name="node", alias_node="rack"), "")
        self.own.register_check(CheckDefinition(name="service", alias_node="rack", alias_service="db"), "")
        self.assertEqual(self.said("node"), (CRITICAL, "Node rack could not be found"))
        db = NodeService(id="db", service="db")
        for method, what, expected in (
            ("Catalog.Register", {"address": "10.0.0.1"}, [PASSING, CRITICAL]),
            ("Catalog.Register", {"address": "10.0.0.1", "service": db}, [PASSING, PASSING]),
            ("Catalog.Deregister", {"service_id": "db"}, [PASSING, CRITICAL]),
            ("Catalog.Register", {"address": "10.0.0.1", "service": db}, [PASSING, PASSING]),
            ("Catalog.Deregister", {}, [CRITICAL, CRITICAL]),
        ):
            self.change(method, **what)
            self.assertEqual([self.said(id)[0] for id in ("node", "service")], expected, (method, what))
        self.agent.running.stop_all()
        self.assertEqual(self.agent.clock.getDelayedCalls(), [])

    def test_aliasesInCatalog(self) -> None:
        """An alias check of another node follows that node's aliases, unless a failure has passed eight of them."""
        self.own.register_check(CheckDefinition(name="far", alias_node="rack"), "")
        quotation = 'Aliased check "a" failing: '
        for output, expected in (quotation * 7, CRITICAL), (quotation * 8, PASSING), (f"A: {quotation * 8}", CRITICAL):
            alias = HealthCheck(node="rack", check_id="back", name="back", status=CRITICAL, type="alias", output=output)
            self.change("Catalog.Register", address="10.0.0.1", check=alias)
            self.assertEqual(self.said("far")[0], expected, output)

    def test_anotherNode(self) -> None:
        """An alias of another node follows the catalog."""

        def disk(status: str) -> None:
            check = HealthCheck(node="rack", check_id="disk", name="disk", status=status)
            request = RegisterRequest(datacenter="dc1", node="rack", address="10.0.0.1", check=check)
            self.agent.served.call("Catalog.Register", request)
            self.agent.clock.advance(0)

        disk(CRITICAL)
        self.own.register_check(CheckDefinition(name="far", alias_node="rack"), "")
        self.assertEqual(self.said("far"), (CRITICAL, 'Aliased check "disk" failing: '))
        self.agent.clock.advance(0)
        disk(PASSING)
        self.assertEqual(self.said("far"), (PASSING, "All checks passing."))
        self.own.deregister_check("far")

    def test_anotherNodesService(self) -> None:
        """
        An alias check of a service on another node is critical while the service does not exist, and passes if the
        service has a passing check or none.
        """
        change = self.change
        missing = (CRITICAL, "Service db could not be found on node rack")
        db = NodeService(id="db", service="db")
        beat = HealthCheck(node="rack", check_id="beat", name="beat", service_id="db", status=PASSING)
        change("Catalog.Register", address="10.0.0.1")
        self.own.register_check(CheckDefinition(name="far", alias_node="rack", alias_service="db"), "")
        self.assertEqual(self.said("far"), missing)
        change("Catalog.Register", address="10.0.0.1", service=db, check=beat)
        self.assertEqual(self.said("far"), (PASSING, "All checks passing."))
        change("Catalog.Deregister", check_id="beat")
        self.assertEqual(self.said("far"), (PASSING, "No checks found."))
        change("Catalog.Register", address="10.0.0.1", check=beat)
        change("Catalog.Deregister", service_id="db")
        self.assertEqual(self.said("far"), missing)
        self.own.deregister_check("far")
