"""Files of the data directory that are deleted or replaced under a running agent."""

import shutil
from contextlib import contextmanager
from pathlib import Path

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.server.raft_data.servers import MANY_SEGMENTS, Group, accepted, snapshots
from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.local.persistence import DefinitionFiles, PersistedService
from txconsul.agent.monitoring.lost_files import DataFiles, SocketFiles
from txconsul.records.catalog.services import NodeService
from txconsul.records.raft.log import Configuration
from txconsul.storage.disk_thread import Inline

LOST = ("lost-data-files",)
OPTIONAL = ("acl-tokens.json", "auto-config.json", "serf/local.keyring", "serf/remote.keyring", "services", "checks")


class Postponing:
    """A worker that runs its one task when it is told to."""

    def run(self, work, *arguments):
        done = Deferred()
        self.finish = lambda: done.callback(work(*arguments))
        return done


class LostFilesTests(SynchronousTestCase):
    @contextmanager
    def watched(self, worker=None):
        """Open the stores of a server that has a snapshot and several segments, and begin to watch them."""
        group = Group(Path(self.mktemp()).absolute(), 1, MANY_SEGMENTS)
        group.run(50, snapshot_after=5)
        (self.path,), self.warnings = group.paths, AgentWarnings()
        for name in OPTIONAL:
            (self.path / name).touch()
        with accepted(self.path, MANY_SEGMENTS) as (id, raft):
            raft.stable.load()
            raft.snapshots.open(snapshots(self.path)[0].name)[1].close()
            stores = (raft.log, raft.stable, raft.snapshots)
            self.files = DataFiles(self.path, stores, {"node-id": id}, worker or Inline(), self.warnings)
            self.files.compare()
            yield raft

    def codes(self):
        self.files.compare()
        return self.warnings.codes

    @slow
    def test_each_file(self):
        """
        The agent warns while any file or folder that it needs for a start is missing. A copy ends the warning, except
        for the files of Raft, which must be the originals. A C{node-id} file with another ID causes the warning too.
        """
        with self.watched():
            path, aside = self.path, self.path.with_name("aside")
            snapshot = snapshots(path)[0]
            of_raft = [path, path / "raft", path / "raft/vote", snapshot / "state.bin", *path.glob("raft/*.log")]
            self.assertGreater(len(of_raft), 5)
            for one in [*of_raft, snapshot / "meta.json", path / "node-id", *[path / name for name in OPTIONAL]]:
                self.assertEqual(self.codes(), (), one)
                one.rename(aside)
                self.assertEqual(self.codes(), LOST, one)
                (shutil.copytree if aside.is_dir() else shutil.copy)(aside, one)
                self.assertEqual(self.codes(), LOST if one in of_raft or one.parent == snapshot else (), one)
                shutil.rmtree(one) if one.is_dir() else one.unlink()
                aside.rename(one)
            (path / "node-id").write_text("11111111-1111-4111-8111-111111111111")
            self.assertEqual(self.codes(), LOST)

    @slow
    def test_own_deletion(self):
        """
        Log segments that the server itself deletes while its files are being checked cause no warning of lost files.
        """
        worker = Postponing()
        with self.watched(worker) as raft:
            before = [*self.path.glob("raft/*.log")]
            raft.log.compact(raft.log.last)
            self.assertLess(len([*self.path.glob("raft/*.log")]), len(before))
            worker.finish()
            self.assertEqual(self.warnings.codes, ())

    @slow
    def test_snapshot(self):
        """
        A snapshot can still be saved after the whole data directory was deleted, and the agent warns of lost files.
        """
        with self.watched() as raft:
            shutil.rmtree(self.path)
            sink = raft.snapshots.create(1000, 9, Configuration(), 1)
            self.assertEqual(self.successResultOf(sink.finish()).index, 1000)
            self.assertEqual(self.codes(), LOST)


class OtherFilesTests(SynchronousTestCase):
    def setUp(self):
        self.path, self.warnings = Path(self.mktemp()), AgentWarnings()
        self.path.mkdir()

    def test_socket(self):
        """
        The agent warns of a lost socket from the deletion of the socket's file until the file is back. There is no
        warning before the file has existed for the first time.
        """
        socket = self.path / "http.sock"
        files = SocketFiles([str(socket)], Inline(), self.warnings)
        for change, codes in ((str, ()), (socket.touch, ()), (socket.unlink, ("lost-socket",)), (socket.touch, ())):
            change()
            files.compare()
            self.assertEqual(self.warnings.codes, codes)

    def test_registration(self):
        """
        A stored service whose file was emptied is left out and reported as damaged, until the service is stored again.
        """
        reports = []
        files = DefinitionFiles(str(self.path), on_damage=reports.append)
        web = PersistedService(service=NodeService(id="web", service="web"))
        files.store_service(web)
        self.successResultOf(files.commit())
        self.assertEqual((len(files.services()), reports), (1, []))
        next((self.path / "services").iterdir()).write_bytes(b"")
        self.assertEqual((files.services(), reports), ([], [True]))
        files.store_service(web)
        self.assertEqual(reports, [True, False])
