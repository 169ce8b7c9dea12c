"""txconsul operator raft recover -save, on data directories."""

from io import BytesIO
from pathlib import Path
from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import invoke
from txconsul.agent.server.raft_data.progress import ProgressFile, RaftProgress
from txconsul.basics.steps import finish
from txconsul.records.command import Command
from txconsul.records.config_entry.mesh import MeshConfigEntry
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.raft.log import Configuration, Entry
from txconsul.state.commands import encode_command
from txconsul.state.history.authors import LEADER, with_author
from txconsul.state.history.recorder import ChangeHistory
from txconsul.state.machine import StateMachine
from txconsul.storage.directory import DataDirectory
from txconsul.storage.disk_thread import Inline
from txconsul.storage.segments import SegmentLog
from txconsul.storage.snapshot_archive import open_archive
from txconsul.storage.snapshots import SnapshotStore
from txconsul.storage.stable import StableStore


def put(key):
    return encode_command(Command.KVS, KVSRequest(op="set", dir_ent=DirEntry(key=key.encode(), value=b"value")))


def state_of(keys):
    """Return the state after one entry for each letter. A space is an entry that changes nothing."""
    machine = StateMachine()
    for index, key in enumerate(keys, 1):
        if key != " ":
            machine.apply(index, put(key), None)
            machine.applied(index)
    return b"".join(machine.freeze())


class SaveTests(SynchronousTestCase):
    """At first, the log has three entries, which write the keys a, b and c."""

    def setUp(self):
        self.directory = DataDirectory(self.mktemp())
        self.directory.open()
        self.directory.close()
        (self.directory.path / "lock").write_text("1\n")
        self.file = self.directory.path.with_name("saved.snap")
        StableStore(str(self.directory.vote)).store(2, "")
        self.log = SegmentLog(str(self.directory.raft), Inline(), segment_bytes=1 << 16)
        self.addCleanup(self.log.close)
        for index, key in enumerate("abc", 1):
            self.append(index, put(key))

    def append(self, index, data, extensions=None):
        self.log.append([Entry(index=index, term=1, data=data, extensions=extensions)])
        self.successResultOf(self.log.sync())

    def snapshot(self, index, state, term=1):
        sink = SnapshotStore(str(self.directory.snapshots), Inline()).create(index, term, Configuration(), 1)
        sink.write(state)
        return self.directory.snapshots / self.successResultOf(sink.finish()).id

    def files(self):
        paths = [self.directory.path, *self.directory.path.rglob("*")]
        return {path: (path.stat().st_ctime_ns, path.is_file() and path.read_bytes()) for path in paths}

    def save(self, *flags):
        """Run the command, which must leave every file of the directory as it is."""
        before = self.files()
        data_dir = f"-data-dir={self.directory.path}"
        outcome = invoke("operator", "raft", "recover", data_dir, f"-save={self.file}", *flags)
        self.assertEqual(self.files(), before)
        return outcome

    def assert_saves(self, keys, *flags):
        outcome = self.save(*flags)
        self.assertEqual((outcome.status, outcome.err), (0, ""))
        without_history = StateMachine()
        index = self.load_into(without_history)
        self.assertEqual((index, b"".join(without_history.freeze())), (len(keys), state_of(keys)))

    def load_into(self, machine):
        """Restore the saved archive, and return its index."""
        meta, state = open_archive(BytesIO(self.file.read_bytes()), BytesIO())
        finish(machine.restore(state))
        return meta.index

    def assert_refuses(self, pattern, *flags):
        outcome = self.save(*flags)
        self.assertRegex(outcome.err, pattern)
        self.assertEqual((outcome.status, list(self.file.parent.iterdir())), (1, [self.directory.path]))

    def test_wholeLog(self):
        """C{-save} writes a snapshot with the state after all entries of the log."""
        self.assert_saves("abc")

    def test_onlyOwnerReads(self):
        """The saved snapshot can be read and written only by its owner."""
        self.save()
        self.assertEqual(self.file.stat().st_mode & 0o777, 0o600)

    def test_history(self):
        """The archive has the history of the log's changes."""
        request = ConfigEntryRequest(op="upsert", entry=MeshConfigEntry())
        self.append(4, with_author(encode_command(Command.CONFIG_ENTRY, request), LEADER))
        self.save()
        history = ChangeHistory(lambda index: (0, True))
        self.load_into(StateMachine(history=history))
        self.assertEqual([(row.index, row.kind, row.author) for row in history.rows], [(4, "mesh", LEADER)])

    def test_before(self):
        """C{-before=N} saves the state just before entry N, on both sides of a snapshot and up to the log's end."""
        self.snapshot(2, state_of("ab"))
        for before in range(2, 6):
            self.assert_saves("abc"[: before - 1], f"-before={before}")

    def test_compactedLog(self):
        """
        If the log no longer has the requested state, the error names the nearest values of C{-before} that work, and
        those do work.
        """
        self.snapshot(1, state_of("a"))
        self.snapshot(3, state_of("abc"))
        self.log.reset(3)
        self.append(4, put("d"))
        self.assert_refuses("no longer has .* -before=4 or -before=2$", "-before=3")
        for before in (2, 4, 5):
            self.assert_saves("abcd"[: before - 1], f"-before={before}")

    def test_replacedLog(self):
        """Entries that a leader's snapshot has replaced are not used."""
        self.snapshot(2, state_of("xy"), term=2)
        self.assert_refuses("no longer has", "-before=2")
        self.assert_saves("xy")

    def test_tornEnd(self):
        """An unfinished write is left out, and stays in the log."""
        self.append(4, put("torn"))
        (segment,) = self.directory.raft.glob("*.log")
        data = segment.read_bytes()
        segment.write_bytes(data[: data.index(b"torn")].ljust(len(data), b"\0"))
        self.assert_saves("abc")

    def test_noRepairs(self):
        """
        The state is saved despite a damaged snapshot, a leftover temporary folder and missing files, and none of these
        is repaired.
        """
        (self.snapshot(2, state_of("ab")) / "state.bin").write_bytes(b"damaged")
        (self.directory.snapshots / "1-3-1.tmp").mkdir()
        for name in ("lock", "raft/newest"):
            Path(self.directory.path, name).unlink()
        self.assert_saves("abc")

    def test_pieces(self):
        """A command in several entries is applied, also if its first piece is in a snapshot."""
        first, machine = (put("d")[:9], bytes([8, 1, 16, 0, 24, 2])), StateMachine()
        self.append(4, *first)
        self.append(5, put("d")[9:], bytes([8, 1, 16, 1, 24, 2]))
        self.assert_saves("abc d")
        list(machine.restore(BytesIO(state_of("abc"))))
        machine.apply_piece(4, 1, *first)
        self.snapshot(4, b"".join(machine.freeze()))
        self.assert_saves("abc d")

    def test_failingEntry(self):
        """If an entry cannot be applied, the error names it and suggests a C{-before} that saves the state up to it."""
        self.append(4, put("d")[:9])
        self.append(5, put("e"))
        self.assert_refuses(r"entry 4 \(KVS\) failed .* -before=4$")
        self.assert_saves("abc", "-before=4")

    def test_failureAfterEntry(self):
        """
        An error just after an entry was applied is reported as that entry's failure, with a suggestion for C{-before}.
        """
        self.patch(StateMachine, "applied", Mock(side_effect=[None, KeyError()]))
        self.assert_refuses(r"entry 2 \(KVS\) failed .* -before=2$")

    def test_localError(self):
        """An error of the operating system is reported as it is, without a suggestion to leave out entries."""
        self.patch(StateMachine, "apply", Mock(side_effect=OSError("too many open files")))
        self.assert_refuses("^too many open files$")

    def test_unknownCommand(self):
        """An entry with an unknown command is refused with the message that it needs a newer release."""
        self.append(4, b"\x7f")
        self.assert_refuses("entry 4 needs a newer release")

    def test_unloadableSnapshot(self):
        """
        If the snapshot cannot be loaded, the error suggests a C{-before} that saves an earlier state from the log.
        """
        self.snapshot(3, b"nonsense")
        self.assert_refuses("Cannot load the snapshot .* -before=3$")
        self.assert_saves("ab", "-before=3")

    def test_unsavableState(self):
        """
        If the state cannot be serialized, the error names the index and the exception's type, but not its message.
        """
        self.patch(StateMachine, "freeze", Mock(side_effect=OverflowError("secret")))
        self.assert_refuses("Cannot save the state at index 3: OverflowError. Use")

    def test_trialRestore(self):
        """No file is written if the saved state cannot be restored again."""
        self.patch(StateMachine, "freeze", lambda machine: [b"nonsense"])
        self.assert_refuses("Cannot restore the state at index 3")

    def test_missingWrites(self):
        """A log that has lost applied entries is saved with a warning."""
        ProgressFile(self.directory.path).write(RaftProgress(entry_index=4, entry_term=1))
        self.assertIn("acknowledged writes are missing", self.save().err)
        self.assertTrue(self.file.exists())

    def test_runningAgent(self):
        """C{-save} is refused while an agent uses the data directory."""
        self.directory.open()
        self.addCleanup(self.directory.close)
        self.assert_refuses("another txconsul uses it")

    def test_newerFormat(self):
        """C{-save} is refused for a data directory that a newer release has written."""
        (self.directory.path / "format").write_text("99\n")
        self.assert_refuses("written by a newer txconsul")

    def test_wrongFlags(self):
        """
        C{-save} is refused with C{-alone}, with a C{-before} below 2, and with a target that is empty, inside the data
        directory, a directory, or in a missing directory.
        """
        for flag, pattern in (
            ("-alone", "cannot be combined"),
            ("-before=0", "above 1"),
            ("-before=1", "above 1"),
            ("-save=", "needs a file name"),
            (f"-save={self.directory.vote}", "outside of the data directory"),
            (f"-save={self.file.parent}", "regular file"),
            (f"-save={self.file}/missing", "existing directory"),
        ):
            self.assert_refuses(pattern, flag)

    def test_beforeNeedsSave(self):
        """C{-before} is refused without C{-save}."""
        outcome = invoke("operator", "raft", "recover", f"-data-dir={self.directory.path}", "-alone", "-before=2")
        self.assertIn("-before needs -save", outcome.err)
