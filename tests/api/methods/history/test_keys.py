"""Which changes of keys a page of the history has."""

import json
from unittest.mock import Mock

from tests import slow
from tests.api.methods.acl.permitted import EndpointTestCase, permitted
from txconsul.api.methods.history import keys
from txconsul.door.authorizer import ALLOW_ALL
from txconsul.language.duration import SECOND
from txconsul.records.command import Command
from txconsul.records.history import KEY, GapCause
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.state.history.authors import LEADER, UNKNOWN, token_author
from txconsul.state.kv_events import changes, history, large_writes

RECEIPT = "txconsul/sets/mesh/receipt"


class KeyTests(EndpointTestCase):
    def setUp(self):
        super().setUp()
        self.served.keep_events()

    def write(self, *names, op="set", author=LEADER):
        for name in names:
            request = KVSRequest(op=op, dir_ent=DirEntry(key=name.encode(), value=b"1"))
            self.successResultOf(self.served.context.propose(Command.KVS, request, author))

    def lose_deletion(self):
        """Delete the keys below C{tree/} in one write whose events are not kept."""
        self.patch(changes, "EVENTS_MAX", 1)
        self.patch(large_writes, "BYTES_MAX", 0)
        self.write("tree/a", "tree/b")
        self.write("tree/", op="delete-tree")

    def rows(self, token=ALLOW_ALL, **fields):
        return json.loads(self.call("History.List", token, kind=KEY, **fields).body)["Changes"]

    def names(self, *token, **fields):
        return [row["ID"] for row in self.rows(*token, **fields) if row["Action"] != "gap"]

    def lost(self, *token, **fields):
        """Return the prefixes of the large writes that are gaps."""
        return [row["ID"] for row in self.rows(*token, **fields) if row.get("Cause") == GapCause.LARGE_WRITE]

    def test_receipt(self):
        """The receipt of C{apply} is listed only on request."""
        self.write("a", RECEIPT)
        self.assertEqual((self.names(is_prefix=True), self.names(name=RECEIPT.encode())), (["a"], [RECEIPT]))

    def test_earlierRelease(self):
        """The history of keys begins after the events that an earlier release has stored."""
        self.write("a")
        self.patch(keys, "noted_time", lambda entry: None)
        self.assertEqual([row.get("Cause") for row in self.rows(name=b"a")], [GapCause.EVENTS_BEGIN])

    def test_gapOfOtherAuthor(self):
        """A large write is no gap in the changes of another author."""
        self.lose_deletion()
        self.assertEqual((self.lost(is_prefix=True), self.lost(is_prefix=True, by="beef")), (["tree/"], []))

    def test_gapOfOneKey(self):
        """A token that may read only one key learns of a large write that may concern it, but not its prefix."""
        self.lose_deletion()
        self.assertEqual(self.lost(permitted("key:read:tree/a"), name=b"tree/a"), [""])

    def test_gapOfOtherKeys(self):
        """A token that may read no key of a large write does not learn of it."""
        self.lose_deletion()
        self.assertEqual(self.lost(permitted("key_prefix:read:other/"), is_prefix=True), [])

    def page(self, **fields):
        """Return the keys and the causes of gaps on a page of all keys, and its C{Next}."""
        page = json.loads(self.call("History.List", kind=KEY, is_prefix=True, **fields).body)
        return [row.get("Cause") or row["ID"] for row in page["Changes"]], page["Next"]

    def test_unknownAuthors(self):
        """The writes of unknown authors are one gap in a search by author, and that gap does not fill the page."""
        self.write("a", author=token_author("beef", "", ""))
        self.write("b", "c", author=UNKNOWN)
        self.write("d")
        self.assertEqual(self.page(by="beef", limit=1)[0][:2], [GapCause.UNKNOWN_AUTHOR, "a"])

    def test_unknownAuthorOfOtherKey(self):
        """A write of an unknown author is no gap in the changes of another key."""
        self.write("ab", author=UNKNOWN)
        self.assertEqual([row["Cause"] for row in self.rows(name=b"a", by="beef")], [GapCause.EVENTS_BEGIN])

    @slow
    def test_unknownAuthorWithoutSearch(self):
        """The writes of unknown authors are listed like others if no author is requested."""
        self.write("a", "b", author=UNKNOWN)
        self.assertEqual(self.names(is_prefix=True), ["b", "a"])

    def test_withoutKeyLists(self):
        """Without C{enable_key_list_policy}, a token gets the keys that it may only read."""
        self.write("a", "b")
        self.assertEqual(self.names(permitted("key:read:a"), is_prefix=True), ["a"])

    def test_limit(self):
        """A full page ends, and the next one begins with the write that it had no room for."""
        self.write("a", "b", "c")
        first, next = self.page(limit=1)
        self.assertEqual((first, self.page(limit=1, before=next)[0]), (["c"], ["b"]))

    def test_limitAtGap(self):
        """A page that is full does not get the gap of an earlier write."""
        self.lose_deletion()
        self.write("a")
        self.assertEqual(self.page(limit=1)[0], ["a"])

    def test_limitWithinWrite(self):
        """A page may end within a large write, and the next one has the rest of it."""
        self.patch(changes, "EVENTS_MAX", 1)
        self.patch(large_writes, "PIECE_EVENTS", 1)
        self.write("tree/a", "tree/b")
        self.write("tree/", op="delete-tree")
        first, next = self.page(limit=1)
        self.assertEqual((first, self.page(limit=1, before=next)[0]), (["tree/a"], ["tree/b"]))

    def test_endsWithinOldestWrite(self):
        """A page that ends within the oldest write does not claim to have reached the beginning."""
        self.patch(changes, "EVENTS_MAX", 1)
        self.patch(large_writes, "PIECE_EVENTS", 1)
        self.write("tree/a", "tree/b")
        self.served.keep_events()
        self.write("tree/", op="delete-tree")
        self.assertEqual(self.page(limit=1)[0], ["tree/a"])

    def test_beginning(self):
        """A page that reaches the oldest event says that earlier changes are not known."""
        self.write("a")
        self.assertEqual(self.page()[0], ["a", GapCause.EVENTS_BEGIN])

    def test_severalReads(self):
        """A page goes on after the entries of one read from the disk."""
        self.patch(history, "_BACKWARD_ENTRIES_MAX", 1)
        self.write("a", "b")
        self.assertEqual(self.names(is_prefix=True), ["b", "a"])

    def test_since(self):
        """The search ends at the first write that is certainly before the requested time."""
        self.write("a", "b")
        self.served.clock.advance(100)
        self.patch(keys, "noted_time", noted_time := Mock(side_effect=keys.noted_time))
        self.page(since=self.leader.wall())
        self.assertEqual(noted_time.call_count, 1)

    def test_gapBelowKey(self):
        """A large write below a key's name is no gap in the changes of that key."""
        self.lose_deletion()
        self.assertEqual(self.lost(name=b"tree"), [])

    def test_clockBehindFullPage(self):
        """A full page still has a gap if an older write shows that the clock has gone back."""
        self.write("a", "b", "c")
        now = self.leader.wall()
        self.patch(keys, "noted_time", Mock(side_effect=[now - seconds * SECOND for seconds in (0, 30, 15)]))
        self.assertEqual(self.page(limit=1, since=now - 20 * SECOND)[0], ["c", GapCause.CLOCK])
