"""
Every outside thing that an agent writes to or calls. Each refuses, hangs and returns, at the start and while running.

The agent serves all the same, another destination of the same kind goes on, the log and the doctor name the faulty
one, and its job resumes by itself.
"""

import errno
import os
import re
from functools import partial
from pathlib import Path
from unittest.mock import Mock

from twisted.internet.defer import fail
from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase
from zope.interface import implementer

from tests import slow
from tests.agent.cluster.job_statuses import statuses
from tests.providers.sample_plugins import ListFactory
from tests.sources import PACKAGE, modules, package
from tests.storage.held_worker import HeldWorker
from txconsul.agent.joining import provider_plugins
from txconsul.agent.logs.watch import LogWatch
from txconsul.agent.server.stores import Stores
from txconsul.interfaces import IAddressProvider
from txconsul.storage.disk_thread import Inline
from txconsul.testing import MemoryCluster, memory_agent

WORKS, REFUSES, HANGS = "works", "refuses", "hangs"
#: Seconds within which the doctor names a fault, and within which a job resumes.
NAMED_SECONDS, RESUMED_SECONDS = 45, 35


class Faulty(HeldWorker):
    """Does the work of an outside thing, refuses it, or holds it."""

    state, done = WORKS, 0

    def run(self, work, *arguments):
        if self.state == REFUSES:
            return fail(OSError(errno.EROFS, os.strerror(errno.EROFS)))
        result = super().run(work, *arguments).addCallback(self._count)
        if self.state == WORKS:
            self.release()
        return result

    def _count(self, result):
        self.done += 1
        return result

    def become(self, state):
        self.state = state
        if state == WORKS:
            self.release()


class Thing:
    """
    A row of the table: a faulty destination, and a good one of the same kind.

    @ivar modules: those that reach it.
    @ivar name: by which the log and the doctor know the faulty one.
    """

    modules, name, plugins = "", "faulty", ()

    def __init__(self, folder, faulty):
        self.folder, self.faulty = folder, faulty

    def settings(self):
        """Return the agent's configuration."""
        return {}

    def started(self, agent, clock):
        """Add what an agent in memory lacks."""

    def good_results(self):
        """Return a number that grows while the good destination gets its share."""
        raise NotImplementedError


class Backups(Thing):
    modules = "agent.snapshots.schedule"

    def settings(self):
        for name in ("faulty", "good"):
            (self.folder / name).mkdir()
        directories = [{"path": str(self.folder / name)} for name in ("faulty", "good")]
        schedule = {"interval": "10s", "retain": 0}
        return {"snapshot_agent": {"snapshot": schedule, "backup_destinations": {"local_storage": directories}}}

    def good_results(self):
        return len(os.listdir(self.folder / "good"))


class AuditLog(Thing):
    modules = "agent.monitoring.audit_sinks"

    def settings(self):
        sinks = {name: {"path": str(self.folder / name)} for name in ("faulty", "good")}
        return {"audit": {"enabled": True, "sink": sinks}}

    def good_results(self):
        return (self.folder / "good").stat().st_size


class Metrics(Thing):
    modules, name = "agent.monitoring.metric_sinks providers.statsd", "sink=faulty"

    def settings(self):
        self.good = ListFactory("good")
        self.plugins = ListFactory("faulty", send=lambda metrics: self.faulty.run(lambda: None)), self.good
        return {"telemetry": {"sinks": ["faulty", "good"]}}

    def good_results(self):
        return len(self.good.intervals)


class Log(Thing):
    """A destination of the log with a thread in memory. C{tests.agent.logs} tests the real ones."""

    modules, error, _since = "agent.logs.formatting agent.logs.syslog", "", None

    def started(self, agent, clock):
        self._clock, self._lines = clock, 0
        self._watch = LogWatch({"faulty": self}, clock)
        self._watch.setServiceParent(agent)

    @property
    def stalled_seconds(self):
        return 0 if self._since is None else self._clock.seconds() - self._since

    def try_again(self):
        if self._since is None:
            self._since = self._clock.seconds()
            self.faulty.run(str).addErrback(lambda reason: reason.getErrorMessage()).addCallback(self._on_written)

    def _on_written(self, error):
        self.error, self._since = error, None

    def good_results(self):
        self.try_again()
        self._lines += 1
        return self._lines


@implementer(IAddressProvider)
class Cloud:
    """A provider that blocks, as those for AWS and Kubernetes do. It finds the server."""

    name = "faulty"

    def addresses(self, settings, network):
        return provider_plugins.in_thread(network, settings, lambda: ["10.0.0.1"])


TABLE = (Backups, AuditLog, Metrics, Log)
#: The modules that reach outside things whose faults need another setting, by the tests that have them.
ELSEWHERE = {
    "agent/test_outside_things.py": """
        agent.joining.aws agent.joining.discovery agent.joining.k8s agent.joining.provider_plugins
        agent.aws_session agent.joining.kubeconfig
    """,
    "system/process/test_own_process.py": "system.process.own_process",
    "agent/snapshots/test_archive_verification.py": "agent.snapshots.archive_verification",
    "interop/clouds/bucket_cases.py": "agent.snapshots.bucket",
    "agent/damage/test_reactor_thread.py": "agent.server.stores agent.server.backends storage.segment_backend",
    "agent/checks/test_programs.py": "agent.checks.programs agent.checks.script agent.local.running_checks",
    "agent/checks/test_checks.py": "agent.checks.http agent.checks.http2_request agent.checks.http_connection",
    "agent/test_remote_exec.py": "agent.remote_exec",
    "agent/watches/test_watcher.py": "agent.watches.actions",
    "providers/test_login_refusals.py": "providers.fetcher providers.jwt_method providers.kubernetes",
    "providers/test_oidc.py": "providers.oidc.provider",
    "providers/vault/test_in_memory.py": "providers.vault.client",
    "providers/test_plugins_in_cluster.py": "providers.plugin_calls",
}
#: By reason, the modules that reach outside without a job.
WITHOUT_JOB = {
    "it works for one request, which gets the error": "agent.listeners.ui_metrics_proxy",
    "it writes the PID file, by which a supervisor finds the agent, and the metrics after SIGUSR1": """
        agent.lifecycle.agent
    """,
    "it removes the mark for loopback once. A failure is logged, and the next start tries again": """
        assembly.twist_process
    """,
    "it is no part of an agent": "gossip.tap",
}
_REACHES_OUTSIDE = re.compile(
    r"(?<!def )(?<!class )\b(DiskThread|_?new_worker|UnixSender|LogThread|start_program|in_thread|start_call|Fetcher"
    r"|PidFile)\(|^ *(from|import) (botocore|kubernetes)\b"
    r"|net\.http_client\.client import|import .*\bCannotStartProgram\b",
    re.MULTILINE,
)


class CompletenessTests(SynchronousTestCase):
    @slow
    def test_everyModule(self):
        """
        The tables of this file list exactly the modules that use a thread, a program, a plugin or an HTTP client for
        outside work.
        """
        found = {
            name.removeprefix("txconsul.")
            for name, path in modules().items()
            if package(name) not in ("cli", "client", "demo", "testing", "simulation")
            and _REACHES_OUTSIDE.search(path.read_text(encoding="utf-8"))
        }
        listed = " ".join([*(row.modules for row in TABLE), *ELSEWHERE.values(), *WITHOUT_JOB.values()])
        self.assertEqual(found, set(listed.split()))

    def test_namedTests(self):
        """Every test file that C{ELSEWHERE} names exists."""
        self.assertEqual([name for name in ELSEWHERE if not (PACKAGE.parent / "tests" / name).exists()], [])


class FaultTestCase(SynchronousTestCase):
    def setUp(self):
        self.faulty = Faulty()
        self.logged = self.enterContext(capturedLogs())

    def findings(self, agent):
        found = agent.ask("GET", "/v1/txconsul/diagnosis").json()["Findings"] or ()
        return " ".join(finding["Cause"] for finding in found)

    def warnings(self):
        return " ".join(formatEvent(one) for one in self.logged if one["log_level"].name in ("warn", "error"))

    def is_failing(self, agent):
        return any(job.is_failing for job in statuses(agent).values())


@slow
class TableTests(FaultTestCase):
    """The tests are made from L{TABLE}."""

    def begin(self, row):
        folder = Path(self.mktemp()).absolute()
        folder.mkdir()
        self.thing = thing = row(folder, self.faulty)

        def new_worker(name):
            return self.faulty if name.endswith("faulty") else Inline()

        self.patch(memory_agent, "Stores", partial(Stores, archives=new_worker, audit=new_worker))
        configuration = {**thing.settings(), "disable_coordinates": True}
        self.cluster = MemoryCluster(configuration=configuration, plugins=thing.plugins).start()
        self.server = self.cluster["server1"]
        self.addCleanup(self.server.kill)
        thing.started(self.server.agent, self.cluster.clock)

    def serve(self, seconds):
        """The agent accepts writes, and the good destination gets results."""
        for _ in range(0, seconds, 15):
            before = self.thing.good_results()
            self.assertTrue(self.server.ask("PUT", "/v1/kv/a").json())
            self.cluster.advance(15)
            self.assertGreater(self.thing.good_results(), before)

    def check(self, row, fault, is_at_start):
        self.faulty.become(fault if is_at_start else WORKS)
        self.begin(row)
        if not is_at_start:
            self.serve(15)
            self.assertNotIn(row.name, self.warnings())
            self.faulty.become(fault)
        self.serve(NAMED_SECONDS)
        self.assertIn(row.name, self.warnings())
        self.assertIn(row.name, self.findings(self.server))
        self.assertLessEqual(len(self.faulty.tasks), 2)  # the check at the start, and one attempt
        done = self.faulty.done
        self.faulty.become(WORKS)
        self.cluster.until(lambda: not self.is_failing(self.server), RESUMED_SECONDS)
        self.assertGreater(self.faulty.done, done)

    def test_slowDestination(self):
        """A destination that takes seven seconds for each task is no fault."""
        self.faulty.become(HANGS)
        self.begin(Backups)
        for _ in range(7):
            self.cluster.advance(7)
            if self.faulty.tasks:
                self.faulty.release_one()
        self.assertTrue(os.listdir(self.thing.folder / "faulty"))
        self.assertNotIn("faulty", self.warnings())

    def test_newTerms(self):
        """A server that leads again starts no second attempt at a destination that hangs, and still reports it."""
        self.begin(Backups)
        self.faulty.become(HANGS)
        self.cluster.advance(11)
        (schedule,) = [one for one in self.server.agent.server.duties if type(one).__name__ == "ScheduledSnapshots"]
        for _ in range(3):
            schedule.stopService()
            schedule.startService()
        self.cluster.until(lambda: self.is_failing(self.server), NAMED_SECONDS)
        self.assertEqual(len(self.faulty.tasks), 1)
        self.faulty.become(WORKS)
        self.cluster.until(lambda: not self.is_failing(self.server), RESUMED_SECONDS)


for _row in TABLE:
    for _fault in (REFUSES, HANGS):
        for _when in ("AtStart", "WhileRunning"):
            setattr(
                TableTests,
                f"test_{_row.__name__}_{_fault}{_when}",
                lambda self, row=_row, fault=_fault, when=_when: self.check(row, fault, when == "AtStart"),
            )


@slow
class ProviderTests(FaultTestCase):
    """A client agent joins by a provider. It uses the provider only while it has no servers."""

    def begin(self, fault, *other_entries):
        self.patch(provider_plugins, "DiskThread", lambda clock, name: self.faulty)
        self.patch(provider_plugins, "_running", {})
        self.cluster = MemoryCluster(1, 1, configuration={"disable_coordinates": True}, plugins=[Cloud()])
        self.client = self.cluster["client1"]
        self.client.configuration["retry_join"] = ["provider=faulty", *other_entries]
        self.faulty.become(fault)
        for agent in self.cluster.agents.values():
            agent.start()
            self.addCleanup(agent.kill)

    def has_joined(self):
        return len(self.client.agent.pools.lan.core.members) == 2

    def check(self, fault, seconds):
        self.begin(fault)
        self.cluster.advance(NAMED_SECONDS)
        self.assertIn("provider=faulty", self.warnings())
        job = statuses(self.client)["retry_join", "LAN"]
        self.assertEqual((job.is_failing, "provider=faulty" in job.last_error), (True, True))
        self.cluster.advance(seconds)
        self.assertLessEqual(len(self.faulty.tasks), 1)
        self.faulty.become(WORKS)
        self.cluster.until(self.has_joined, RESUMED_SECONDS)

    def test_refuses(self):
        """
        A failing address provider is named in a warning and in the status of C{retry_join}. The agent joins once the
        provider works.
        """
        self.check(REFUSES, 0)

    def test_hangs(self):
        """
        A hanging address provider is reported, and later attempts start no second thread. The agent joins once the
        provider responds.
        """
        self.check(HANGS, 90)

    def test_twoCallers(self):
        """Two lookups at the same time both get the result of the one thread."""
        self.begin(HANGS)
        network, before = Mock(), len(self.faulty.tasks)
        lookups = [Cloud().addresses({}, network) for _ in range(2)]
        self.assertEqual(len(self.faulty.tasks), before + 1)
        self.faulty.become(WORKS)
        self.assertEqual([*map(self.successResultOf, lookups)], [["10.0.0.1"]] * 2)

    def test_otherEntry(self):
        """The address of another entry is joined while the provider hangs."""
        self.begin(HANGS, "10.0.0.1")
        self.cluster.until(self.has_joined, 7)
        self.cluster.advance(NAMED_SECONDS)
        self.assertFalse(self.is_failing(self.client))

    def test_slow(self):
        """A slow provider's addresses are still joined, although another entry has responded."""
        self.begin(HANGS, "10.0.0.2")
        self.cluster.advance(20)
        self.assertFalse(self.has_joined())
        self.faulty.become(WORKS)
        self.cluster.until(self.has_joined, 1)


@slow
class CredentialsTests(FaultTestCase):
    """The file of a secured client agent."""

    def test_newGossipKeys(self):
        """While the disk hangs, each new gossip key is used. The newest one is stored when the disk returns."""
        self.patch(memory_agent, "Stores", lambda **parts: Stores(**parts, files=next(workers)))
        workers = iter([Inline(), self.faulty])
        cluster = MemoryCluster(1, 1, secure=True, configuration={"disable_coordinates": True}).start()
        server, client = cluster.agents.values()
        self.addCleanup(lambda: [agent.kill() for agent in (server, client)])
        (old,), new = client.agent.secured.credentials.lan_keys, "A" * 43 + "="
        self.faulty.become(HANGS)
        for method, key in (("POST", new), ("PUT", new), ("DELETE", old)):
            response = server.ask(method, "/v1/operator/keyring", {"Key": key}, _token(cluster))
            self.assertEqual(response.status, 200, response.body)
        self.assertEqual(client.agent.pools.lan.keyring.keys, server.agent.pools.lan.keyring.keys)
        cluster.until(lambda: self.is_failing(client), NAMED_SECONDS)
        self.assertIn("the disk hangs", self.warnings())
        self.assertEqual(len(self.faulty.tasks), 1)
        self.faulty.become(WORKS)
        stored = client.files["secure/agent.json"].decode()
        self.assertEqual((new in stored, old in stored, self.is_failing(client)), (True, False, False))


def _token(cluster):
    return {"X-Consul-Token": cluster.management_token}
