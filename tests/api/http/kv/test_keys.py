"""Consul's answers to rare requests about keys."""

from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking


class PrettyTests(SynchronousTestCase):
    """C{?pretty} on answers that are only a boolean."""

    def test_changes(self) -> None:
        """A successful change returns true, with and without C{?pretty}."""
        asking = Asking()
        for method, target in (
            ("PUT", "/v1/kv/a"),
            ("PUT", "/v1/kv/b?cas=0"),
            ("DELETE", "/v1/kv/a"),
            ("DELETE", "/v1/kv/b?recurse"),
            ("DELETE", "/v1/kv/c?cas=0"),
        ):
            for sign in ("&" if "?" in target else "?", ""):
                answer = asking.ask(method, target + (sign + "pretty" if sign else ""), b"x")
                self.assertEqual((answer.status, answer.body), (200, b"true\n" if sign else b"true"), target)
                asking.ask("DELETE", "/v1/kv/b")

    def test_refusals(self) -> None:
        """A change whose condition does not hold is false."""
        asking = Asking()
        asking.ask("PUT", "/v1/kv/a", b"x")
        for target, body in (("/v1/kv/a?cas=0&pretty", b"false\n"), ("/v1/kv/a?cas=0", b"false")):
            self.assertEqual(asking.ask("PUT", target, b"y").body, body)


class RecursiveDeletionTests(SynchronousTestCase):
    """Deletions that must not reach more keys than their author meant."""

    KEYS = ("app", "app/live/colour", "apple")

    def setUp(self) -> None:
        self.asking = Asking()

    def delete(self, target: str) -> tuple[int, tuple[str, ...]]:
        """Store the keys and send a deletion. Return its status and the keys that are left."""
        for key in self.KEYS:
            self.asking.ask("PUT", f"/v1/kv/{key}", b"x")
        return self.asking.ask("DELETE", target).status, tuple(self.asking.get("/v1/kv/?keys"))

    def test_off(self) -> None:
        """A deletion whose C{recurse} says no deletes one key."""
        for value in ("false", "False", "fALSE", "0", "f", "no", "off"):
            self.assertEqual(self.delete(f"/v1/kv/app?recurse={value}"), (200, self.KEYS[1:]), value)

    def test_on(self) -> None:
        """Any other value of C{recurse} deletes the prefix."""
        for query in ("recurse", "recurse=", "recurse=1", "recurse=True", "recurse=yes"):
            self.assertEqual(self.delete(f"/v1/kv/app?{query}"), (200, ()), query)

    def test_offWithoutKey(self) -> None:
        """With C{recurse=false}, a deletion needs a key."""
        self.assertEqual(self.delete("/v1/kv/?recurse=false"), (400, self.KEYS))

    def test_offWithCas(self) -> None:
        """C{recurse=false} does not conflict with C{cas}, which still counts."""
        self.assertEqual(self.delete("/v1/kv/app?recurse=false&cas=99"), (200, self.KEYS))

    def test_changedPrefix(self) -> None:
        """A recursive deletion is refused if the clean path has another prefix."""
        for prefix in ("app//", "app//live", "/app//", "app/.", "app/./", "app/x/..", "./app", "/", "//", ".", "x/.."):
            for route in ("/v1/kv/", "//v1//kv/", "/v1/%6Bv/"):
                self.assertEqual(self.delete(f"{route}{prefix}?recurse"), (400, self.KEYS), route + prefix)

    def test_otherRedirects(self) -> None:
        """A deletion is redirected if its prefix only loses leading slashes, or if it deletes no prefix."""
        for target in (
            *("/v1/kv//app/?recurse", "/v1/kv///app?recurse", "//v1/kv/app/?recurse", "/v1//kv/?recurse"),
            *("/v1/kv?recurse", "/v1/kv/app//live", "/v1/kv/app//?recurse=false", "/v1/query//a?recurse"),
        ):
            self.assertEqual(self.delete(target), (307, self.KEYS), target)

    def test_read(self) -> None:
        """A recursive read is redirected to the clean path."""
        self.assertEqual(self.asking.ask("GET", "/v1/kv/app//?recurse").status, 307)


class RefusalTests(SynchronousTestCase):
    """Quoted texts in errors."""

    def test_conflicts(self) -> None:
        """
        A write with both C{acquire} and C{release} gets 400, and the error quotes the query, escaped and sorted by
        name.
        """
        answer = Asking().ask("PUT", "/v1/kv/a?release=x%20y&flags=1&acquire=%C3%A9%26&acquire=%ff")
        self.assertEqual(
            (answer.status, answer.body),
            (400, b"Conflicting flags: acquire=%C3%A9%26&acquire=%FF&flags=1&release=x+y\n"),
        )

    def test_numbers(self) -> None:
        """An invalid number is quoted as in Go."""
        for given, shown in (("x%22y", rb'"x\"y"'), ("%00", rb'"\x00"'), ("%ff", rb'"\xff"'), ("", b'""')):
            answer = Asking().ask("PUT", f"/v1/kv/a?cas={given}")
            self.assertEqual(
                (answer.status, answer.body), (500, b"strconv.ParseUint: parsing " + shown + b": invalid syntax")
            )
