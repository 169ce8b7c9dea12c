"""For every metric, some test causes its event."""

from fnmatch import fnmatchcase

from twisted.python.reflect import namedAny
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.monitoring.changing import CHANGED
from txconsul.metrics.names import METRICS

#: The modules that fill C{CHANGED} when they are loaded.
DECLARING = [f"tests.agent.monitoring.test_metrics_{subject}" for subject in ("cluster", "events", "jobs")]
#: Metrics that no test of a running agent changes, and the test that does.
ELSEWHERE = {
    "agent.tls.cert.*": "tests.agent.certificates.test_expiry",
    "autopilot.optimistic_failure_tolerance": "tests.agent.secure.test_zones.ZonesTests.test_example",
    "autopilot.zone.*": "tests.agent.secure.test_zones.ZonesTests.test_example",
    "cache.evict_expired": "tests.agent.cache.test_cache_settings.MetricTests.test_expired",
    "cache.fetch_error": "tests.agent.cache.test_cache_settings.MetricTests.test_told",
    "catalog.ingress.*": "tests.door.test_request_metrics.DoorTests.test_ingress",
    "client.rpc.exceeded": "tests.door.test_rate_limits",
    "data_dir.free_percent": "tests.agent.monitoring.test_metrics_jobs.DiskTests.test_free",
    "dial_out.relay.*": "tests.agent.dial_out.test_relays.RelayMetricTests",
    "dns.stale_queries": "tests.api.dns.test_server.KeepingTests.test_stale",
    "health.ingress.query-tags": "tests.door.test_request_metrics.DoorTests.test_ingress",
    "host.*": "tests.agent.introspection.test_host_info",
    "kv.replication.*": "tests.leader.kv.test_replication.KeyReplicatorTests.test_lost",
    "leaf-certs.*": "tests.agent.certificates.test_leaf_metrics",
    "leader.replication.paused": "tests.leader.test_replication_sources.PauseTests",
    "memberlist.framed.*": "tests.transports.test_framing.FramingTests",
    "memberlist.tls.*": "tests.transports.tls.test_packets.PacketTests",
    "probe.failing": "tests.interop.test_probe_alerts.AlertTests",
    "raft.fsm.lastRestoreDuration": "tests.agent.server.test_state_machine.RestoreTests.test_duration",
    "raft.wal.*": "tests.storage.test_log_metrics",
    "rpc.follower_read.*": "tests.agent.cluster.test_follower_reads.ReadTests",
    "rpc.rate_limit.*": "tests.door.test_rate_limits",
    "runtime.*": "tests.agent.monitoring.test_telemetry",
    "xds.server.idealStreamsMax": "tests.features.envoy.dataplane.test_catalog_proxies.SpreadingTests.test_refused",
    "xds.server.streamDrained": "tests.features.envoy.dataplane.test_catalog_proxies.SpreadingTests.test_drained",
    "serf.snapshot.*": "tests.gossip.test_files.MeasuredTests.test_written",
    "snapshot_agent.*": "tests.agent.snapshots.test_schedule.ScheduleTests",
    "version": "tests.agent.monitoring.test_telemetry.TelemetryTests.test_runtime",
}


class ChangedTests(SynchronousTestCase):
    """The tests of all metrics together."""

    def test_all(self) -> None:
        """
        Every metric in C{METRICS} is claimed by a test, through C{@changes} or C{ELSEWHERE}, and C{@changes} names no
        unknown metric.
        """
        for test in (*DECLARING, *ELSEWHERE.values()):
            self.assertTrue(namedAny(test), test)
        elsewhere = {name for name in METRICS if any(fnmatchcase(name, pattern) for pattern in ELSEWHERE)}
        self.assertEqual(sorted(set(METRICS) - CHANGED - elsewhere), [])
        self.assertEqual(sorted(CHANGED - set(METRICS)), [])
