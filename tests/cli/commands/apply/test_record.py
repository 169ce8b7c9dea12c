"""What a set remembers of its last run."""

import json
import re
import shlex
import zlib
from base64 import b64decode
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.cli.commands.apply.set_case import (
    ACL,
    CHANGED,
    FILES,
    PADDING,
    ROOT,
    SetTestCase,
    defaults,
    entries,
    record_rule,
)
from tests.released.releases import DATA
from txconsul.cli.commands.apply import record_update
from txconsul.cli.commands.apply.owners import find_sets
from txconsul.cli.commands.apply.record_format import OBJECTS_MAX, RecordedVersion, decode_record, encode_record
from txconsul.cli.interrupts import Interrupted
from txconsul.language.go.flags import Parsed
from txconsul.net.http_client.agent_settings import read_settings

KEYS = 'key_prefix "shop/" { policy = "write" }'


def without(files, path):
    return {other: data for other, data in files.items() if other != path}


@slow
class FormatTests(SynchronousTestCase):
    def size(self, count, *flags):
        random = Random(1)
        versions = {
            random.getrandbits(48): RecordedVersion(random.getrandbits(30), *random.choice(flags)) for _ in range(count)
        }
        value = encode_record("shop/", versions)
        self.assertEqual(decode_record(value), ("shop/", versions))
        return len(value)

    def test_size(self):
        self.assertLess(self.size(40_000, ()), 450_000)

    def test_largestRecordFitsIntoAKey(self):
        self.assertLess(self.size(OBJECTS_MAX, (), (True, False), (True, True)), 512 << 10)

    def test_storedFlags(self):
        """The highest bit of a stored version says that it is pending, and the next that the object may be missing."""
        for flags, first_byte in ((True, False), 0x80), ((True, True), 0xC0):
            objects = json.loads(encode_record("", {1: RecordedVersion(7, *flags)}))["Objects"]
            self.assertEqual(zlib.decompress(b64decode(objects))[8:], bytes([first_byte, 0, 0, 7]))

    def test_damaged(self):
        good = json.loads(encode_record("", {1: RecordedVersion(2)}))
        for change in (
            {"Format": 2},
            {"Count": 2},
            {"Count": "1"},
            {"KeyPrefix": 1},
            {"Objects": good["Objects"][:-4]},
        ):
            self.assertIsNone(decode_record(json.dumps(good | change).encode()), change)
        for value in (b"", b"[]", b"\xff"):
            self.assertIsNone(decode_record(value))


@slow
class DecisionTests(SetTestCase):
    def test_deleted(self):
        """An object that was deleted by hand returns only with the flag that the refusal prints."""
        files = FILES | {"roles/ci.json": {}, "keys/it's a key": ""}
        self.apply(files)
        policy, role = self.get("acl/policy/name/a")["ID"], self.get("acl/role/name/ci")["ID"]
        for path in (
            *(f"acl/policy/{policy}", f"acl/role/{role}", "acl/auth-method/ci"),
            *("config/service-intentions/db", "kv/shop/it's%20a%20key"),
        ):
            self.ask("DELETE", path)
            flag = re.search("Otherwise, (.*) creates", self.apply(files, "-adopt", status=1))[1]
            self.assertIn("1 change,", self.apply(files, *shlex.split(flag)))

    def test_deletedWithItsFile(self):
        """An object that is gone, like its file, is forgotten."""
        self.apply(FILES)
        self.ask("DELETE", "kv/shop/colour")
        self.apply(without(FILES, "keys/colour"))
        self.assertIn("create key", self.apply(FILES))

    def test_rollback(self):
        """An entry that is written back with its old mark counts as changed by hand."""
        self.apply(FILES)
        old = self.get("config/service-intentions/db")
        self.apply(CHANGED)
        self.put("config", old)
        self.assertRefused("since the last run", CHANGED)

    def test_prunedAndWrittenBack(self):
        """An entry that is written back after it was pruned is not pruned again."""
        self.apply(FILES | PADDING)
        old = self.get("config/service-intentions/db")
        self.apply(PADDING, "-prune")
        self.put("config", old)
        self.assertRefused("since the last run", PADDING, "-prune")

    def test_lostMarkIsWrittenAgain(self):
        self.apply(FILES | PADDING)
        self.put("config", CHANGED["config/db.json"])
        self.assertIn("only its mark changes", self.apply(FILES | {"config/db.json": CHANGED["config/db.json"]}))
        self.assertIn("delete service-intentions db", self.apply(PADDING, "-prune"))

    def test_unmarkedEntryIsNeverDeleted(self):
        self.apply(FILES | PADDING)
        self.put("config", FILES["config/db.json"])
        self.assertRefused("has lost the set's mark", PADDING, "-prune", "-adopt=all")

    def test_adoptNamesOnlySome(self):
        """C{-adopt} undoes only what its values name. A star is no wildcard."""
        files = {f"keys/{name}": "1" for name in ("a/1", "a/2", "ab")}
        self.apply(files)
        for name in ("a/1", "a/2", "ab"):
            self.put(f"kv/shop/{name}", b"2")
        output = self.apply(files, "-adopt", "-adopt=key:shop/a/", "-adopt=key:shop/a*", status=1)
        self.assertEqual(re.findall(r"-adopt=\S+", output), ["-adopt=key:shop/a*", "-adopt=key:shop/ab"])

    def test_forget(self):
        """C{-forget} leaves a key to the application that has taken it over."""
        self.apply({"keys/a": "1"} | PADDING)
        self.put("kv/shop/a?flags=7", b"2")
        self.assertRefused("-forget=key:shop/a keeps it", PADDING, "-prune")
        self.assertIn("forget key shop/a", self.apply(PADDING, "-prune", "-forget=key:shop/a"))
        self.assertSettled(PADDING)

    def test_forgetNeedsNoFileAndNoMark(self):
        self.apply(FILES)
        output = self.apply(
            without(FILES, "config/db.json"), "-forget=key:shop/colour", "-forget=service-intentions:db"
        )
        self.assertEqual((output.count("names no object"), self.writes), (2, []))

    def test_changedKeyPrefix(self):
        """A prefix that lacks the recorded keys stops the run. A wider one does not."""
        self.apply({"keys/a": ""})
        self.assertRefused("its last KeyPrefix", {"set.hcl": 'Name = "shop" KeyPrefix = "shpo/"'})
        self.assertRefused("its last KeyPrefix", {"set.hcl": 'Name = "shop"'})
        self.apply({}, "-prune", "-allow-mass-delete")
        self.apply({"set.hcl": 'Name = "shop" KeyPrefix = "shop/a/"', "keys/b": ""})
        self.assertIn("1 unchanged", self.apply({"keys/a/b": ""}))

    def test_damagedRecord(self):
        self.put("kv/txconsul/sets/shop/config", b"{}")
        self.assertRefused("txconsul/sets/shop/config is damaged", FILES)

    def test_tooMany(self):
        self.patch(record_update, "OBJECTS_MAX", 5)
        self.assertRefused("6 keys; the limit is 5", PADDING)

    def test_recordSaysNothingAboutValues(self):
        """The record of a key does not depend on its value."""
        records = []
        for value in ("yes", "no"):
            self.setUp()
            self.apply({"keys/a": value})
            records.append(self.value("txconsul/sets/shop/keys"))
        self.assertEqual(*records)


@slow
class TokenTests(SetTestCase):
    def test_rule(self):
        """A run that may not write the record prints the rule, and writes nothing."""
        for rules in (KEYS, KEYS + record_rule(access="read")):
            self.assertRefused(record_rule().strip(), PADDING, token=self.token(rules))

    def test_hiddenKeyStaysRecorded(self):
        self.apply({"keys/a": ""} | PADDING)
        self.apply(PADDING, token=self.token(KEYS + record_rule() + 'key "shop/a" { policy = "deny" }'))
        self.assertIn("delete key shop/a", self.apply(PADDING, "-prune"))

    def test_adoptionNeedsOtherRecords(self):
        """A token that cannot see whether another set has a key does not adopt it."""
        self.apply({"keys/a": ""}, name="pay")
        token = self.token(KEYS + record_rule())
        self.assertRefused('"txconsul/sets/" { policy = "list" }', {"keys/a": ""}, "-adopt", token=token)

    def test_moveNeedsFormerRecord(self):
        self.apply({"keys/a": ""}, name="pay")
        for rules in ("", record_rule("pay", "read")):
            token = self.token(KEYS + record_rule() + rules)
            self.assertRefused(record_rule("pay").strip(), {"keys/a": ""}, "-adopt-from=pay", token=token)

    def test_listPolicy(self):
        """Where listing keys needs its own permission, so does adopting them."""
        self.start(configuration={"acl": ACL | {"enable_key_list_policy": True}})
        self.put("kv/shop/a", b"")
        rules = KEYS + record_rule()
        self.apply(PADDING, token=self.token(rules))
        rule = re.search("key_prefix.*", self.apply({"keys/a": ""}, "-adopt", token=self.token(rules), status=1))[0]
        self.apply({"keys/a": ""}, "-adopt", token=self.token(rules + rule))

    def test_findSets(self):
        """Other commands find the set of an object, also if it has no mark."""
        self.apply(FILES)
        client = self.connect(read_settings(Parsed({}), {"CONSUL_HTTP_TOKEN": ROOT}, print))
        for kind, fields, names in [
            ("key", {"Key": "shop/colour"}, ["shop"]),
            ("key", {"Key": "shop/Colour"}, []),
            ("service-intentions", {"Name": "DB"}, ["shop"]),
            ("policy", self.get("acl/policy/name/a"), ["shop"]),
            ("policy", self.get("acl/policy/name/a") | {"Name": "copy"}, []),
            ("binding-rule", {"AuthMethod": "ci"}, ["shop"]),
        ]:
            self.assertEqual(find_sets(client, kind, [None, fields]), names, fields)


@slow
class CutRunTests(SetTestCase):
    def keys(self, value):
        """Return keys for three transactions."""
        return {f"keys/{number:03}": value for number in range(130)}

    def test_revertAfterKill(self):
        """The keys that a killed run has written are the set's, in each of its transactions."""
        self.apply(self.keys("old"))
        self.kill_after(3, self.keys("new"))
        self.assertIn("126 changes", self.apply(self.keys("old")))

    def test_largeValueBeforeKill(self):
        """A later transaction's receipt also covers a value that was too large for a transaction."""
        old, new = ({"keys/a": value * 400_000, "keys/b": value} for value in "12")
        self.apply(old)
        self.kill_after(3, new)
        self.assertIn("2 changes", self.apply(old))

    def test_hotfixAfterKill(self):
        self.apply(self.keys("old"))
        self.kill_after(2, self.keys("new"))
        for name in ("000", "129"):
            self.put(f"kv/shop/{name}", b"hotfix")
        self.assertEqual(self.apply(self.keys("new"), status=1).count("since the last run"), 2)

    def test_rollbackAfterSignal(self):
        """After a signal, only the change that was being made stays pending."""

        def files(protocol):
            return entries(*(defaults(name, protocol) for name in "abc"))

        self.apply(files("tcp"))
        old = [self.get(f"config/service-defaults/{name}") for name in "ac"]
        self.apply(files("http"))
        self.cut_off_after(2, Interrupted(15))
        self.apply(files("grpc"), status=1)
        for entry in old:
            self.put("config", entry)
        self.assertEqual(self.apply(files("grpc"), status=1).count("since the last run"), 2)

    def test_signalAtTheRecord(self):
        """A signal during the first write of the record leaves nothing pending."""

        def interrupt(number):
            self.reconnect()
            raise Interrupted(15)

        self.apply({"keys/a": "1"})
        before = self.value("txconsul/sets/shop/keys")
        self.after_write = interrupt
        self.assertIn("Stopped after 0 of 1", self.apply({"keys/a": "2"}, status=1))
        self.assertEqual(self.value("txconsul/sets/shop/keys"), before)

    def test_cutMove(self):
        """Keys that a failed run has taken from another set are this set's."""
        self.apply({"keys/a": "1"}, name="pay")
        files = {"policies/a.hcl": "", "keys/a": "2"}
        self.cut_off_after(len(files) + 1)
        self.apply(files, "-adopt-from=pay", status=1)
        self.apply(files, "-adopt-from=pay")

    def overlap(self, writes, files):
        """Let a whole run come between the writes of the next one."""

        def run(number):
            if number == writes:
                self.reconnect()
                self.apply(files)

        self.before_write = run

    def test_runInBetween(self):
        """A run stops if another one has written the record since it was read."""
        self.apply({"keys/a": "1"})
        self.overlap(0, {"keys/a": "1", "keys/b": "1"})
        self.assertIn("another run of the set shop", self.apply({"keys/a": "2"}, status=1))
        self.assertEqual(self.value("shop/a"), b"1")

    def test_overlappingRun(self):
        """A run does not erase what a later one has recorded."""
        self.apply({"keys/a": "1"})
        self.overlap(2, {"keys/a": "3", "keys/b": "3"})
        self.apply({"keys/a": "2"})
        self.assertIn("2 changes", self.apply({"keys/a": "4", "keys/b": "4"}))


@slow
class ReleasedSetTests(SetTestCase):
    """A snapshot of a cluster to which 0.15.0 has applied these files."""

    def setUp(self):
        super().setUp()
        self.files = json.loads((DATA / "0.15.0" / "applied-set.json").read_text())
        self.assertEqual(self.ask("PUT", "snapshot", (DATA / "0.15.0" / "applied-set.snap").read_bytes()).status, 200)

    def test_takenOver(self):
        """The first run needs no flag, and only clears the flags of the keys."""
        keys = [path for path in self.files if path.startswith("keys/")]
        self.assertTrue(all(key["Flags"] for key in self.get("kv/shop/?recurse")))
        self.assertIn(f"{len(keys)} changes", self.apply(self.files))
        stored = {key["Key"]: (key["Flags"], b64decode(key["Value"] or "")) for key in self.get("kv/shop/?recurse")}
        self.assertEqual(stored, {path.replace("keys/", "shop/"): (0, self.files[path].encode()) for path in keys})
        self.assertSettled(self.files)

    def test_prunedLater(self):
        self.apply({})
        self.assertIn(f"{len(self.files)} changes", self.apply({}, "-prune", "-allow-mass-delete"))

    def test_changedBeforeTheUpgrade(self):
        self.put(f"kv/shop/colour?flags={self.get('kv/shop/colour')[0]['Flags']}", b"by hand")
        self.assertRefused("since the last run", self.files)
