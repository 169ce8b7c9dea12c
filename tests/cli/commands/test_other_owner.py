"""Directories of another user: what root's commands write there, and what an agent says about root's files."""

import os
import subprocess
import sys
from pathlib import Path

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests import ROOT, slow
from tests.cli.invoking import invoke
from tests.cli.other_users import can_give_files_to
from txconsul.agent.server import stores
from txconsul.agent.server.backends import find_backend
from txconsul.assembly.startup import explain_error
from txconsul.cli.commands.operator import export_for_consul
from txconsul.errors import TxconsulError
from txconsul.records.raft.log import Entry, EntryType
from txconsul.storage.backend_marker import BUILT_IN
from txconsul.storage.directory import DataDirectory, store_node_id
from txconsul.storage.disk_thread import Inline
from txconsul.storage.segments import SegmentLog
from txconsul.system.owners import as_owner

USER = 54321


def give(root, user=USER):
    for path in (root, *root.rglob("*")):
        os.chown(path, user, user)


@slow
class OtherOwnerTests(SynchronousTestCase):
    skip = None if can_give_files_to(USER + 1, USER + 1) else "this process cannot act as another user"

    def setUp(self):
        self.data = Path(self.mktemp()).absolute()
        directory = DataDirectory(self.data)
        directory.open()
        store_node_id(directory.node_id, "39b6140d-993f-4d8b-96a4-3c78cbb2ee7d")
        directory.kv_events.mkdir()
        for folder in (directory.raft, directory.kv_events):
            log = SegmentLog(str(folder), Inline())
            log.append([Entry(index=1, term=1, data=b"x")])
            self.successResultOf(log.sync())
            self.successResultOf(log.close())
        directory.close()
        give(self.data)

    def test_lazyImports(self):
        """Listing files as the owner imports no module, since the owner may be unable to read Python's library."""
        program = (
            "import sys; from pathlib import Path; from txconsul.system.owners import as_owner\n"
            "with as_owner(Path(sys.argv[1])) as path:\n"
            "    sys.path.clear(); print(next(path.rglob('node-id')).name)"
        )
        run = subprocess.run([sys.executable, "-c", program, self.data], cwd=ROOT, capture_output=True, text=True)
        self.assertEqual(run.stdout, "node-id\n", run.stderr)

    def recover(self, path):
        return invoke("operator", "raft", "recover", f"-data-dir={path}", "-alone", "-address=127.0.0.1:8300")

    def test_commands(self):
        """All that a command writes belongs to the owner of the directory."""
        for user, path, write in (
            (USER, self.data, self.recover),
            (USER + 1, self.data.with_name("copy"), lambda to: invoke("migrate", "copy", str(self.data), str(to))),
            (USER + 1, self.data.with_name("export"), lambda to: export_for_consul._write(str(to), {"data/a": ""})),
        ):
            path.mkdir(exist_ok=True)
            give(path, user)
            before = set(path.rglob("*"))
            outcome = write(path)
            owners = {(new.stat().st_uid, new.stat().st_gid) for new in set(path.rglob("*")) - before}
            self.assertEqual(owners, {(user, user)}, outcome)

    def test_savedFile(self):
        """The snapshot of -save belongs to root, and can be in a folder that the owner cannot write."""
        log = SegmentLog(str(self.data / "raft"), Inline())
        log.truncate_after(0)
        log.append([Entry(index=1, term=1, type=EntryType.NOOP)])
        self.successResultOf(log.sync())
        self.successResultOf(log.close())
        give(self.data)
        file = self.data.with_name("saved.snap")
        outcome = invoke("operator", "raft", "recover", f"-data-dir={self.data}", f"-save={file}")
        self.assertEqual((outcome.err, file.stat().st_uid), ("", 0))

    def test_link(self):
        """
        Root's C{raft recover} fails, and leaves the file unchanged, if the directory's C{lock} is a symbolic link to a
        file of root.
        """
        target = self.data / "of root"
        target.write_text("unchanged")
        target.chmod(0o660)
        (self.data / "lock").unlink()
        (self.data / "lock").symlink_to(target.name)
        self.assertEqual((self.recover(self.data).status, target.read_text()), (1, "unchanged"))

    def test_filesOfRoot(self):
        """
        If any file in the data directory belongs to root, a start as the directory's owner fails with an error that
        names the file, its owner and the user.
        """
        self.patch(stores, "DiskThread", lambda *arguments: Inline())
        backend = find_backend(BUILT_IN, {})
        for file in [path for path in self.data.rglob("*") if path.is_file()]:
            give(file, 0)
            with as_owner(self.data) as path, self.assertRaises(TxconsulError) as raised:
                stores.on_disk(str(path), Clock(), "", backend, new_id=str, kv_events=True)
            self.assertRegex(explain_error(raised.exception), f"{file.name}: .* to root .* as {USER}.* or chmod$")
            give(file)
