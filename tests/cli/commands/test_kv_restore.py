"""C{txconsul kv restore}."""

from base64 import b64decode
from io import BytesIO
from pathlib import Path
from types import SimpleNamespace

from tests.cli.invoking import answer
from tests.cli.snapshot_files import SnapshotCommandTestCase, archive_of, state_of
from txconsul.api.methods.kv.keys import EXPIRY_CONDITION
from txconsul.cli.commands import progress
from txconsul.cli.commands.kv import restorer
from txconsul.cli.dispatch import dispatch
from txconsul.cli.kv_requests import OPERATIONS_MAX
from txconsul.records.command import Command
from txconsul.records.kv.lock_flags import MUTEX_FLAGS, SEMAPHORE_FLAGS
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.storage.crc64 import CRC64
from txconsul.storage.snapshot_archive import encode_meta

NOW_MS = 1_800_000_000_000


def key(name, value="saved", **fields):
    return Command.KVS, {"Key": name, "Value": value, **fields}


class KVRestoreTestCase(SnapshotCommandTestCase):
    settings = {}

    def setUp(self):
        self.start(**self.settings)
        self.patch(restorer, "time", SimpleNamespace(time_ns=lambda: NOW_MS * 10**6))

    def restore(self, *keys, flags=(), prefix=""):
        """Restore a snapshot with these keys. Return the exit status, and the output without the counts."""
        self.outcome = self.command("kv", "restore", *flags, self.file(archive_of(state_of(*keys))), prefix)
        return self.outcome.status, self.outcome.out.decode().splitlines()[:-1]

    def entries(self):
        response = self.ask("GET", "kv/?recurse")
        return {entry["Key"]: entry for entry in response.json()} if response.status == 200 else {}

    def values(self):
        return {name: b64decode(entry["Value"] or "").decode() for name, entry in self.entries().items()}

    def writes(self):
        return [line for line in self.requests if not line.startswith("GET")]

    def intercept(self, start, act):
        """Call C{act} before each request that begins with C{start}. It may return the response."""
        exchange = self.exchange
        self.exchange = lambda request: (
            (f"{request.method} {request.target}".startswith(start) and act()) or exchange(request)
        )


class ResultTests(KVRestoreTestCase):
    def test_missing(self):
        """The deleted keys of a prefix return from a server's snapshot with their values and flags. Others do not."""
        for name, value in (("shop/a", "1"), ("shop/folder/", ""), ("shop%2F%2Fb", "2"), ("other", "3")):
            self.ask("PUT", f"kv/{name}?flags={2**64 - 1}", value)
        before, file = self.entries(), self.save()
        self.ask("DELETE", "kv/?recurse")
        self.assertEqual(self.command("kv", "restore", file, "/shop/").status, 0)
        self.assertEqual(
            {name: (entry["Value"], entry["Flags"]) for name, entry in self.entries().items()},
            {name: (entry["Value"], 2**64 - 1) for name, entry in before.items() if name != "other"},
        )

    def test_same(self):
        """A key with the same value and flags is only counted."""
        self.ask("PUT", "kv/a?flags=3", "saved")
        self.assertEqual(self.restore(key("a", Flags=3), flags=["-overwrite"]), (0, []))
        self.assertEqual((self.outcome.out, self.writes()), (b"Keys in the snapshot: 1 (1 unchanged)\n", []))

    def test_differs(self):
        """A key with another value or other flags is named and stays, and the status is 2."""
        self.ask("PUT", "kv/a", "new")
        self.ask("PUT", "kv/b?flags=1", "saved")
        self.assertEqual(self.restore(key("a"), key("b")), (2, ["Differs: a", "Differs: b"]))
        self.assertEqual(self.writes(), [])

    def test_overwrite(self):
        """C{-overwrite} replaces a key that differs, and deletes no newer key."""
        self.ask("PUT", "kv/a", "new")
        self.ask("PUT", "kv/b", "new")
        self.assertEqual(self.restore(key("a"), flags=["-overwrite"]), (0, ["Restored: a"]))
        self.assertEqual(self.values(), {"a": "saved", "b": "new"})

    def test_dryRun(self):
        """A dry run names what would be written, and writes nothing."""
        self.ask("PUT", "kv/a", "new")
        result = self.restore(key("a"), key("b"), flags=["-dry-run", "-overwrite"])
        self.assertEqual((result, self.writes()), ((0, ["Would restore: a: differs now", "Would restore: b"]), []))

    def test_writtenMeanwhile(self):
        """A key that is written after the list stays, even with C{-overwrite}. The rest of its group is restored."""
        self.ask("PUT", "kv/a", "old")
        self.intercept("PUT /v1/txn", lambda: [self.ask("PUT", f"kv/{name}", "new") for name in "ab"] and None)
        status, lines = self.restore(key("a"), key("b"), key("c"), flags=["-overwrite"])
        self.assertEqual((status, self.values()), (2, {"a": "new", "b": "new", "c": "saved"}))
        self.assertEqual(lines[0], "Differs: a: changed while this command ran")

    def test_locks(self):
        """A key with a session or a semaphore's flags, then or now, is named and left out even with C{-overwrite}."""
        session = self.ask("PUT", "session/create", {"NodeChecks": []}).json()["ID"]
        self.ask("PUT", f"kv/a?acquire={session}")
        self.ask("PUT", f"kv/b?flags={SEMAPHORE_FLAGS}")
        keys = key("a"), key("b"), key("c", Session=session), key("d", Flags=SEMAPHORE_FLAGS)
        self.assertEqual(self.restore(*keys, flags=["-overwrite"]), (0, [f"Locked: {name}" for name in "abcd"]))
        self.assertEqual(self.writes(), [])

    def test_flagsOfLock(self):
        """A key that has only the flags of a lock is restored."""
        self.assertEqual(self.restore(key("a", Flags=MUTEX_FLAGS)), (0, ["Restored: a"]))

    def test_expired(self):
        """A key whose time has passed is named and left out."""
        self.assertEqual((self.restore(key("a", ExpiresAt=NOW_MS)), self.writes()), ((0, ["Expired: a"]), []))

    def test_expiresLater(self):
        """A key that expires later gets the remaining time."""
        self.restore(key("a", ExpiresAt=NOW_MS + 20_000))
        self.cluster.advance(19)
        self.assertEqual(self.values(), {"a": "saved"})
        self.cluster.advance(3)
        self.assertEqual(self.values(), {})

    def test_expiryAtConsul(self):
        """If the agent or a server runs Consul, a key that expires is refused, and the others are written."""
        for name, status, text in (("a", 404, "Invalid URL path"), ("b", 500, EXPIRY_CONDITION)):
            self.intercept("PUT /v1/txconsul/", lambda status=status, text=text: answer(text, status))
            result, (refused, restored) = self.restore(key("brief", ExpiresAt=NOW_MS + 1000), key(name))
            self.assertEqual((result, restored), (1, f"Restored: {name}"))
            self.assertRegex(refused, "^Refused: brief: .*expire")

    def test_namesThatListsAlter(self):
        """Keys whose names look the same in a list, because they are not UTF-8, each get their own result."""
        self.ask("PUT", "kv/a%FF", "saved")
        status, lines = self.restore(key("a\ufffd"), key(b"a\xfe"), key(b"a\xff"))
        self.assertEqual((status, lines), (0, ["Restored: a\ufffd", r'Restored: "a\xfe"']))
        self.assertEqual(self.ask("GET", "kv/a%FE?raw").body, b"saved")

    def test_nameWithNewline(self):
        """A name cannot add a line to the output."""
        self.assertEqual(self.restore(key("a\nb"), flags=["-dry-run"]), (0, [r'Would restore: "a\nb"']))


class NarrowTokenTests(KVRestoreTestCase):
    settings = {"acl": {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": "root"}}}

    def setUp(self):
        super().setUp()
        self.ask("PUT", "acl/policy", {"Name": "b", "Rules": 'key "b" { policy = "write" }'})
        self.token = "-token=" + self.ask("PUT", "acl/token", {"Policies": [{"Name": "b"}]}).json()["SecretID"]

    def test_refused(self):
        """Each key that the token may not write is named, the others are written, and the status is 1."""
        status, lines = self.restore(key("a"), key("b"), key(b"c\xff"), flags=[self.token])
        self.assertEqual((status, self.values()), (1, {"b": "saved"}))
        self.assertEqual([line[:10] for line in lines if "Permission denied" in line], ['Refused: "', "Refused: a"])

    def test_hidden(self):
        """A dry run warns if keys only seem to be missing."""
        self.ask("PUT", "kv/a", "saved")
        for token in ([self.token], []):
            self.restore(key("a"), flags=["-dry-run", *token])
            self.assertIn("may not read", self.outcome.err)


class RequestTests(KVRestoreTestCase):
    def test_transactions(self):
        """Keys are listed once, and written in transactions of the largest size."""
        self.restore(*(key(f"k{number}") for number in range(2 * OPERATIONS_MAX + 1)))
        self.assertEqual(self.requests[1:], ["GET /v1/kv/?recurse=", *["PUT /v1/txn"] * 3])  # after the expiries
        self.assertEqual(len(self.values()), 2 * OPERATIONS_MAX + 1)

    def test_largeValues(self):
        """Large values cause no transaction that Consul would refuse."""
        self.restore(key("a", "x" * 200_000), key("b", "x" * 200_000), key("c", "x" * 524_288))
        self.assertEqual(self.writes(), ["PUT /v1/txn", "PUT /v1/kv/c?cas=0", "PUT /v1/txn"])

    def test_failure(self):
        """An error that is not about a key ends the command, with its cause and the counts so far."""
        for status in (429, 500):
            self.ask("DELETE", "kv/?recurse")
            self.requests.clear()
            self.intercept("PUT", lambda status=status: self.writes() and answer("the cause", status))
            self.assertEqual(self.restore(*(key(f"k{number}") for number in range(200)))[0], 1)
            self.assertTrue(self.outcome.out.endswith(b"Keys in the snapshot: 200 (%d restored)\n" % OPERATIONS_MAX))
            self.assertIn("repeat the command: Unexpected response code", self.outcome.err)

    def test_progress(self):
        """Progress is shown only if standard error is a terminal."""
        self.patch(progress, "_SECONDS", 0)
        words = ["kv", "restore", self.file(archive_of(state_of(key("a")))), ""]
        for is_terminal in (False, True):
            errors = type("Stream", (BytesIO,), {"isatty": lambda _, result=is_terminal: result})()
            dispatch(words, {}, BytesIO(), BytesIO(), errors, self.connect)
            self.assertEqual(b"Restoring: 0 of 1 keys" in errors.getvalue(), is_terminal)


class InputTests(KVRestoreTestCase):
    def assertRefused(self, words, cause):
        outcome = self.command("kv", "restore", *words)
        self.assertEqual((outcome.status, self.requests), (1, []))
        self.assertIn(cause, outcome.err)

    def test_missingPrefix(self):
        """The prefix is required."""
        self.assertRefused(["a.snap"], "Missing PREFIX")

    def test_unknownPrefix(self):
        """A prefix that no key of the snapshot has is an error."""
        self.assertRefused([self.file(archive_of(state_of(key("shop/a")))), "shpo/"], 'begins with "shpo/"')

    def test_damagedEnd(self):
        """Nothing is written if only the end of the archive or of its state is missing."""
        state = state_of(*(key(f"k{number}") for number in range(100)))
        for data in (archive_of(state)[:-5], archive_of(state[:-1])):
            self.assertRefused([self.file(data), ""], "Error reading snapshot")

    def test_stateFile(self):
        """A server's C{state.bin} is restored only if it has the checksum of its C{meta.json}."""
        folder, state, checksum = Path(self.mktemp()), state_of(key("a")), CRC64()
        folder.mkdir()
        checksum.update(state)
        meta = SnapshotMeta(version=1, id="2-9-1", index=9, term=2, size=len(state), crc=checksum.digest())
        (folder / "meta.json").write_bytes(encode_meta(meta))
        (folder / "state.bin").write_bytes(state.replace(b"saved", b"sAved"))
        self.assertRefused([str(folder / "state.bin"), ""], "wrong checksum")
        (folder / "state.bin").write_bytes(state)
        self.assertEqual(self.command("kv", "restore", str(folder / "state.bin"), "").status, 0)
