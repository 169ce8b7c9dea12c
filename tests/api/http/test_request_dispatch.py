"""The HTTP API over a real door: routing, checks that every path shares, answers and errors."""

import gzip
import json
from base64 import b64encode
from ipaddress import ip_network
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking, settings
from txconsul.api.http.body_limits import Bodies, Spool
from txconsul.api.http.responses import accepts_gzip
from txconsul.api.http.route_table import ROUTES
from txconsul.net.http_server.request import BodyTooLarge, Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.records.query import Context
from txconsul.storage.large_files import ScratchFile


class RoutingTests(SynchronousTestCase):
    """Which row serves a path."""

    def test_unknownPath(self) -> None:
        """An unknown path gets 404, with different messages for paths inside and outside of C{/v1/}."""
        asking = Asking()
        for target, word in {"/v1/nothing": b"not a recognized", "/nothing": b"ensure the path starts"}.items():
            answer = asking.ask("GET", target)
            self.assertEqual(answer.status, 404)
            self.assertIn(word, answer.body)

    def test_methods(self) -> None:
        """An unsupported method is refused, with the list of supported ones. OPTIONS returns this list."""
        asking = Asking()
        answer = asking.ask("POST", "/v1/kv/a")
        self.assertEqual((answer.status, answer.body), (405, b"method POST not allowed"))
        self.assertIn(b"Allow: OPTIONS,GET,PUT,DELETE\r\n", answer.head)
        self.assertEqual(asking.ask("OPTIONS", "/v1/kv/a").status, 200)

    def test_redirects(self) -> None:
        """Unclean paths, and a prefix without its slash, are redirected with their query."""
        asking = Asking()
        for target, location in {"/v1/kv/a//b?raw": b"/v1/kv/a/b?raw", "/v1/kv?keys": b"/v1/kv/?keys"}.items():
            answer = asking.ask("GET", target)
            self.assertEqual(answer.status, 307)
            self.assertIn(b"Location: " + location + b"\r\n", answer.head)

    def test_notServed(self) -> None:
        """
        With ACLs disabled, listing tokens gets 401 with "ACL support disabled". A GET of the route that registers
        services gets 405.
        """
        asking = Asking()
        self.assertEqual(asking.ask("GET", "/v1/agent/service/register").status, 405)
        answer = asking.ask("GET", "/v1/acl/tokens")
        self.assertEqual((answer.status, answer.body), (401, b"ACL support disabled"))

    def test_everyRowAnswers(self) -> None:
        """Every method of every route returns a valid status."""
        asking = Asking()
        need_whole_server = (b"snapshot", b"txconsul/verify-state", b"txconsul/mesh/calls", b"connect/ca/rotation")
        for route in ROUTES:
            for method in route.methods:
                for rest in ("", "x", "%ff"):
                    if route.path.removeprefix(b"/v1/") in need_whole_server:
                        continue  # tested elsewhere
                    verb = "GET" if method == "*" else method
                    answer = asking.raw(verb, route.path.decode() + (rest if route.path.endswith(b"/") else ""))
                    if isinstance(answer, HTTPResponse):
                        self.assertIn(answer.status // 100, (2, 3, 4, 5), (route, method))


class SharedCheckTests(SynchronousTestCase):
    """Rules for all paths."""

    def test_blocked(self) -> None:
        """Blocked prefixes are refused, whatever the method."""
        asking = Asking(blocked=["/v1/agent/self", "/v1/catalog/n"])
        for method, target in (("GET", "/v1/agent/self"), ("OPTIONS", "/v1/agent/self"), ("GET", "/v1/catalog/nodes")):
            answer = asking.ask(method, target)
            self.assertEqual((answer.status, answer.body), (403, b"Endpoint is blocked by agent configuration"))
        self.assertEqual(asking.ask("GET", "/v1/catalog/services").status, 200)

    def test_blockedKeys(self) -> None:
        """Keys that are blocked below /v1/kv/ are blocked in the extensions, in every spelling."""
        for prefix in ("/v1/kv", "/v1/kv/", "/v1/kv/e"):
            asking = Asking(blocked=[prefix])
            for method, target in (
                ("PUT", "/v1/%6bv/%65"),
                ("PUT", "/v1/txconsul/kv/e?ttl=1h"),
                ("PUT", "/v1/txconsul/%6bv/%65?ttl=1h"),
                ("PUT", "http://host/v1/txconsul/kv/e?ttl=1h"),
                ("PUT", "/v1/txconsul/kv/events?ttl=1h"),
                ("GET", "/v1/txconsul/kv?prefix=%65"),
                ("GET", "/v1/txconsul/kv/events?prefix=e"),
            ):
                self.assertEqual(asking.ask(method, target).status, 403, (prefix, target))
        self.assertEqual(asking.ask("GET", "/v1/txconsul/kv?prefix=other").status, 200)

    def test_writers(self) -> None:
        """Only the configured networks may write. All may read."""
        asking = Asking(write_networks=[ip_network("10.0.0.0/8")])
        answer = asking.ask("PUT", "/v1/kv/a", b"1")
        self.assertEqual((answer.status, answer.body), (403, b"Access is restricted"))
        self.assertEqual(asking.ask("GET", "/v1/kv/a").status, 404)
        self.assertEqual(Asking(write_networks=[ip_network("127.0.0.0/8")]).ask("PUT", "/v1/kv/a", b"1").status, 200)

    def test_sameHead(self) -> None:
        """
        Repeated requests with the same method, target and headers get current data, and each is checked against the
        networks that may write. A namespace header is still refused.
        """
        asking = Asking(write_networks=[ip_network("10.0.0.0/8")])

        def ask(method: bytes, client: str = "127.0.0.1:1", body: bytes = b"", **headers: str) -> HTTPResponse:
            lines = {name.encode(): value.encode() for name, value in headers.items()}
            head = asking.head(method, b"/v1/kv/a", lines)
            found: Any = asking.api(Request(method, b"/v1/kv/a", lines, client, body=body, head=head))
            return found if isinstance(found, HTTPResponse) else self.successResultOf(found)

        self.assertEqual(ask(b"GET").status, 404)
        for value in (b"1", b"1", b"2"):
            self.assertEqual(ask(b"PUT", "10.0.0.1:1", value).status, 200)
            self.assertEqual(json.loads(ask(b"GET").body)[0]["Value"], b64encode(value).decode())  # type: ignore[arg-type]
        self.assertEqual(ask(b"GET", namespace="x").status, 200)
        self.assertEqual(ask(b"GET", **{"x-consul-namespace": "x"}).status, 400)
        self.assertEqual(ask(b"DELETE", "10.0.0.1:1").status, 200)
        self.assertEqual(ask(b"DELETE").status, 403)
        self.assertEqual(ask(b"GET").status, 404)

    def test_sameHeadAfterNewDefaultToken(self) -> None:
        """
        A repeated request without a token uses the default token that is set at that moment. A request with its own
        token keeps it.
        """
        asking, tokens = Asking(), []
        call = asking.served.door.call

        def note_token(method: str, request: object, context: Context) -> object:
            tokens.append(context.token)
            return call(method, request, context)

        self.patch(asking.served.door, "call", note_token)
        for token in ("first", "second", ""):
            asking.api.change_token(token)
            for target in ("/v1/kv/a", "/v1/kv/a", "/v1/kv/b?token=own"):
                asking.ask("GET", target)
        self.assertEqual(tokens, ["first", "first", "own", "second", "second", "own", "", "", "own"])

    def test_headers(self) -> None:
        """
        Configured response headers are added to responses, also for unknown paths, in canonical capitalization.
        C{translate_wan_addrs} adds its own header.
        """
        asking = Asking(response_headers={"x-custom": "1"}, translate_wan_addrs=True)
        for target in ("/v1/kv/a", "/v1/nothing", "/"):
            self.assertIn(b"X-Custom: 1\r\n", asking.ask("GET", target).head)
        self.assertIn(b"X-Consul-Translate-Addresses: true\r\n", asking.ask("GET", "/v1/kv/a").head)

    def test_enterprise(self) -> None:
        """Namespaces and partitions are refused, in the query and in headers."""
        asking = Asking()
        for answer in (
            asking.ask("GET", "/v1/kv/a?ns=x"),
            asking.ask("GET", "/v1/kv/a?partition=x"),
            asking.ask("GET", "/v1/kv/a", x_consul_namespace="x"),
            asking.ask("GET", "/v1/kv/a", x_consul_partition="x"),
        ):
            self.assertEqual(answer.status, 400)
            self.assertIn(b"Consul Enterprise feature", answer.body)

    def test_broken(self) -> None:
        """An unexpected exception is logged, and answered with 500."""
        asking = Asking()
        asking.served.store.kv = None  # type: ignore[assignment]
        self.assertEqual(asking.ask("GET", "/v1/kv/a").status, 500)
        self.assertEqual(len(self.flushLoggedErrors(AttributeError)), 1)

    def test_gzip(self) -> None:
        """Long bodies are compressed for clients that accept it. Short ones are not."""
        asking = Asking(kv_max_value_size=10_000)
        asking.ask("PUT", "/v1/kv/long", b"x" * 5000)
        asking.ask("PUT", "/v1/kv/short", b"x")
        answer = asking.ask("GET", "/v1/kv/long?raw", accept_encoding="deflate, gzip;q=0.5")
        self.assertIn(b"Content-Encoding: gzip\r\n", answer.head)
        self.assertEqual(gzip.decompress(answer.body), b"x" * 5000)  # type: ignore[arg-type]
        self.assertNotIn(b"Content-Encoding", asking.ask("GET", "/v1/kv/short?raw", accept_encoding="gzip").head)
        self.assertNotIn(b"Content-Encoding", asking.ask("GET", "/v1/kv/long?raw").head)

    def test_acceptEncoding(self) -> None:
        """
        C{accepts_gzip} is true if the header lists C{gzip} or C{*}, in any letter case, unless the weight is zero or
        invalid.
        """
        for header in (b"gzip", b"GZIP", b"deflate, gzip", b"gzip;q=0.1", b"*", b"br,gzip , x"):
            self.assertTrue(accepts_gzip(header), header)
        for header in (b"", b"deflate", b"gzip;q=0", b"xgzip", b"gzip;q=."):
            self.assertFalse(accepts_gzip(header), header)

    def test_pretty(self) -> None:
        """JSON is indented with C{?pretty}, and always if it is configured."""
        self.assertEqual(Asking().ask("GET", "/v1/kv/?keys&pretty").body, b"[]\n")
        asking = Asking(always_pretty=True)
        asking.ask("PUT", "/v1/kv/a", b"1")
        self.assertEqual(asking.ask("GET", "/v1/kv/?keys").body, b'[\n    "a"\n]')


class KVTests(SynchronousTestCase):
    """Keys over HTTP."""

    def test_putGetDelete(self) -> None:
        """A key is written, read and deleted, with its headers and fields."""
        asking = Asking()
        self.assertEqual(asking.ask("PUT", "/v1/kv/a?flags=7", b"hello").body, b"true")
        answer = asking.ask("GET", "/v1/kv/a")
        self.assertIn(b"X-Consul-Index: 1\r\n", answer.head)
        (entry,) = json.loads(answer.body)  # type: ignore[arg-type]
        self.assertEqual((entry["Key"], entry["Value"], entry["Flags"]), ("a", "aGVsbG8=", 7))
        self.assertNotIn("Session", entry)
        raw = asking.ask("GET", "/v1/kv/a?raw")
        self.assertEqual(raw.body, b"hello")
        self.assertIn(b"X-Content-Type-Options: nosniff\r\n", raw.head)
        self.assertEqual(asking.ask("DELETE", "/v1/kv/a").body, b"true")
        self.assertEqual(asking.ask("GET", "/v1/kv/a").status, 404)

    def test_emptyValue(self) -> None:
        """An empty value is null."""
        asking = Asking()
        asking.ask("PUT", "/v1/kv/a", b"")
        self.assertIsNone(asking.get("/v1/kv/a")[0]["Value"])

    def test_notUTF8(self) -> None:
        """A key that is not valid UTF-8 is stored unchanged. JSON has replacement characters."""
        asking = Asking()
        asking.ask("PUT", "/v1/kv/a%ff", b"1")
        self.assertEqual(asking.ask("GET", "/v1/kv/a%ff?raw").body, b"1")
        self.assertEqual(asking.get("/v1/kv/?keys"), ["a\ufffd"])

    def test_conflicts(self) -> None:
        """Conflicting parameters and invalid numbers are refused."""
        asking = Asking()
        answer = asking.ask("PUT", "/v1/kv/a?acquire=b&release=a")
        self.assertEqual((answer.status, answer.body), (400, b"Conflicting flags: acquire=b&release=a\n"))
        self.assertEqual(asking.ask("PUT", "/v1/kv/a?cas=x").status, 500)
        self.assertEqual(asking.ask("DELETE", "/v1/kv/a?recurse&cas=1").status, 400)

    def test_blocking(self) -> None:
        """A read that waits is answered by the write."""
        asking = Asking()
        asking.ask("PUT", "/v1/kv/a", b"1")
        waiting = asking.raw("GET", "/v1/kv/a?index=1&wait=10s&raw")
        self.assertNoResult(waiting)
        asking.ask("PUT", "/v1/kv/a", b"2")
        self.assertEqual(self.successResultOf(waiting).body, b"2")


class SessionAndTxnTests(SynchronousTestCase):
    """Sessions and transactions over HTTP."""

    def setUp(self) -> None:
        """The agent's own node, with the check that its sessions hang on."""
        self.asking = Asking()
        body = {"Node": "a", "Address": "10.0.0.1", "Check": {"CheckID": "serfHealth", "Status": "passing"}}
        self.assertEqual(self.asking.ask("PUT", "/v1/catalog/register", json.dumps(body).encode()).body, b"true")

    def create(self, **session: Any) -> Any:
        """A session's id, or the refusal."""
        answer = self.asking.ask("PUT", "/v1/session/create", json.dumps(session).encode())
        return json.loads(answer.body)["ID"] if answer.status == 200 else answer  # type: ignore[arg-type]

    def test_defaults(self) -> None:
        """
        A session that is created from an empty object belongs to the agent's node, depends on the check C{serfHealth},
        and has a lock delay of 15 seconds.
        """
        made = self.create()
        (shown,) = self.asking.get(f"/v1/session/info/{made}")
        self.assertEqual(
            (shown["Node"], shown["NodeChecks"], shown["LockDelay"]), ("a", ["serfHealth"], 15_000_000_000)
        )

    def test_lockDelay(self) -> None:
        """A lock delay is a duration, seconds, or nanoseconds."""
        for given, wanted in (("20s", 20), (20, 20), (5_000_000_000, 5), (None, 15), ("0s", 0)):
            (shown,) = self.asking.get(f"/v1/session/info/{self.create(LockDelay=given)}")
            self.assertEqual(shown["LockDelay"], wanted * 1_000_000_000, given)
        self.assertEqual(self.create(LockDelay="20").status, 400)

    def test_badBodies(self) -> None:
        """An invalid session is refused."""
        for body in (b"{", b"[]", b'{"Name": 5}', b'{"TTL": 15}'):
            self.assertEqual(self.asking.ask("PUT", "/v1/session/create", body).status, 400, body)

    def test_txn(self) -> None:
        """A transaction returns its results with 200, or its errors with 409."""
        body = b'[{"KV": {"Verb": "set", "Key": "a", "Value": "MQ=="}}, {"KV": {"Verb": "get", "Key": "a"}}]'
        answer = self.asking.ask("PUT", "/v1/txn", body)
        self.assertEqual(answer.status, 200)
        results = json.loads(answer.body)["Results"]  # type: ignore[arg-type]
        self.assertEqual([one["KV"]["Value"] for one in results], [None, "MQ=="])
        body = b'[{"KV": {"Verb": "set", "Key": "b", "Value": "MQ=="}}, {"KV": {"Verb": "get", "Key": "none"}}]'
        answer = self.asking.ask("PUT", "/v1/txn", body)
        self.assertEqual(answer.status, 409)
        self.assertEqual(self.asking.get("/v1/kv/?keys"), ["a"])

    def test_txnLimits(self) -> None:
        """A transaction gets 413 if it has 129 operations, or a value above the size limit."""
        many = json.dumps([{"KV": {"Verb": "get", "Key": "a"}}] * 129).encode()
        self.assertEqual(self.asking.ask("PUT", "/v1/txn", many).status, 413)
        long = json.dumps([{"KV": {"Verb": "set", "Key": "a", "Value": "eHh4" * 400}}]).encode()
        answer = self.asking.ask("PUT", "/v1/txn", long)
        self.assertEqual((answer.status, answer.body), (413, b'Value for key "a" is too large (1200 > 1000 bytes)'))


class BodyTests(SynchronousTestCase):
    """The maximum size of bodies, and where they are stored."""

    def request(self, method: str, target: str, length: str | None = None) -> Request:
        """A request before its body."""
        headers = {} if length is None else {b"content-length": length.encode()}
        return Request(method.encode(), target.encode(), headers, "127.0.0.1:1")

    def test_limits(self) -> None:
        """
        The body of a key's value and that of a transaction each have their configured size limit. Other bodies are
        limited to 8 MiB.
        """
        bodies = Bodies(settings(), lambda request: None, lambda error, request: None, ScratchFile)
        for target in ("/v1/kv/a?x", "/v1/txconsul/kv/a?ttl=1s"):
            self.assertEqual(bodies.take(self.request("PUT", target)), (1000, None))
        self.assertEqual(bodies.take(self.request("PUT", "/v1/txn")), (2000, None))
        self.assertEqual(bodies.take(self.request("PUT", "/v1/session/create")), (8 << 20, None))

    def test_refused(self) -> None:
        """
        A body that is too large gets 413 with its length and the limit. For a key's value, the message also links to
        documentation.
        """
        answer = Bodies(settings(), lambda request: None, lambda error, request: None, ScratchFile).refusal_response(
            self.request("PUT", "/v1/kv/a"), BodyTooLarge(1001, 1000)
        )
        self.assertEqual(answer.status, 413)
        self.assertIn(b"Request body(1001 bytes) too large, max size: 1000 bytes. See https://", answer.body)
        answer = Bodies(settings(), lambda request: None, lambda error, request: None, ScratchFile).refusal_response(
            self.request("PUT", "/v1/config"), BodyTooLarge(9 << 20, 8 << 20)
        )
        self.assertEqual(
            (answer.status, answer.body), (413, b"Request body(9437184 bytes) too large, max size: 8388608 bytes")
        )

    def test_snapshotWithOtherMethod(self) -> None:
        """Only a PUT has the limit of archives, since the bodies of other methods stay in memory."""
        bodies = Bodies(settings(), lambda request: None, lambda error, request: None, ScratchFile)
        for method in ("POST", "GET"):
            self.assertEqual(bodies.take(self.request(method, "/v1/snapshot")), (8 << 20, None))

    def test_escapedRoute(self) -> None:
        """A route has the same limit if letters of its path are escaped."""
        bodies = Bodies(settings(), lambda request: None, lambda error, request: None, ScratchFile)
        longest = "".join(char if char == "/" else f"%{ord(char):x}" for char in "/v1/txconsul/kv/a")
        for target, limit in {"/v1/%6bv/a": 1000, longest: 1000, "/v1/%74xn?stale": 2000}.items():
            self.assertEqual(bodies.take(self.request("PUT", target)), (limit, None))

    def test_sink(self) -> None:
        """A snapshot archive is written to a file."""
        bodies = Bodies(settings(), lambda request: None, lambda error, request: None, ScratchFile)
        _, sink = bodies.take(self.request("PUT", "/v1/snapshot?dc=dc1"))
        assert isinstance(sink, Spool)
        sink.write(b"ab")
        sink.write(b"c")
        self.assertEqual(self.successResultOf(sink.file.finish()).read(), b"abc")
