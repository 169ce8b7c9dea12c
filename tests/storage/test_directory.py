"""The data directory: only one process may use it, its format must be supported, and errors are clear."""

import os
import shlex
import stat
from pathlib import Path
from types import SimpleNamespace

from twisted.logger import Logger, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from txconsul.errors import Corrupt
from txconsul.storage import directory
from txconsul.storage.directory import FORMAT, DataDirectory, DirectoryRefused, load_node_id, store_node_id

NODE_ID = "aaaaaaaa-0000-0000-0000-000000000001"


class DataDirectoryTests(SynchronousTestCase):
    """L{DataDirectory}."""

    def setUp(self) -> None:
        self.path = Path(self.mktemp()).absolute()
        self.directory = DataDirectory(self.path)
        self.addCleanup(self.directory.close)

    def test_made(self) -> None:
        """A new directory is accessible only for its owner, and contains its format."""
        self.directory.open()
        for path in (self.path, self.directory.raft, self.directory.snapshots):
            self.assertEqual(stat.S_IMODE(path.stat().st_mode), 0o700)
        self.assertEqual((self.path / "format").read_text(), f"{FORMAT}\n")

    def test_tightened(self) -> None:
        """Opening an existing data directory that others can read changes its mode to 0700."""
        self.path.mkdir(mode=0o755)
        self.path.chmod(0o755)
        self.directory.open()
        self.assertEqual(stat.S_IMODE(self.path.stat().st_mode), 0o700)

    def test_oneUser(self) -> None:
        """
        Opening a data directory that is in use is refused with an error that names the directory and the process.
        Opening it with a waiting time succeeds if the first user closes it meanwhile.
        """
        self.directory.open()
        other = DataDirectory(self.path)
        error = self.assertRaises(DirectoryRefused, other.open)
        self.assertEqual(str(error), f"data directory {self.path}: another txconsul uses it (process {os.getpid()})")
        self.patch(directory, "time", SimpleNamespace(monotonic=lambda: 0.0, sleep=lambda _: self.directory.close()))
        other.open(1.0)  # the first one ends while this one waits
        other.close()

    def test_again(self) -> None:
        """A directory can be opened repeatedly."""
        for _ in range(3):
            self.directory.open()
            self.directory.close()
            self.directory.close()

    def test_newerFormat(self) -> None:
        """A newer format is refused with its number, and the lock is released."""
        self.directory.open()
        self.directory.close()
        (self.path / "format").write_text("7\n")
        for _ in range(2):
            error = self.assertRaises(DirectoryRefused, self.directory.open)
            self.assertIn("has format 7, written by a newer txconsul", str(error))

    def test_damagedFormat(self) -> None:
        """A format file without a valid number is an error that names the file."""
        self.directory.open()
        self.directory.close()
        for text in (b"one", b"-1\n", b"0", b"\xff\xfe", "²".encode(), b"1" * 5000):
            (self.path / "format").write_bytes(text)
            error = self.assertRaises(DirectoryRefused, self.directory.open)
            self.assertIn("format", str(error))

    def test_consulsDirectory(self) -> None:
        """
        The data directory of a Consul server is refused with a hint to C{txconsul migrate copy}, and nothing is added
        to it.
        """
        (self.path / "raft").mkdir(parents=True)
        (self.path / "raft" / "raft.db").write_bytes(b"x")
        error = self.assertRaises(DirectoryRefused, self.directory.open)
        self.assertIn("raft/raft.db is Consul's own", str(error))
        self.assertIn(f"txconsul migrate copy {shlex.quote(str(self.path))} NEW", str(error))
        self.assertEqual(os.listdir(self.path), ["raft"])

    def test_directoryOfConsulsClient(self) -> None:
        """The data directory of a Consul client agent is used, with a warning at the first start."""
        events = []
        self.patch(directory, "_log", Logger(observer=events.append))
        (self.path / "serf").mkdir(parents=True)
        (self.path / "serf" / "local.snapshot").touch()
        for _ in range(2):
            self.directory.open()
            self.directory.close()
        [event] = events
        self.assertIn(f"txconsul migrate copy {shlex.quote(str(self.path))} NEW", formatEvent(event))

    def test_noDirectory(self) -> None:
        """A path that cannot be a directory is refused, with its name."""
        self.path.write_text("a file")
        error = self.assertRaises(DirectoryRefused, self.directory.open)
        self.assertIn(str(self.path), str(error))


class NodeIDTests(SynchronousTestCase):
    """The node's UUID."""

    def test_roundTrip(self) -> None:
        """A stored id is loaded; at first there is none."""
        path = Path(self.mktemp())
        self.assertIsNone(load_node_id(path))
        store_node_id(path, NODE_ID)
        self.assertEqual(load_node_id(path), NODE_ID)
        self.assertEqual(stat.S_IMODE(path.stat().st_mode), 0o600)

    def test_lenient(self) -> None:
        """A node ID file with capital letters and a final line break is loaded as the ID in lower case."""
        path = Path(self.mktemp())
        path.write_text(NODE_ID.upper() + "\n")
        self.assertEqual(load_node_id(path), NODE_ID)

    def test_damaged(self) -> None:
        """
        Loading a node ID file that has no UUID raises L{Corrupt} with the file's path. Storing an ID that is no UUID
        raises L{ValueError}.
        """
        path = Path(self.mktemp())
        for text in (b"x" * 36, NODE_ID.encode()[:-1], b"\xff" * 9000):
            path.write_bytes(text)
            self.assertIn(str(path), str(self.assertRaises(Corrupt, load_node_id, path)))
        self.assertRaises(ValueError, store_node_id, path, "me")
