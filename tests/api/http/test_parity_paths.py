"""Consul's redirects of rare paths."""

from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking


class PathTests(SynchronousTestCase):
    """Paths and the rows that they lead to."""

    def test_escapedLetters(self) -> None:
        """An escaped letter is that letter, also in the part that belongs to the API."""
        asking = Asking()
        asking.ask("PUT", "/v1/%6bv/a%2Fb", b"x")
        self.assertEqual(asking.get("/v1/kv/?keys"), ["a/b"])

    def test_escapedSlashes(self) -> None:
        """A path gets 404 if a slash in the route's own part is escaped as C{%2F}."""
        asking = Asking()
        for target in ("/v1%2Fkv/a", "/v1/kv%2Fa", "/v1%2Ftxn", "/v1/session%2flist"):
            answer = asking.ask("GET", target)
            self.assertEqual(answer.status, 404, target)
            self.assertIn(b"not a recognized HTTP API endpoint", answer.body)  # type: ignore[arg-type]

    def test_escapedSlashesOfNames(self) -> None:
        """An escaped slash belongs to the name at the end of a path, and does not select a longer route."""
        asking = Asking()
        answer = asking.ask("GET", "/v1/acl/policy/name%2Fa")
        self.assertNotIn(b"not a recognized", answer.body)  # type: ignore[arg-type]
        self.assertEqual(asking.ask("PUT", "/v1/agent/service/deregister%2Fa").status, 405)

    def test_reasons(self) -> None:
        """A path with an unprintable character or an incomplete escape gets 400 with the reason."""
        for method, target, word in (
            ("PUT", "/v1/kv/a%07", b"cannot be printed"),
            ("GET", "/v1/kv/a%07", b"cannot be printed"),
            ("GET", "/v1/kv/100%", b"begins no escape"),
        ):
            answer = Asking().ask(method, target, b"")
            self.assertEqual(answer.status, 400)
            self.assertIn(word, answer.body)  # type: ignore[arg-type]

    def test_missingSlash(self) -> None:
        """
        A path with empty or dot segments is redirected to its clean form in one step, including the final slash that
        its route needs.
        """
        for target, location in {
            "/v1//kv?keys": b"/v1/kv/?keys",
            "/v1/kv/a/..": b"/v1/kv/",
            "/v1/./session/info": b"/v1/session/info/",
            "/v1//txn": b"/v1/txn",
        }.items():
            answer = Asking().ask("PUT", target)
            self.assertEqual(answer.status, 307)
            self.assertIn(b"Location: " + location + b"\r\n", answer.head)

    def test_redirectedWrites(self) -> None:
        """The redirect of a read has a page, that of a write only a header."""
        for method, wanted in (("GET", True), ("PUT", False), ("DELETE", False), ("POST", False), ("OPTIONS", False)):
            answer = Asking().ask(method, "/v1/kv//a")
            self.assertEqual(answer.status, 307)
            self.assertIn(b"Location: /v1/kv/a\r\n", answer.head)
            self.assertEqual((b"Content-Type" in answer.head, answer.body != b""), (wanted, wanted), method)
