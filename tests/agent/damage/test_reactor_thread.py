"""The reactor's thread changes no file of a running agent, and goes on while the thread of a file hangs."""

import builtins
import io
import os
import sys
import threading
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.damage.deployments import ALONE, AUTO_ENCRYPT, INVITATION, THREE, Deployment, Kind
from tests.agent.damage.disk_agents import without_threads
from tests.storage.held_worker import HeldWorker
from txconsul.agent.local import check_settings
from txconsul.agent.server import stores
from txconsul.storage import file_writer
from txconsul.storage.large_files import QUEUED_BYTES_MAX, WriteQueue
from txconsul.system.process.child_processes import CannotStartProgram

#: The functions that may change files in the reactor's thread, with the reasons.
EXEMPT = {
    "open_agent": "the start: the agent serves nothing yet",
    "validate_configuration": "the start creates the directories that the settings name",
    "Startup.run": "the start of Raft stores the first term of a single server",
}
#: The files that only the start writes.
OF_THE_START = {"lock", "format", "node-id", "peers.info"}

_CHANGES = "write pwrite ftruncate posix_fallocate fsync fdatasync rename replace unlink remove mkdir rmdir chmod link"
_SETTINGS = """
raft_trailing_logs = 1
kv_events { enabled = true }
snapshot_agent { snapshot { interval = "30s" retain = 1 } local_storage { path = "FOLDER/archives" } }
"""
_AUDIT = 'audit { enabled = true sink "a" { path = "FOLDER/audit/events.json" rotate_bytes = 9000 } }'


def _in_thread(work, *arguments):
    return work(*arguments)


class _Thread(HeldWorker):
    """Does its tasks at once, unless its name is among the hanging ones."""

    def __init__(self, name, hanging):
        super().__init__()
        self._name, self._hanging = name, hanging

    def run(self, work, *arguments):
        done = super().run(_in_thread, work, *arguments)
        if self._name not in self._hanging:
            self.release()
        return done


@slow
class ReactorThreadTests(SynchronousTestCase):
    """Protected clusters with real files. All calls that open a file for writing, or change one, are recorded."""

    def setUp(self):
        self.folder = Path(self.enterContext(TemporaryDirectory()))
        self.enterContext(without_threads())
        self.hanging, self.threads, self.faults, self.written = set(), [], set(), set()
        self.patch(stores, "DiskThread", self.new_thread)
        self.patch(file_writer, "start_new_thread", lambda work, arguments: work(*arguments))
        self.patch(stores.TrialRestores, "verify", lambda _, trial: stores.verify_in_process(trial))
        for name in _CHANGES.split():
            if hasattr(os, name):
                self.record(os, name, lambda *_, **__: True)
        self.record(os, "open", lambda path, flags, *_, **__: flags & (os.O_WRONLY | os.O_RDWR | os.O_CREAT))
        for module in (builtins, io):
            self.record(module, "open", lambda file, mode="r", *_, **__: set(mode) & set("wax+"))

    def new_thread(self, reactor, name):
        self.threads.append(_Thread(name, self.hanging))
        return self.threads[-1]

    def record(self, module, name, is_change):
        original = getattr(module, name)

        def call(*arguments, **named):
            if is_change(*arguments, **named):
                self.on_change(name, arguments)
            return original(*arguments, **named)

        self.patch(module, name, call)

    def on_change(self, call, arguments):
        frame, callers = sys._getframe(), []
        while frame := frame.f_back:
            if frame.f_code is _in_thread.__code__:
                self.written.update(os.path.basename(one) for one in arguments if isinstance(one, str | Path))
                return
            if frame.f_globals.get("__name__", "").startswith("txconsul."):
                callers.append(frame.f_code.co_qualname)
        if callers and threading.current_thread() is threading.main_thread() and not EXEMPT.keys() & callers:
            self.faults.add(f"{call} in {' < '.join(callers[:8])}")

    def deploy(self, kind, settings=""):
        """Start a cluster that has joined, registered services, set tokens, saved snapshots and stopped before."""
        self.own = own = Deployment(self.folder, kind, 1)
        self.addCleanup(own.stop)
        self.addCleanup(self.release)
        for server in own.cluster.servers:
            (server.folder / "archives").mkdir()
            self.configure(server, "more", _SETTINGS + settings)
        own.start()
        own.server.do("PUT", "kv/ready", b"1", own.root)
        return own

    def configure(self, agent, name, text):
        (agent.inputs / "config" / f"{name}.hcl").write_text(text.replace("FOLDER", str(agent.folder)))

    def record_queue_sizes(self):
        """Return a list that gets the unwritten bytes of a large file whenever they grow."""
        sizes, add = [], WriteQueue.add

        def recording(queue, data):
            add(queue, data)
            sizes.append(sum(map(len, queue._pieces)))

        self.patch(WriteQueue, "add", recording)
        return sizes

    def release(self):
        self.hanging.clear()
        for thread in self.threads:
            thread.release()

    def assertOnlyThreadsWrote(self):
        """No change was made in the reactor's thread, and the test has seen each file being written."""
        self.own.stop()
        self.assertFalse(self.faults, "\n".join(sorted(self.faults)))
        found = {path.name for path in self.own.running.glob("*/data/**/*") if path.is_file()}
        self.assertEqual(found - self.written - OF_THE_START, set())

    def test_snapshots(self):
        """
        Taking, saving and restoring snapshots changes no file in the reactor's thread. With slow file threads, the
        queued data stays below twice C{QUEUED_BYTES_MAX}.
        """
        own = self.deploy(Kind(INVITATION, THREE))
        for number in range(8):
            own.client.do("PUT", f"kv/large/{number}", Random(number).randbytes(400_000), own.root)
        own.cluster.advance(65)
        self.assertTrue(list(own.running.glob("*/archives/*")))
        archive = own.client.call("GET", "snapshot", token=own.root).body
        own.client.do("DELETE", "kv/large/7", token=own.root)
        sizes = self.record_queue_sizes()
        self.hanging.update(["scratch files", "snapshots"])
        restoring = own.client.request("PUT", "/v1/snapshot", archive, {"X-Consul-Token": own.root})
        responses = []
        restoring.addBoth(responses.append)
        while not responses:  # each task waits, so that each producer is paused and resumed
            own.cluster.advance(0.2)
            for thread in self.threads:
                if thread.tasks:
                    thread.release_one()
        self.release()
        self.assertEqual(responses[0].status, 200)
        for server in own.cluster.servers:
            server.do("GET", "kv/large/7?stale", token=own.root)
        self.assertTrue(QUEUED_BYTES_MAX < max(sizes) < 2 * QUEUED_BYTES_MAX, max(sizes))
        self.assertOnlyThreadsWrote()

    def test_localFiles(self):
        """
        Changes of services, checks, maintenance mode and gossip keys, and the audit log, write no file in the reactor's
        thread.
        """
        own = self.deploy(Kind(AUTO_ENCRYPT, ALONE))
        for agent in (own.server, own.client):
            self.configure(agent, "audit", _AUDIT)
            for path, body in [
                ("agent/reload", b""),
                ("agent/service/register", {"Name": "web", "Port": 80, "Connect": {"SidecarService": {}}}),
                ("agent/check/register", {"Name": "beat", "TTL": "1h"}),
                ("agent/check/pass/beat", b""),
                ("agent/maintenance?enable=true", b""),
                ("agent/maintenance?enable=false", b""),
                ("agent/check/deregister/beat", b""),
                ("agent/service/deregister/web", b""),
            ]:
                agent.do("PUT", path, body, own.root)
        own.server.do("POST", "operator/keyring", {"Key": "A" * 43 + "="}, own.root)
        own.cluster.advance(15)
        self.assertOnlyThreadsWrote()

    def test_script(self):
        """The script file of a remote C{exec} is written and deleted outside the reactor's thread."""
        scripts = []

        def start(words, output):
            scripts.append((words[-1], Path(words[-1]).read_bytes()))
            raise CannotStartProgram("not in this test")

        self.patch(check_settings, "program_starter", lambda clock: start)
        own = self.deploy(Kind(AUTO_ENCRYPT, ALONE), "disable_remote_exec = false")
        own.server.do("PUT", "agent/token/agent", {"Token": own.root}, own.root)
        session = own.server.call("PUT", "session/create", {"NodeChecks": []}, own.root).json()["ID"]
        own.server.do("PUT", f"kv/_rexec/{session}/job", {"Script": "dHJ1ZQ=="}, own.root)
        own.server.do("PUT", "event/fire/_rexec", {"Prefix": "_rexec", "Session": session}, own.root)
        own.cluster.advance(5)
        self.assertEqual([(os.path.exists(path), content) for path, content in scripts], [(False, b"true")])
        self.assertOnlyThreadsWrote()
