"""Long lists of keys for a token that may not read all."""

from twisted.trial.unittest import SynchronousTestCase

from tests.counting import at_most_lines
from txconsul.acl.authorizer import PolicyAuthorizer
from txconsul.acl.rules import read_rules
from txconsul.api.methods.kv.keys import list_, list_keys
from txconsul.basics.steps import finish
from txconsul.door.authorizer import TokenAuthorizer
from txconsul.records.kv.keys import DirEntry, KeyListRequest, KeyRequest
from txconsul.state.store import Store

FOLDERS = [b"a/", b"b/", "é/".encode(), "ê/".encode(), b"\xff/"]
KEYS = [b"%b%04d" % (folder, number) for folder in FOLDERS for number in range(750)]
READ_ALL = 'key_prefix "" { policy = "read" }\n'
RULES = [
    "",
    READ_ALL,
    'key_prefix "a/" { policy = "read" }',
    'key_prefix "a/01" { policy = "list" }\nkey "b/0150" { policy = "write" }',
    READ_ALL + 'key "a/0150" { policy = "deny" }',
    READ_ALL + 'key_prefix "b/015" { policy = "deny" }',
    READ_ALL + 'key_prefix "ê" { policy = "deny" }',
]


def token(rules: str, default: bool = False) -> TokenAuthorizer:
    return TokenAuthorizer("accessor", PolicyAuthorizer([read_rules(rules)], default=default), secret="secret")


class ReadableKeysTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.store = Store()
        for index, key in enumerate(KEYS, 1):
            self.store.kv.set(index, DirEntry(key=key))

    def test_asEachKey(self) -> None:
        """
        A long list has exactly the keys that the token may read one by one, and says whether any were hidden, even if
        the prefix ends within a UTF-8 character.
        """
        for rules, default in [*[(rules, False) for rules in RULES], ('key "a/0150" { policy = "deny" }', True)]:
            for prefix in b"", b"a/", b"b/01", b"\xc3":
                present = [key for key in KEYS if key.startswith(prefix)]
                of_entries, of_names = token(rules, default), token(rules, default)
                expected = [key for key in present if of_names.may("read", "key", key)]
                _, entries = finish(list_(self.store, KeyRequest(key=prefix), of_entries))
                _, names = finish(list_keys(self.store, KeyListRequest(prefix=prefix), of_names))
                self.assertEqual(([entry.key for entry in entries], [*names]), (expected, expected), (rules, prefix))
                self.assertEqual({of_entries.hidden, of_names.hidden}, {expected != present}, (rules, prefix))

    def test_work(self) -> None:
        """The keys of a readable prefix are not checked one by one."""
        reader = token('key_prefix "a" { policy = "read" }')
        finish(self.store.kv.settle_in_steps())
        with at_most_lines(4 * 750):
            _, entries = finish(list_(self.store, KeyRequest(key=b"a"), reader))
            _, folders = finish(list_keys(self.store, KeyListRequest(prefix=b"a", seperator=b"/"), reader))
        self.assertEqual((len(entries), folders), (750, [b"a/"]))
