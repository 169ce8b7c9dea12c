"""A client that passes each C{After} as C{after} gets each key once, whatever its name."""

from urllib.parse import quote

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.api.methods.kv import browsing
from txconsul.testing import MemoryCluster

#: In their order. Some are not UTF-8, some look like a cursor, and one has the replacement character.
KEYS = [b"a", b"~hex~", b"~hex~61", b"~hex~61/x", b"\x80", "\ufffd".encode(), b"\xfe/x", b"\xfe/y", b"\xff", b"\xff/z"]


@slow
class CursorTests(SynchronousTestCase):
    """Pages of one row, through a client agent. The size of each value is the key's place in L{KEYS}."""

    def setUp(self):
        cluster = MemoryCluster(1, 1).start()
        self.addCleanup(cluster.stop)
        self.agent = cluster["client1"]
        for place, key in enumerate(KEYS):
            self.agent.ask("PUT", f"/v1/kv/{quote(key)}?flags={place}", "x" * place)

    def pages(self, route):
        """Return the pages; at most twice as many as there are keys."""
        pages = [self.agent.ask("GET", f"/v1/txconsul/{route}").json()]
        while (after := pages[-1]["After"]) and len(pages) < 2 * len(KEYS):
            pages.append(self.agent.ask("GET", f"/v1/txconsul/{route}&after={quote(after)}").json())
        return pages

    def rows(self, route, *fields):
        return [row.get(field, 0) for page in self.pages(route) for row in page["Keys"] for field in fields]

    def test_pages(self):
        """The pages of keys have each key once, in both directions."""
        self.assertEqual(self.rows("kv?limit=1", "Flags"), [*range(len(KEYS))])
        self.assertEqual(self.rows("kv?limit=1&reverse", "Flags"), [*range(len(KEYS))][::-1])

    def test_form(self):
        """C{After} is the key itself, unless that is not UTF-8 or begins with the marker."""
        cursors = [page["After"] for page in self.pages("kv?limit=1")]
        self.assertEqual([cursors[n] for n in (0, 1, 4, 5)], ["a", "~hex~7e6865787e", "~hex~80", "\ufffd"])

    def test_folder(self):
        """The pages of a folder have each of its keys and folders once."""
        whole = self.rows("kv/folder?limit=100", "Key", "Size", "Count")
        self.assertEqual((self.rows("kv/folder?limit=1", "Key", "Size", "Count"), len(whole)), (whole, 3 * 9))

    def test_search(self):
        """The parts of a search have each key once."""
        self.patch(browsing, "MATCHES_MAX", 1)
        self.assertEqual(self.rows("kv/search?name=", "Size"), [*range(len(KEYS))])
