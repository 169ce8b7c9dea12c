"""Files of the data directory that are deleted or replaced under a running agent."""

import shutil
from contextlib import contextmanager
from pathlib import Path

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.server.raft_data.servers import MANY_SEGMENTS, Group, accepted, snapshots
from txconsul.agent.agent_warnings import AgentWarnings
from txconsul.agent.doctor.missing.files import DataFiles, SocketFiles
from txconsul.agent.local.persistence import DefinitionFiles, PersistedService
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
        """Each file and folder that a start needs is missed until it is back. Those of Raft cannot be replaced."""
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
        """Segments that the server deletes during a comparison are not missed."""
        worker = Postponing()
        with self.watched(worker) as raft:
            before = [*self.path.glob("raft/*.log")]
            raft.log.compact(raft.log.last)
            self.assertLess(len([*self.path.glob("raft/*.log")]), len(before))
            worker.finish()
            self.assertEqual(self.warnings.codes, ())

    @slow
    def test_snapshot(self):
        """The state can still be saved after the whole directory was deleted."""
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
        """A socket is not missed before the agent has opened it."""
        socket = self.path / "http.sock"
        files = SocketFiles([str(socket)], Inline(), self.warnings)
        for change, codes in ((str, ()), (socket.touch, ()), (socket.unlink, ("lost-socket",)), (socket.touch, ())):
            change()
            files.compare()
            self.assertEqual(self.warnings.codes, codes)

    def test_registration(self):
        """A damaged one is missed until it is registered again."""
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
