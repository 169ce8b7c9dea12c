"""Pages of keys, compared with what a list of all keys gives."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.methods.kv.tokens import token
from tests.api.methods.serving import evaluated
from tests.state.driving import Driven
from txconsul.api.methods.all_methods import METHODS
from txconsul.api.methods.kv.pages import PAGE_BYTES_MAX
from txconsul.door.authorizer import ALLOW_ALL, Authorizer
from txconsul.errors import BadRequest, PermissionDenied
from txconsul.records.kv.keys import KeyListRequest, KeyPage, KeyPageRequest
from txconsul.state.db import sorted_rows


class PagesTests(SynchronousTestCase):
    """Blocks have 4 rows, so that a few keys have many."""

    def setUp(self) -> None:
        self.patch(sorted_rows, "BLOCK_ROWS", 4)
        self.it = Driven()

    def page(self, authorizer: Authorizer = ALLOW_ALL, **fields: object) -> KeyPage:
        """One page."""
        request = KeyPageRequest(**{"limit": 10, **fields})
        page: KeyPage = evaluated(METHODS["KVS.Page"], self.it.store, request, authorizer)[1]
        return page

    @slow
    def test_anyPages(self) -> None:
        """
        For any keys, prefix, limit and rights: the pages together have exactly the keys that the token may read, each
        but the last one is full, and the count is right. The index is that of a list.
        """
        for seed in range(150):
            rng = Random(seed)
            self.it = Driven()

            def name(longest: int, rng: Random = rng) -> bytes:
                return bytes(rng.choices(b"ab/", k=rng.randrange(longest)))

            for _ in range(80):
                self.it.kv(rng.choice(("set", "set", "set", "delete")), name(5) + b"c", b"1")
            rules = ""
            for _ in range(rng.randrange(8)):
                kind, policy = rng.choice(("key", "key_prefix")), rng.choice(("read", "deny"))
                rules += f'{kind} "{name(6).decode()}" {{ policy = "{policy}" }}\n'
            rights = rng.choice((ALLOW_ALL, token(rules, default=rng.random() < 0.5)))
            prefix, limit, backwards = name(3), rng.randrange(1, 9), rng.random() < 0.5
            index, names = evaluated(
                METHODS["KVS.ListKeys"], self.it.store, KeyListRequest(prefix=prefix), rights.for_response()
            )
            wanted, found, last, more = [*names], list[bytes](), b"", True
            while more:
                page = self.page(rights.for_response(), prefix=prefix, limit=limit, reverse=backwards, after=last)
                more = page.more
                self.assertEqual(page.count, len(wanted), f"seed {seed}")
                self.assertEqual(len(page.entries), limit if more else len(wanted) - len(found), f"seed {seed}")
                found += [entry.key for entry in page.entries]
                last = found[-1] if found else b""
            self.assertEqual(found, wanted[::-1] if backwards else wanted, f"seed {seed}")
            request = KeyPageRequest(prefix=prefix)
            self.assertEqual(evaluated(METHODS["KVS.Page"], self.it.store, request, rights.for_response())[0], index)

    def test_hidden(self) -> None:
        """A page is marked as filtered by ACLs only if its prefix covers a key that the token may not read."""
        self.it.kv("set", b"a/1")
        self.it.kv("set", b"b/1")
        reader = token('key_prefix "a/" { policy = "read" }')
        for prefix, hidden in ((b"a/", False), (b"", True)):
            rights = reader.for_response()
            self.page(rights, prefix=prefix)
            self.assertIs(rights.filtered, hidden)

    def test_listPermission(self) -> None:
        """With enable_key_list_policy, pages need the permission to list keys."""
        with self.assertRaises(PermissionDenied):
            self.page(token('key_prefix "" { policy = "read" }', key_lists=True))
        self.page(token('key_prefix "" { policy = "list" }', key_lists=True))

    def test_values(self) -> None:
        """A page has values only on request, and then ends early when their size reaches C{PAGE_BYTES_MAX}."""
        for key in (b"a", b"b", b"c"):
            self.it.kv("set", key, b"x" * (PAGE_BYTES_MAX // 2))
        self.assertEqual([entry.value for entry in self.page().entries], [None] * 3)
        page = self.page(values=True)
        self.assertEqual(([entry.key for entry in page.entries], page.more), ([b"a", b"b"], True))

    def test_limit(self) -> None:
        """A page with the limit 0 has only the count of keys, and a limit of 1001 is refused."""
        self.it.kv("set", b"a")
        self.assertEqual(self.page(limit=0), KeyPage(count=1, more=True))
        with self.assertRaises(BadRequest):
            self.page(limit=1001)
