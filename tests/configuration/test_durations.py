"""Each duration setting has its effect when it alone differs from its default. Equal defaults can hide a mix-up."""

import re
from collections.abc import Callable, Iterator
from itertools import product
from random import Random
from typing import NamedTuple

from twisted.python.reflect import namedAny
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.certificates.issued import Files
from tests.configuration import timings
from tests.configuration.timings import Trial
from txconsul.configuration.schema import SETTINGS
from txconsul.configuration.value_types import DURATION, BlockKind, BlockList, BlockMap, ValueKind


class Row(NamedTuple):
    """
    How the effect of a setting is measured.

    @ivar values: the seconds that are tried; if possible, one below the default and one above it.
    @ivar early: by how many seconds the effect may come earlier; C{late}: later.
    @ivar spread: the factors between which the agent varies the time at random.
    """

    measure: Callable[[Trial], float]
    values: tuple[float, float]
    early: float = 0.05
    late: float = 0.5
    spread: tuple[float, float] = (1, 1)

    def bounds(self, seconds: float) -> tuple[float, float]:
        """Return the shortest and the longest time that are right for a value."""
        return seconds * self.spread[0] - self.early, seconds * self.spread[1] + self.late


LAN, WAN = False, True
_QUERY = b"GET /v1/kv/a?index=9999 HTTP/1.1\r\nHost: a\r\n\r\n"
_WITHOUT_BODY = b"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n"
_JITTER = (1, 17 / 16)
_JWT = "auto_config.authorization.static"

ROWS = {
    "acl.policy_ttl": Row(timings.permission_ends("policy"), (7, 50), late=2),
    "acl.role_ttl": Row(timings.permission_ends("role"), (7, 20), late=2),
    "acl.token_ttl": Row(timings.permission_ends("token"), (7, 20), late=2),
    "advertise_reconnect_timeout": Row(timings.failed_member_removed(LAN, "client1"), (20, 70), early=2, late=17),
    "audit.sink.*.rotate_duration": Row(timings.audit_log_rotated, (5, 20), late=1.5),
    f"{_JWT}.clock_skew_leeway": Row(
        timings.jwt_valid(lambda now, age: {"nbf": 1, "exp": now - age}), (9, 90), early=2
    ),
    # The default of clock_skew_leeway adds 60 s.
    f"{_JWT}.expiration_leeway": Row(timings.jwt_valid(lambda now, age: {"nbf": now - 60 - age}), (9, 200), early=2),
    f"{_JWT}.not_before_leeway": Row(timings.jwt_valid(lambda now, left: {"exp": now + 60 + left}), (9, 200), late=2),
    "autopilot.last_contact_threshold": Row(timings.silent_follower_unhealthy, (3, 12), late=4),
    "autopilot.server_stabilization_time": Row(timings.new_server_votes, (2, 25), late=6),
    "check_update_interval": Row(timings.check_output_synced, (10, 60), late=3, spread=(0.5, 1.5)),
    "connect.default_deregister_critical_service_after": Row(timings.critical_sidecar_deregistered, (70, 150), late=45),
    "default_query_time": Row(timings.query_ends(""), (20, 400), spread=_JITTER),
    "discovery_max_stale": Row(timings.stale_reads_end(timings.lists_nodes), (3, 20), early=1, late=1.5),
    "dns_config.cache_max_age": Row(timings.cached_answer_replaced, (3, 20)),
    "dns_config.max_stale": Row(timings.stale_reads_end(timings.resolves_node), (3, 20), early=1, late=1.5),
    "dns_config.node_ttl": Row(timings.time_to_live("server1.node.consul"), (3, 90)),
    "dns_config.recursor_timeout": Row(timings.next_recursor_asked, (0.5, 4)),
    "dns_config.service_ttl.*": Row(timings.time_to_live("consul.service.consul"), (3, 90)),
    "external_checks.node_probe_interval": Row(timings.external_node_pinged, (3, 25), early=0.5),
    "external_checks.node_reconnect_timeout": Row(timings.external_node_removed, (30, 90), early=10, late=15),
    "federation_state_anti_entropy_sync_interval": Row(timings.gateways_updated, (0.4, 3), early=0.15, late=0.25),
    "gossip_lan.gossip_interval": Row(timings.gossip_repeated(LAN), (0.1, 0.35), early=0.01, late=0.01),
    "gossip_lan.probe_interval": Row(timings.probes_repeated(LAN), (0.3, 3), late=0.05),
    "gossip_lan.probe_timeout": Row(timings.probe_repeated_by_tcp(LAN), (0.2, 0.8), late=0.05),
    "gossip_wan.gossip_interval": Row(timings.gossip_repeated(WAN), (0.3, 0.9), early=0.01, late=0.01),
    "gossip_wan.probe_interval": Row(timings.probes_repeated(WAN), (2, 8), late=0.05),
    "gossip_wan.probe_timeout": Row(timings.probe_repeated_by_tcp(WAN), (1, 4), late=0.05),
    "http_config.idle_timeout": Row(timings.connection_closed(8500), (4, 70), late=2),
    "http_config.read_header_timeout": Row(timings.connection_closed(8500, b"GET / HT"), (4, 70), late=2),
    "http_config.read_timeout": Row(timings.connection_closed(8500, _WITHOUT_BODY), (4, 45), late=2),
    "http_config.write_timeout": Row(timings.connection_closed(8500, _QUERY), (4, 70), late=2),
    "kv_events.max_age": Row(timings.key_event_dropped, (20, 120), late=20),
    "limits.https_handshake_timeout": Row(timings.connection_closed(8501), (2, 40), late=2),
    "limits.rpc_client_timeout": Row(timings.write_to_slow_server_fails, (3, 80)),
    "limits.rpc_handshake_timeout": Row(timings.connection_closed(8300), (2, 40)),
    "log_rotate_duration": Row(timings.log_rotated, (5, 20), late=1.5),
    "max_query_time": Row(timings.query_ends("&wait=1h"), (20, 620), spread=_JITTER),
    "performance.grpc_keepalive_interval": Row(timings.envoy_pinged, (4, 50)),
    "performance.grpc_keepalive_timeout": Row(timings.envoy_closed_after_ping, (4, 50)),
    "performance.leave_drain_time": Row(timings.leaving_server_ends, (1, 40), late=3.5),
    "performance.rpc_hold_timeout": Row(timings.write_without_leader_fails, (2, 70)),
    "raft_snapshot_interval": Row(timings.raft_snapshot_repeated, (4, 70), early=1, late=1, spread=(1, 2)),
    "reconnect_timeout": Row(timings.failed_member_removed(LAN), (20, 70), early=2, late=17),
    "reconnect_timeout_wan": Row(timings.failed_member_removed(WAN), (20, 70), early=2, late=17),
    "retry_interval": Row(timings.join_repeated("retry_join", 8301), (4, 50), early=0.5),
    "retry_interval_wan": Row(timings.join_repeated("retry_join_wan", 8302), (4, 50), early=0.5),
    "session_ttl_min": Row(timings.shortest_session, (2, 25)),
    "snapshot_agent.snapshot.interval": Row(timings.archive_repeated, (20, 70), early=0.5),
    "telemetry.prometheus_retention_time": Row(timings.unused_metric_removed, (70, 150), late=30),
}

#: The settings that other tests vary alone.
TESTED_ELSEWHERE = {
    "cache.persist_max_age": "tests.agent.stored.test_responses.UseTests.test_maximumAge",
    "primary_gateways_interval": "tests.transports.mesh_gateway.test_cluster.SingleServerTests.test_staleState",
    "server_rejoin_age_max": "tests.agent.server.test_last_seen.LastSeenTests.test_checked",
}
#: The settings that need no row, with the reasons.
EXEMPT = {
    "raft_logstore.verification.interval": "it has no effect",
    **dict.fromkeys(("check", "checks", "service", "services"), "definitions are tested in tests.agent.checks"),
}


def durations_in(key: str, kind: ValueKind) -> Iterator[str]:
    """Return the keys of the durations in a value. C{*} stands for a name of the user's choice."""
    if kind == DURATION:
        yield key
    elif isinstance(kind, BlockKind):
        for name, inner in kind.fields.items():
            yield from durations_in(f"{key}.{name}", inner)
    elif isinstance(kind, (BlockList, BlockMap)):
        yield from durations_in(f"{key}.*", kind.of)


class TableTests(SynchronousTestCase):
    def test_complete(self) -> None:
        """Each duration in the documented settings has a row, a test elsewhere, or a reason."""
        keys = {
            found
            for key, setting in SETTINGS.items()
            if setting.help and key not in EXEMPT
            for found in ([f"{key}.*"] if setting.type.durations else durations_in(key, setting.type.kind))
        }
        self.assertEqual(sorted(keys), sorted([*ROWS, *TESTED_ELSEWHERE]))

    def test_testsExist(self) -> None:
        """Each test that C{TESTED_ELSEWHERE} names exists."""
        for name in TESTED_ELSEWHERE.values():
            self.assertTrue(callable(namedAny(name)), name)

    def test_boundsDiffer(self) -> None:
        """
        The accepted time ranges for the two values of a row do not overlap, so a setting without effect fails its test.
        """
        for key, row in ROWS.items():
            shorter, longer = map(row.bounds, row.values)
            self.assertLess(shorter[1], longer[0], key)


@slow
class EffectTests(Files):
    """There is a test for each row. A setting that a reload can change gets each value in both ways."""

    def check(self, key: str) -> None:
        row, setting = ROWS[key], SETTINGS[key.partition(".*")[0]]
        for seconds, by_reload in product(row.values, {False, setting.reload}):
            trial = Trial(self, key, seconds, by_reload)
            try:
                measured = row.measure(trial)
            finally:
                trial.end()
            low, high = row.bounds(seconds)
            self.assertTrue(low <= measured <= high, f"{measured:.2f} s with {key} = {seconds}s, {by_reload=}")


for _key in ROWS:
    setattr(EffectTests, "test_" + re.sub(r"\W+", "_", _key), lambda self, key=_key: self.check(key))


class ShortQueryTimeTests(Files):
    def test_firstResponse(self) -> None:
        """The times of blocking queries do not limit a request that waits for the first response of a slow server."""
        for key in ("default_query_time", "max_query_time"):
            trial = Trial(self, key, 1, by_reload=False)
            client = trial.start(1, 1)["client1"]
            self.addCleanup(trial.end)
            for path in ("catalog/services?cached", "agent/connect/ca/leaf/web"):
                trial.server.pause(2)
                trial.time_of(client, "GET", path, 200)


class ReloadTests(Files):
    @slow
    def test_longerClientTimeout(self) -> None:
        """With a raised C{limits.rpc_client_timeout}, a large response crosses a slow link only once."""
        trial = Trial(self, "limits.rpc_client_timeout", 90, by_reload=True)
        self.addCleanup(trial.end)
        cluster = trial.start(1, 0, 2, limits={"rpc_client_timeout": "3s"})
        for number in range(40):
            service = {"Service": "web", "Tags": [Random(number).randbytes(10_000).hex()]}
            instance = {"Node": f"n{number}", "Address": timings.OTHER_HOST, "Service": service}
            trial.ask(cluster["dc2-server1"], "PUT", "catalog/register", instance)
        cluster.wire.limit(["server1"], ["dc2-server1"], mbit=0.2)
        self.assertLess(trial.time_of(trial.server, "GET", "health/service/web?dc=dc2&cached", 200), 30)

    def test_shorterSnapshotInterval(self) -> None:
        """A new C{raft_snapshot_interval} does not wait for the end of the old one."""
        trial = Trial(self, "raft_snapshot_interval", 5, by_reload=True)
        self.addCleanup(trial.end)
        trial.start(raft_snapshot_threshold=1, raft_snapshot_interval="24h").advance(11)
        self.assertNotEqual(timings.snapshot_index(trial), "0")

    def test_sameSnapshotInterval(self) -> None:
        """Frequent reloads do not delay snapshots."""
        trial = Trial(self, "raft_snapshot_interval", 5, by_reload=False)
        self.addCleanup(trial.end)
        cluster = trial.start(raft_snapshot_threshold=1)
        for _ in range(8):
            trial.ask(trial.server, "PUT", "agent/reload")
            cluster.advance(1)
        self.assertNotEqual(timings.snapshot_index(trial), "0")
