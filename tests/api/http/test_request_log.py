"""The log line of each HTTP request."""

from typing import Any

from twisted.internet.defer import Deferred
from twisted.logger import Logger, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from txconsul.api.http.request_log import RequestLog, redact_target
from txconsul.net.http_server.request import Request


class TargetTests(SynchronousTestCase):
    """Targets without secrets."""

    def test_hidden(self) -> None:
        """
        C{redact_target} hides tokens, however they are spelled, and the text that is searched for in values. Other
        targets stay unchanged.
        """
        for target, shown in (
            (b"/v1/kv/a", "/v1/kv/a"),
            (b"/v1/kv/a?raw&token=s3cret&index=1", "/v1/kv/a?raw&token=<hidden>&index=1"),
            (b"/v1/kv/a?%74oken=s3cret", "/v1/kv/a?%74oken=<hidden>"),
            (b"/v1/kv/a?recurse?token=s3cret&raw", "/v1/kv/a?recurse?token=<hidden>&raw"),
            (b"/v1/kv/a?raw;Token=s3cret", "/v1/kv/a?raw;Token=<hidden>"),
            (b"/v1/kv/a%3Ftoken%3Ds3cret", "/v1/kv/a%3Ftoken%3D<hidden>"),
            (b"/v1/kv/a&token=s3cret", "/v1/kv/a&token=<hidden>"),
            (b"/v1/acl/info/s3cret?pretty", "/v1/acl/info/<hidden>?pretty"),
            (b"/v1/acl/token/7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a/clone", "/v1/acl/token/7d1c5a0e.../clone"),
            (b"/v1/acl/token/recovery?pretty", "/v1/acl/token/re...?pretty"),
            (b"/v1/acl/token/self", "/v1/acl/token/self"),
            (b"/v1/kv/token=a?keys", "/v1/kv/token=a?keys"),
            (b"/v1/txconsul/kv/search?value=s3cret&prefix=a", "/v1/txconsul/kv/search?value=<hidden>&prefix=a"),
            (b"/ui/dc1/kv/?filter=s3cret&in=values", "/ui/dc1/kv/?filter=<hidden>&in=values"),
            (b"/v1/catalog/nodes?filter=a", "/v1/catalog/nodes?filter=a"),
        ):
            self.assertEqual(redact_target(target), shown)


class RequestLogTests(SynchronousTestCase):
    """Before an application that answers now or later."""

    def ask(self, answer: Any, target: bytes = b"/v1/status/leader") -> list[str]:
        """The log output of a request that takes two milliseconds."""
        lines: list[str] = []
        times = iter((1.0, 1.002))
        log = RequestLog(lambda request: answer, lambda: next(times))
        self.patch(RequestLog, "_log", Logger("x", observer=lambda event: lines.append(formatEvent(event))))  # type: ignore[arg-type]
        self.assertIs(log(Request(b"GET", target, {}, "127.0.0.1:5")), answer)
        return lines

    def test_line(self) -> None:
        """A request's log line has its method, URL, client address and latency, in Consul's format."""
        (line,) = self.ask("answer")
        self.assertEqual(line, "Request finished: method=GET url=/v1/status/leader from=127.0.0.1:5 latency=2ms")

    def test_strangeTarget(self) -> None:
        """A target with spaces, quotes or invalid bytes is logged as one quoted and escaped value."""
        (line,) = self.ask("answer", b'/v1/kv/a from="b"\xff')
        self.assertIn(r'url="/v1/kv/a from=\"b\"\xff" from=', line)

    def test_later(self) -> None:
        """A delayed answer is logged when it is sent."""
        answer: Deferred[str] = Deferred()
        lines = self.ask(answer)
        self.assertEqual(lines, [])
        answer.callback("late")
        self.assertEqual((self.successResultOf(answer), len(lines)), ("late", 1))
