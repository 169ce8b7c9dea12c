"""C{txconsul snapshot restore} refuses the empty archive of a cluster that has replaced a lost one."""

import os
from pathlib import Path

from tests import slow
from tests.cli.snapshot_files import SnapshotCommandTestCase
from txconsul.testing import MemoryCluster

INTERVAL = 60


@slow
class EmptyArchiveTests(SnapshotCommandTestCase):
    """A cluster with a key is lost. A new one has the same backup directory."""

    def setUp(self):
        self.folder = Path(self.mktemp()).absolute()
        self.folder.mkdir()
        schedule = {"snapshot": {"interval": f"{INTERVAL}s"}, "local_storage": {"path": str(self.folder)}}
        settings = {"snapshot_agent": schedule, "disable_coordinates": True}
        with MemoryCluster(configuration=settings) as self.cluster:
            self.first = self.next_archive()
            self.ask("PUT", "kv/a", "1")
            self.last_backup = self.next_archive()
        self.start(**settings)

    def next_archive(self):
        self.cluster.advance(INTERVAL + 1)
        return max(self.folder.iterdir())

    def restore(self, *words):
        return self.command("snapshot", "restore", *map(str, words))

    def assertRefused(self, file):
        outcome = self.restore(file)
        self.assertEqual(outcome.status, 1)
        self.assertIn(f"You probably want {self.last_backup.name} from", outcome.err)
        self.assertNotIn("PUT /v1/snapshot", self.requests)

    def pipe(self, path):
        reader, writer = os.pipe()
        self.addCleanup(os.close, reader)
        with open(writer, "wb") as file:
            file.write(path.read_bytes())
        return f"/dev/fd/{reader}"

    def test_refused(self):
        """Each archive of the empty cluster is refused, with the name of the lost cluster's last one."""
        self.next_archive()
        for path in self.folder.iterdir():
            if path > self.last_backup:
                self.assertRefused(path)

    def test_pipe(self):
        """A pipe is refused or restored like a file."""
        self.assertRefused(self.pipe(self.next_archive()))
        self.assertEqual(self.restore(self.pipe(self.last_backup)).status, 0)
        self.assertEqual(self.ask("GET", "kv/a?raw").text, "1")

    def test_force(self):
        """C{-force} restores the empty archive, also from a pipe."""
        path = self.next_archive()
        self.assertEqual([self.restore("-force", file).status for file in (path, self.pipe(path))], [0, 0])

    def test_afterOlderArchive(self):
        """An archive without keys is restored if its cluster had restored an older archive than the lost one's last."""
        self.next_archive()
        self.assertEqual(self.restore("-force", self.first).status, 0)
        self.assertEqual(self.restore(self.next_archive()).status, 0)

    def test_withKey(self):
        """An archive of the new cluster is restored once it has a key."""
        self.ask("PUT", "kv/b", "1")
        self.assertEqual(self.restore(self.next_archive()).status, 0)

    def test_withConfigEntry(self):
        """An archive of the new cluster is restored once it has a config entry."""
        self.ask("PUT", "config", {"Kind": "service-defaults", "Name": "web"})
        self.assertEqual(self.restore(self.next_archive()).status, 0)

    def test_firstCluster(self):
        """The archive of a cluster that has found no earlier backup is restored although it has no key."""
        self.assertEqual(self.restore(self.first).status, 0)

    def test_afterRestore(self):
        """Once the lost cluster's backup is restored, later archives need no key."""
        self.restore(self.last_backup)
        self.next_archive()
        self.ask("DELETE", "kv/a")
        self.assertEqual(self.restore(self.next_archive()).status, 0)
