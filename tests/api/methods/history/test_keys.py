"""Which changes of keys a page of the history has."""

import json

from tests.api.methods.acl.permitted import EndpointTestCase, permitted
from txconsul.api.methods.history import keys
from txconsul.door.authorizer import ALLOW_ALL
from txconsul.records.command import Command
from txconsul.records.history import KEY, GapCause
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.state.kv_events import changes, large_writes

RECEIPT = "txconsul/sets/mesh/receipt"


class KeyTests(EndpointTestCase):
    def setUp(self):
        super().setUp()
        self.served.keep_events()

    def write(self, *names, op="set"):
        for name in names:
            self.served.write(Command.KVS, KVSRequest(op=op, dir_ent=DirEntry(key=name.encode(), value=b"1")))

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
