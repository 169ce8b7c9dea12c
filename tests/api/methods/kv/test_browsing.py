"""Folders and searches, compared with what a list of all keys gives."""

from collections import Counter
from random import Random
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.methods.kv.tokens import token
from tests.api.methods.serving import evaluated
from tests.state.driving import Driven
from txconsul.api.methods.all_methods import METHODS
from txconsul.api.methods.kv import browsing
from txconsul.door.authorizer import ALLOW_ALL, Authorizer
from txconsul.errors import BadRequest, PermissionDenied
from txconsul.records.kv.browsing import KeyFolderRequest, KeyListing, KeySearchRequest, ListedKey, ValueMatch
from txconsul.records.kv.keys import KeyListRequest
from txconsul.state.db import sorted_rows


class BrowsingTests(SynchronousTestCase):
    """Blocks have 4 rows, so that a few keys have many."""

    def setUp(self) -> None:
        self.patch(sorted_rows, "BLOCK_ROWS", 4)
        self.it = Driven()

    def read(self, method: str, request: object, rights: Authorizer = ALLOW_ALL) -> Any:
        """The value of a read."""
        return evaluated(METHODS[method], self.it.store, request, rights.for_response())[1]

    def all_parts(self, method: str, record: Any, rights: Authorizer, **fields: object) -> list[ListedKey]:
        """The rows of one part after the other."""
        parts: list[KeyListing] = [self.read(method, record(**fields), rights)]
        while parts[-1].after:
            parts.append(self.read(method, record(after=parts[-1].after, **fields), rights))
        return [row for part in parts for row in part.keys]

    @slow
    def test_anyKeys(self) -> None:
        """
        For random keys, prefixes, limits and ACL rules, the parts of a folder listing and of a search together agree
        with the plain list of keys that the token may read.
        """
        self.patch(browsing, "MATCHES_MAX", 3)
        self.patch(browsing, "GROUP_KEYS", 4)
        for seed in range(150):
            rng = Random(seed)
            self.it = Driven()

            def name(longest: int, rng: Random = rng) -> bytes:
                return bytes(rng.choices(b"ab/", k=rng.randrange(longest)))

            for _ in range(60):
                key = name(6) or b"c"
                self.it.kv("set", key, key)
            rules = "".join(
                f'{rng.choice(("key", "key_prefix"))} "{name(5).decode()}" {{ policy = "{policy}" }}\n'
                for policy in rng.choices(("read", "deny"), k=rng.randrange(8))
            )
            rights = rng.choice((ALLOW_ALL, token(rules, default=rng.random() < 0.5)))
            prefix = name(3)
            keys = [*self.read("KVS.ListKeys", KeyListRequest(prefix=prefix), rights)]
            rests = [key[len(prefix) :].partition(b"/") for key in keys]
            counts = Counter(prefix + first + slash for first, slash, _ in rests)
            expected = [
                (key, 0, n) if key[len(prefix) :][-1:] == b"/" else (key, len(key), 0) for key, n in counts.items()
            ]
            rows = self.all_parts("KVS.Folder", KeyFolderRequest, rights, prefix=prefix, limit=rng.randrange(1, 5))
            self.assertEqual([(row.key, row.size, row.count) for row in rows], expected, seed)
            rows = self.all_parts("KVS.Search", KeySearchRequest, rights, prefix=prefix, name=b"/ A", value=b"Ba")
            matching = [key for key in keys if {*b"/a"} <= {*key[len(prefix) :]} and b"ba" in key]
            self.assertEqual([row.key for row in rows], matching, seed)

    def test_matchingLine(self) -> None:
        """
        A search in values reports the matching line's number, whatever the line ends, and at most 60 characters on each
        side. The search ignores letter case and takes C{.*} literally.
        """
        self.it.kv("set", b"a", f"İİ\r\ntwo\rthree\n{'x' * 99}Größe.*{'y' * 99}\n".encode())
        self.it.kv("set", b"b", b"\xff\r" + "(größe.*)\r\nend".encode())
        self.it.kv("set", b"c", "größer".encode())
        found = self.read("KVS.Search", KeySearchRequest(value="GRÖßE.*".encode()))
        self.assertEqual(
            [row.match for row in found.keys],
            [
                ValueMatch(line=4, before="…" + "x" * 60, text="Größe.*", after="y" * 60 + "…"),
                ValueMatch(line=2, before="(", text="größe.*", after=")"),
            ],
        )

    def test_limits(self) -> None:
        """A search names the limit that it has reached, and where it ended. It pauses after each long value."""
        for number in range(201):
            self.it.kv("set", b"%03d" % number, b"x" * (400_000 if number < 5 else 1))

        def end(value: bytes) -> tuple[str, bytes]:
            found = self.read("KVS.Search", KeySearchRequest(value=value))
            return found.limit, found.after

        self.assertEqual((end(b"x"), end(b"y")), (("200 matches", b"199"), ("", b"")))
        self.assertGreaterEqual(len([*browsing.search(self.it.store, KeySearchRequest(value=b"y"), ALLOW_ALL)]), 5)
        self.patch(browsing, "SEARCHED_KEYS_MAX", 10)
        self.assertEqual(end(b"y"), ("10 keys", b"009"))
        self.patch(browsing, "SEARCHED_MIB_MAX", 1)
        self.assertEqual(end(b"y"), ("1 MiB", b"002"))
        self.assertRaises(BadRequest, end, b"x" * 257)

    def test_listPolicy(self) -> None:
        """
        With C{enable_key_list_policy}, C{KVS.Folder} and C{KVS.Search} are denied to a token that may only read keys.
        """
        rights = token('key_prefix "" { policy = "read" }', key_lists=True)
        self.assertRaises(PermissionDenied, self.read, "KVS.Folder", KeyFolderRequest(limit=1), rights)
        self.assertRaises(PermissionDenied, self.read, "KVS.Search", KeySearchRequest(), rights)
