"""What an agent does for whoever runs it: its files, its signals, and its messages to systemd."""

import os
import shutil
import signal
import sys
from itertools import chain
from unittest import skipUnless
from unittest.mock import Mock, patch

from tests import slow
from tests.agent.damage import disk_agents
from tests.agent.lifecycle.one_agent import OneAgentTestCase
from tests.net.tls.issued import CA, SERVER, certificate_pem, key_pem
from tests.storage.held_worker import HeldWorker
from txconsul.agent.lifecycle import installation
from txconsul.agent.lifecycle.graceful_leave import LEAVE_SECONDS
from txconsul.agent.lifecycle.parts import serving
from txconsul.agent.logs import syslog
from txconsul.agent.memory.full_collection import UNHANDLED_SECONDS
from txconsul.agent.monitoring import long_turns
from txconsul.assembly import startup
from txconsul.basics import sized_cache
from txconsul.errors import TxconsulError
from txconsul.features.envoy import feature as envoy_feature
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC


class StartTests(OneAgentTestCase):
    def test_supervisor(self):
        """
        At its start, the agent writes the PID file and sends C{READY=1} to systemd. At its stop, it sends C{STOPPING=1}
        and removes the file.
        """
        path = self.folder / "pid"
        self.begin(pid_file=str(path))
        self.assertEqual((path.read_text(), self.notified), (f"{os.getpid()}\n", ["READY=1"]))
        self.stop()
        self.assertEqual((path.exists(), self.notified), (False, ["READY=1", "STOPPING=1"]))

    def test_earlyImports(self):
        """An agent with gRPC and HTTPS ports imports the modules for xDS and HTTP/2 at its start."""
        self.patch(serving, "import_module", (imported := set()).add)
        self.patch(envoy_feature, "import_module", imported.add)
        (certificate := self.folder / "cert.pem").write_bytes(certificate_pem(SERVER[0]))
        (key := self.folder / "key.pem").write_bytes(key_pem(SERVER[1]))
        files = {"cert_file": str(certificate), "key_file": str(key)}
        self.begin(ports={"grpc": 8502, "https": 8501}, tls={"https": files})
        self.assertLessEqual(
            {"txconsul.features.envoy.xds_server", "txconsul.net.http_server.http2_connection"}, imported
        )

    def test_earlyImportsOfServer(self):
        """A server with a gRPC port imports the services of that port at its start."""
        self.patch(serving, "import_module", (imported := set()).add)
        self.patch(envoy_feature, "import_module", imported.add)
        self.begin(ports={"grpc": 8502})
        self.assertLessEqual({"txconsul.agent.public_grpc", "txconsul.features.envoy.dataplane.service"}, imported)

    def test_failedStart(self):
        """An agent that cannot write its PID file fails to start, with an error that names C{pid_file}."""
        (path := self.folder / "pid").symlink_to(self.folder / "none/pid")
        self.assertIn("pid_file", self.refusal(pid_file=str(path)))

    def test_awayTooLong(self):
        """A server does not rejoin with data that is older than C{server_rejoin_age_max}."""
        self.begin()
        self.stop()
        self.host.wall_offset = 8 * 24 * 3600
        self.assertIn("server_rejoin_age_max", self.refusal())

    def test_refusedLate(self):
        """
        If creating the agent raises an error, the start fails with it, and a new start with the same data directory
        works.
        """
        with patch.object(startup, "Agent", side_effect=OSError("no memory")):
            self.assertEqual(self.refusal(), "no memory")
        self.begin()

    def test_damagedKeyring(self):
        """A damaged keyring ends the start before any file is written."""
        (path := self.host.data / "serf/local.keyring").parent.mkdir(parents=True)
        path.write_text("{")
        self.assertIn("local.keyring", self.refusal())
        self.assertEqual([*self.host.data.iterdir()], [path.parent])

    def test_lostLog(self):
        """A server whose log is older than at its stop does not start, and advises against deleting its data."""
        self.begin()
        earlier = {path: path.read_bytes() for path in self.host.data.glob("raft/*.log")}
        self.host.do("PUT", "kv/a")
        self.stop()
        for path, data in earlier.items():
            path.write_bytes(data)
        self.assertIn("raft-progress", self.refusal())
        self.assertIn("Do not delete the data directory", startup.explain_error(self.host.failure.value))

    def test_logs(self):
        """No log file is opened without a setting for it, and syslog is opened only with C{enable_syslog}."""
        self.patch(syslog, "Syslog", observer := Mock())
        for enabled, expected in ((False, None), (True, observer())):
            self.configure(enable_syslog=enabled)
            configuration = self.host._load_configuration()
            self.assertEqual((startup.log_file(configuration), startup.syslog(configuration)), (None, expected))

    def test_lostFile(self):
        """
        The agent warns of C{lost-data-files} by itself if its folder of services is deleted right after the start.
        """
        self.begin()
        self.host.do("PUT", "agent/service/register", {"Name": "web"})
        self.stop()
        self.host.start()
        shutil.rmtree(self.host.data / "services")
        self.cluster.advance(11)
        self.assertIn("lost-data-files", self.host.warnings)

    def test_damagedRegistration(self):
        """The agent warns of a service whose file is damaged, until it is registered again."""
        self.begin()
        self.host.do("PUT", "agent/service/register", {"Name": "web"})
        self.stop()
        (path,) = self.host.data.glob("services/*")
        path.write_text("{")
        self.begin()
        self.assertEqual(self.host.warnings, ("lost-registration",))
        self.host.do("PUT", "agent/service/register", {"Name": "web"})
        self.assertEqual(self.host.warnings, ())


class ServingTests(OneAgentTestCase):
    def test_userEvent(self):
        """A user event that is fired at an agent appears in that agent's list of events."""
        self.begin()
        self.host.do("PUT", "event/fire/deploy")
        self.cluster.advance(1)
        self.assertEqual([event["Name"] for event in self.host.do("GET", "event/list")], ["deploy"])

    def test_lostZone(self):
        """
        If a catalog registration erases a server's redundancy zone from its node metadata, the server restores it
        within seconds.
        """
        self.begin(autopilot={"redundancy_zone_tag": "zone"}, node_meta={"zone": "a"})
        self.cluster.advance(10)
        (node,) = self.host.do("GET", "catalog/nodes")
        self.host.do("PUT", "catalog/register", {key: node[key] for key in ("ID", "Node", "Address")})
        self.cluster.advance(8)
        self.assertEqual(len(self.host.do("GET", "catalog/nodes?node-meta=zone:a")), 1)

    def test_lowLimit(self):
        """The doctor names a limit that no ordinary request can meet, before any has failed."""
        self.begin(limits={"kv_max_value_size": 1})
        self.assertIn("kv_max_value_size is too low", self.host.call("GET", "txconsul/diagnosis").text)

    def test_expiredCertificate(self):
        """An agent that starts with an expired TLS certificate says so in its log."""
        files = {"cert_file": certificate_pem(SERVER[0]), "key_file": key_pem(SERVER[1])}
        for name, data in files.items():
            (self.folder / name).write_bytes(data)
        self.host.wall_offset = SERVER[0].not_valid_after_utc.timestamp() - BEGAN_UTC
        self.begin(tls={"internal_rpc": {name: str(self.folder / name) for name in files}})
        self.assertTrue(self.lines("This agent's TLS certificate has expired"))

    def test_timeline(self):
        """A server's timeline records that a client agent has joined."""
        self.begin()
        self.cluster.advance(30)
        self.addCleanup(self.cluster.stop)
        client = self.cluster.add(server=False)
        client.configuration["retry_join"] = [self.host.address]
        client.start()
        self.cluster.advance(11)
        self.assertIn("Node client1 joined", self.host.call("GET", "txconsul/timeline").text)

    @skipUnless(sys.platform == "linux", "the metrics of the host need /proc")
    def test_diskMetrics(self):
        """
        The first response with metrics includes the disk's size, although the worker that reads the disk hangs after
        the start.
        """
        self.configure(telemetry={"enable_host_metrics": True})
        self.host.start()
        self.host.agent._basic.disk_usage._worker = HeldWorker()
        self.cluster.advance(1)
        self.assertIn("host.disk.size", self.host.call("GET", "agent/metrics").text)

    @slow
    def test_probeMetrics(self):
        """
        The metric C{probe.failing} exists only at a server with a Prometheus retention time, and not at a client agent.
        """
        for is_server, retention, expected in ((True, "1m", True), (True, "0s", False), (False, "1m", False)):
            with MemoryCluster(
                1, int(not is_server), configuration={"telemetry": {"prometheus_retention_time": retention}}
            ) as cluster:
                host = cluster["server1" if is_server else "client1"]
                cluster.advance(2)
                host.ask("GET", "/v1/txconsul/diagnosis")
                host.ask("GET", "/v1/agent/metrics?format=prometheus")
                cluster.advance(11)
                self.assertEqual(
                    "probe.failing" in host.ask("GET", "/v1/agent/metrics").text, expected, (is_server, retention)
                )


@slow
class ReloadTests(OneAgentTestCase):
    def test_changedFile(self):
        """With C{auto_reload_config}, new metadata gets to the agent's own description and to the catalog."""
        self.begin(auto_reload_config=True)
        self.configure(node_meta={"rack": "a"})
        self.cluster.advance(5)
        for node in self.host.do("GET", "agent/self"), *self.host.do("GET", "catalog/nodes"):
            self.assertEqual(node["Meta"].get("rack"), "a")

    def test_externalChecks(self):
        """
        A reload without changes keeps the running external checks. A reload reads their C{ca_file} again, and fails if
        the file no longer holds a certificate.
        """
        self.begin(external_checks={"enabled": True})
        running = [*chain(*self.host.agent._parts.with_servers)]
        self.reload()
        self.assertEqual([*chain(*self.host.agent._parts.with_servers)], running)
        (path := self.folder / "ca.pem").write_bytes(certificate_pem(CA[0]))
        self.reload(external_checks={"enabled": True, "ca_file": str(path)})
        path.write_text("no certificate")
        self.assertRaises(TxconsulError, self.reload)

    def test_smallerCache(self):
        """
        A reload that lowers C{cache.max_bytes} shrinks the cache to the new limit, even if each turn may evict only one
        entry.
        """
        self.patch(sized_cache, "EVICTIONS_MAX", 1)
        self.begin()
        for number in range(20):
            self.host.do("PUT", f"kv/{number}")
        for number in [*range(20)] * 2:
            self.host.do("GET", f"kv/{number}")
        limit = self.host.agent.budget.size // 2
        self.reload(cache={"max_bytes": limit})
        self.assertLessEqual(self.host.agent.budget.size, limit)


class SignalTests(OneAgentTestCase):
    """A secured agent gets its signals through the service that has prepared its start."""

    def test_hangUp(self):
        """
        SIGHUP reopens the log file and the audit file even if the new configuration is invalid, and the log names the
        bad value.
        """
        paths = log, audit = self.folder / "agent.log", self.folder / "audit.json"
        self.begin(secure=True, log_file=str(log), audit={"enabled": True, "sink": {"file": {"path": str(audit)}}})
        log_file = startup.log_file(self.host.agent.reloading.current)
        log_file.open()
        self.addCleanup(log_file.close)
        for path in paths:
            path.rename(path.with_suffix(".1"))
        self.configure(log_level="loud")
        self.host._service.hang_up(log_file)
        self.cluster.advance(0.01)
        self.assertEqual([path.exists() for path in paths], [True, True])
        self.assertIn("loud", "".join(self.lines("The configuration cannot be used")))

    def test_printMetrics(self):
        """SIGUSR1 prints the metrics."""
        self.patch(sys, "__stderr__", self.enterContext((self.folder / "errors").open("w")))
        self.begin(secure=True)
        self.host._service.print_metrics()
        self.host.agent._standard_error.close()
        for name in ("runtime.heap_objects", "cache.max_bytes"):
            self.assertIn(name, (self.folder / "errors").read_text())


@slow
class WholeProcessTests(OneAgentTestCase):
    """An agent that has the process for itself, as in C{txconsul agent}."""

    def setUp(self):
        super().setUp()
        self.levels, self.fail_process, self.stop_reactor = [], Mock(), Mock()
        self.patch(disk_agents, "open_agent", self.assemble)
        self.freeze, self.map_large_blocks = Mock(), Mock()  # this process belongs to the tests
        self.patch(startup.PeriodicFreezer, "on_work", self.freeze)
        self.patch(startup, "map_large_blocks", self.map_large_blocks)
        self.patch(startup, "keep_own_code", Mock())

    def assemble(self, configuration, clock, network, environment, failed, ended, made, reread):
        self.patch(startup, "DirectNetwork", lambda reactor, early: network)
        self.patch(startup, "this_process", lambda: environment)
        clock.running, clock.stop, clock._poller = True, self.stop_reactor, Mock()
        made(agent := startup.assemble(configuration, clock, self.fail_process, reread, self.levels.append))
        return agent

    def test_memory(self):
        """
        A client agent calls C{map_large_blocks} once at its start, and runs L{PeriodicFreezer} when its reactor polls.
        """
        self.configure(server=False, bootstrap=False)
        self.host.start()
        self.cluster.until(lambda: self.host._clock._poller.poll(0) and self.freeze.called, 10)
        self.map_large_blocks.assert_called_once()

    def test_releaseAtServer(self):
        """A server runs L{MemoryRelease}, which returns free memory to the system, when its reactor polls."""
        self.patch(startup.MemoryRelease, "on_work", release := Mock())
        self.begin()
        self.cluster.until(lambda: self.host._clock._poller.poll(0) and self.freeze.called, 10)
        release.assert_called()

    def test_noFullCollectionAtServer(self):
        """A server does not set up L{FullCollections}, the automatic full garbage collections."""
        self.patch(startup, "FullCollections", collections := Mock())
        self.begin()
        collections.assert_not_called()

    def test_unhandledErrors(self):
        """An idle agent runs its search for unhandled errors within C{UNHANDLED_SECONDS}."""
        self.patch(startup.UnhandledErrors, "_act", look := Mock(return_value=None))
        self.begin()
        self.cluster.advance(UNHANDLED_SECONDS)
        look.assert_called()

    def test_longTurn(self):
        """A long time between two waits of the reactor is logged."""
        self.patch(long_turns, "is_tested", lambda library: True)
        self.patch(long_turns, "LONG_SECONDS", -1.0)
        self.begin()
        for _ in range(2):
            self.host._clock._poller.poll(0)
        self.assertTrue(self.lines("A turn of the reactor took long"))

    def test_logLevel(self):
        """A reload passes the new C{log_level} to the process's logging."""
        self.begin()
        self.reload(log_level="warn")
        self.assertEqual(self.levels, ["warn"])

    def test_newInstallation(self):
        """An agent warns that it needs a restart when its installed files can no longer be found."""
        self.begin()
        self.patch(installation, "_stamp", lambda path: None)
        self.patch(installation, "_identify", lambda path: None)
        self.cluster.advance(installation.CHECK_SECONDS)
        self.assertEqual(self.host.warnings, (installation.NEEDS_RESTART,))

    def test_noRoomForCopies(self):
        """An agent that cannot copy its modules starts with a warning."""
        startup.keep_own_code.side_effect = OSError("No space left on device")
        self.begin()
        self.assertTrue(self.lines("files cannot be copied"))

    def test_failure(self):
        """An agent that cannot continue logs the cause, and ends the process with a failure."""
        (path := self.folder / "pid").symlink_to(self.folder / "none/pid")
        self.configure(pid_file=str(path))
        self.host.start()
        (line,) = self.lines("The agent cannot continue")
        self.assertTrue(line.endswith("No such file or directory"), line)
        self.fail_process.assert_called_once()

    def test_leave(self):
        """
        With C{leave_on_terminate}, SIGTERM makes a server leave and SIGINT does not. The leave takes
        C{leave_drain_time}, a simultaneous HTTP request to leave succeeds too, and then the reactor stops.
        """
        self.begin(leave_on_terminate=True, performance={"leave_drain_time": f"{LEAVE_SECONDS}s"})
        self.assertIsNone(self.host.agent.leave_at(signal.SIGINT))
        left, asked = self.host.agent.leave_at(signal.SIGTERM), self.host.request("PUT", "/v1/agent/leave")
        self.cluster.advance(LEAVE_SECONDS - 0.1)
        self.assertNoResult(left)
        self.assertEqual(self.cluster.result(asked, LEAVE_SECONDS).status, 200)
        self.successResultOf(left)
        self.cluster.advance(0.01)
        self.stop_reactor.assert_called_once()
