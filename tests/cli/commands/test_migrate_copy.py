"""C{txconsul migrate copy}."""

import errno
import fcntl
import json
import os
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import invoke
from tests.cli.other_users import can_give_files_to
from txconsul.cli.commands.migrate import copy
from txconsul.records.codec import gomsgpack
from txconsul.records.raft.log import Configuration, Entry, Server
from txconsul.storage.directory import DataDirectory
from txconsul.system import IS_LINUX

COPIED = {
    "node-id": 0o600,
    "acl-tokens.json": 0o640,
    "auto-config.json": 0o660,
    "serf/local.keyring": 0o600,
    "serf/remote.keyring": 0o600,
    "services/0a": 0o600,
    "checks/0b": 0o400,
    "checks/state/0b": 0o600,
}
LEFT = ("raft/raft.db", "raft/wal/wal-meta.db", "serf/local.snapshot", "checkpoint-signature", "server_metadata.json")


def tree(root):
    """Return the mode, the owner and the content of a folder and of everything in it."""
    return {
        str(path.relative_to(root)): (
            status.st_mode,
            status.st_uid,
            status.st_gid,
            path.is_file() and path.read_bytes(),
        )
        for path in [root, *root.rglob("*")]
        for status in [path.lstat()]
    }


def entry(index, ids):
    """Return a configuration entry as BoltDB has it."""
    group = Configuration(servers=tuple(Server(id=id, address=id) for id in ids))
    return gomsgpack.encode(Entry(index=index, data=gomsgpack.encode(group)))


def snapshot(index, ids):
    """Return the name and the content of a snapshot's metadata."""
    meta = {"Index": index, "Configuration": {"Servers": [{"ID": id} for id in ids]}}
    return {"snapshots/1/meta.json": json.dumps(meta).encode()}


class CopyTests(SynchronousTestCase):
    def setUp(self):
        root = Path(self.mktemp()).resolve()
        self.old, self.new = root / "consul", root / "new folder" / "txconsul"
        for name in (*COPIED, *LEFT):
            path = self.old / name
            path.parent.mkdir(0o750, parents=True, exist_ok=True)
            path.write_text(f"content of {name}")
            path.chmod(COPIED.get(name, 0o644))
        if can_give_files_to(1234, 5678):
            for path in [self.old, *self.old.rglob("*")]:
                os.chown(path, 1234, 5678)

    def refused(self, reason, *paths):
        before = tree(self.old)
        outcome = invoke("migrate", "copy", *map(str, paths or (self.old, self.new)))
        self.assertEqual((outcome.status, outcome.out), (1, b""))
        self.assertIn(reason, outcome.err)
        self.assertEqual(tree(self.old), before)

    def test_fromConsul(self):
        """The files keep their content, mode and owner. Nothing else is copied, and the old directory is unchanged."""
        before = tree(self.old)
        outcome = invoke("migrate", "copy", str(self.old), str(self.new))
        self.assertEqual((outcome.status, outcome.err), (0, ""))
        self.assertEqual(tree(self.old), before)
        expected = (*COPIED, ".", "serf", "services", "checks", "checks/state")
        self.assertEqual(tree(self.new), {name: before[name] for name in expected})
        self.assertIn(f" txconsul agent -config-dir=YOUR_CONFIG_DIR -data-dir='{self.new}'", outcome.out.decode())
        self.assertIn("list-peers", outcome.out.decode())
        self.assertNotIn("set-agent-token", outcome.out.decode())

    def test_group(self):
        """
        The copy gets a C{protection} file only if the latest Raft configuration, in the log or a snapshot, shows that
        the server was in a group with other servers.
        """
        (self.old / "node-id").write_text("a")
        cases = (
            (False, {"wal/1.wal": entry(1, "a"), "wal/2.wal": b""}),
            (False, {"wal/1.wal": entry(1, "x")}),
            (True, {"wal/1.wal": entry(1, "a") + entry(5, "ab") + entry(9, "a")[:60]}),
            (True, {"wal/1.wal": entry(1, "ab"), "wal/2.wal": entry(5, "b")}),
            (False, {"wal/1.wal": entry(9, "a"), **snapshot(7, "ab")}),
            (True, {"raft.db": entry(300, "abc") + entry(1, "a")}),
            (True, {"raft.db": entry(1, "a"), **snapshot(7, "abc")}),
            (False, {"raft.db": entry(1, "abc"), **snapshot(7, "a")}),
            (False, {"snapshots/1/meta.json": b"[]"}),
        )
        (self.old / "raft/snapshots/1").mkdir(parents=True)
        for number, (expected, files) in enumerate(cases):
            for name, data in files.items():
                (self.old / "raft" / name).write_bytes(data)
            new = self.new / str(number)
            self.assertIn(b"'bootstrap_expect = 1'", invoke("migrate", "copy", str(self.old), str(new)).out)
            record = (0o100600, *tree(self.old)["."][1:3], b'{"copied_from_group":true}\n')
            self.assertEqual(tree(new).get("protection"), record if expected else None, number)
            for name in files:
                (self.old / "raft" / name).unlink()

    def test_back(self):
        """
        A txconsul client agent's directory is refused while it is open. Once closed, it is copied even into a directory
        with C{lost+found}, and the output says how to start Consul.
        """
        directory = DataDirectory(self.old.with_name("client"))
        directory.open()
        self.addCleanup(directory.close)
        directory.node_id.write_text("the ID")
        (self.new / "lost+found").mkdir(parents=True)
        self.refused("An agent runs on", directory.path, self.new)
        directory.close()
        output = invoke("migrate", "copy", str(directory.path), str(self.new)).out.decode()
        self.assertEqual(sorted(os.listdir(self.new)), ["lost+found", "node-id"])
        self.assertIn(" consul agent ", output)
        self.assertIn("If you used 'acl set-agent-token' without acl.enable_token_persistence", output)
        self.assertNotIn("list-peers", output)

    def test_runningConsul(self):
        """
        The copy is refused while Consul runs: when its Raft data is locked or, on Linux, when a process has
        C{serf/local.snapshot} open.
        """
        for name in ("raft/raft.db", "raft/wal/wal-meta.db"):
            with (self.old / name).open() as file:
                fcntl.flock(file, fcntl.LOCK_EX)
                self.refused(f"An agent runs on {self.old}. Stop")
        if IS_LINUX:
            with (self.old / "serf/local.snapshot").open("a"):
                self.refused(f"(process {os.getpid()})")
        self.assertFalse(self.new.exists())

    def test_wrongDirectories(self):
        """
        The copy is refused with the cause if the source is missing or no data directory, or if the target is missing
        from the arguments, is the source or inside it, is a file, or is not empty.
        """
        self.refused("Must specify", self.old)
        self.refused("no such file or directory", self.new, self.old.with_name("other"))
        self.refused("is not a data directory", self.old.parent, self.new)
        self.refused("the same as", self.old, self.old / "serf" / "..")
        self.refused("within", self.old, self.old / "new")
        self.refused("not a directory", self.old, __file__)
        (self.new / "file").mkdir(parents=True)
        self.refused("is not empty")

    def test_secured(self):
        """A secured agent's directory is refused, and the error points to C{export-for-consul}."""
        (self.old / "secure").mkdir()
        for name in ("agent.json", "env.json"):
            (self.old / "secure" / name).touch()
            self.refused("export-for-consul")
            (self.old / "secure" / name).unlink()

    def test_links(self):
        """
        The copy is refused if a file or folder in the source is a symbolic link, which could make root copy another
        user's file.
        """
        for name in ("services/0a", "serf"):
            path, moved = self.old / name, self.old.with_name("moved")
            path.rename(moved)
            path.symlink_to(moved)
            self.refused(f"{path} is a link")
            path.unlink()
            moved.rename(path)
        self.assertFalse(self.new.exists())

    def test_linkAfterCheck(self):
        """Nothing is copied if a link replaces a folder between the check and the reading."""
        secret, other_owner = self.old.with_name("secret"), copy.other_owner
        secret.mkdir()
        (secret / "0a").write_text("of root")

        def replace_folder(directory):
            (self.old / "services").rename(self.old / "moved")
            (self.old / "services").symlink_to(secret)
            return other_owner(directory)

        self.patch(copy, "other_owner", replace_folder)
        self.assertIn("0a was replaced meanwhile", invoke("migrate", "copy", str(self.old), str(self.new)).err)
        self.assertEqual(os.listdir(self.new), [])

    def test_failure(self):
        """After an error the new directory is empty, so that the command can be repeated."""

        def full(descriptor):
            raise OSError(errno.ENOSPC, "No space left on device")

        (self.old / "raft/raft.db").write_bytes(entry(1, "abc"))
        self.patch(copy, "sync", full)
        self.refused("no space left on device")
        self.assertEqual(os.listdir(self.new), [])

    def test_unreadableRaft(self):
        """A server whose Raft data cannot be read is not taken for a client agent."""
        (self.old / "raft").rename(self.old / "elsewhere")
        (self.old / "raft").symlink_to("raft")  # unlike a mode, a loop also stops root
        outcome = invoke("migrate", "copy", str(self.old), str(self.new))
        self.assertEqual((outcome.status, self.new.exists()), (1, False))
