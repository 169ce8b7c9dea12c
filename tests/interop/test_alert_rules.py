"""The alert rules of C{contrib}, evaluated by C{promtool test rules}: each fires for its fault, and for no other."""

from collections.abc import Mapping
from pathlib import Path

import yaml
from twisted.trial.unittest import SynchronousTestCase

from tests import ROOT
from tests.interop.alert_rules import assert_rule_tests_pass, firing
from tests.sources import RULES
from txconsul.metrics.jobs import KINDS
from txconsul.records.operator.probes import PROBE_TITLES

#: Series with their values in promtool's notation, one for each minute.
Series = Mapping[str, str]

SERVERS = ("s1", "s2", "s3")
DAY = 86400
#: Faults begin after 5 minutes, and alerts are read after 20.
FAULT_MINUTES, READ_AT = 5, "20m"


def series(name: str, /, instance: str = "s1", **labels: str) -> str:
    pairs = {"job": "consul", "instance": instance, **labels}
    return name + "{" + ",".join(f'{key}="{value}"' for key, value in pairs.items()) + "}"


def constant(value: float) -> str:
    return f"{value}+0x25"


def changing(before: float, after: float, minutes: int = 20) -> str:
    """A value that is different for some minutes."""
    return f"{before}+0x{FAULT_MINUTES - 1} {after}+0x{minutes - 1} {before}+0x20"


def job(name: str, **labels: str) -> str:
    return series("consul_job_failing", area=KINDS[name].area, name=name, **labels)


def leaders(server: str) -> str:
    return series("consul_server_isLeader", server)


LAST_CONTACT = series("consul_raft_leader_lastContact", quantile="0.9")
SATURATION = series("consul_raft_thread_main_saturation", quantile="0.5")
HEALTH = FAILED_AGENTS, FAILED_SERVICES = "consul_health_failed_agents", "consul_health_failed_services"

#: Three servers and a client agent, with values close to the thresholds.
HEALTHY: Series = {
    **{series("up", agent): constant(1) for agent in (*SERVERS, "client")},
    **{leaders(server): constant(int(server == "s1")) for server in SERVERS},
    **{job(name): constant(0) for name in KINDS},
    series("consul_raft_peers"): constant(3),
    series("consul_autopilot_healthy"): constant(1),
    series("consul_autopilot_failure_tolerance"): constant(1),
    series("consul_raft_state_leader"): changing(1, 2),
    LAST_CONTACT: constant(190),
    series("consul_raft_commitTime_sum"): "0+1900x25",
    series("consul_raft_commitTime_count"): "0+10x25",
    SATURATION: constant(0.8),
    series("consul_client_rpc_exceeded"): constant(7),
    series("consul_rpc_rate_limit_exceeded"): constant(7),
    series("consul_agent_tls_cert_expiry"): constant(15 * DAY),
    series("consul_agent_tls_cert_renewing"): constant(0),
    series("consul_agent_tls_cert_expiry", "client"): constant(DAY),
    series("consul_agent_tls_cert_renewing", "client"): constant(1),
    **{series("consul_probe_failing", name=name): constant(0) for name in PROBE_TITLES},
    series("consul_mesh_active_root_ca_expiry"): constant(31 * DAY),
    series("consul_mesh_active_signing_ca_expiry"): constant(31 * DAY),
    **{series(name, server): constant(0) if server == "s1" else "NaN " * 26 for name in HEALTH for server in SERVERS},
    series("consul_data_dir_full"): constant(0),
    series("consul_data_dir_free_percent"): constant(11),
}
GONE = f"0+0x{FAULT_MINUTES - 1} stale"


def stopped(*servers: str) -> Series:
    """The series of these servers end, and Prometheus cannot reach them."""
    ended = {name: GONE for name in HEALTHY if any(f'"{server}"' in name for server in servers)}
    return {**ended, **{series("up", server): changing(1, 0) for server in servers}}


#: The series that differ from L{HEALTHY}, and the alerts that then fire.
FAULTS: dict[str, tuple[Series, str]] = {
    "healthy": ({}, ""),
    "a client is down": ({series("up", "client"): changing(1, 0)}, ""),
    "all servers are down": (stopped(*SERVERS), "ConsulHasNoServers ConsulServerIsDown"),
    "one server is down": (stopped("s3"), "ConsulServerIsDown ConsulServersAreMissing"),
    "autopilot has removed it": ({**stopped("s3"), series("consul_raft_peers"): changing(3, 2)}, "ConsulServerIsDown"),
    "its target is gone": ({**stopped("s3"), series("up", "s3"): "1+0x4 stale"}, "ConsulServersAreMissing"),
    "no leader": ({leaders("s1"): changing(1, 0)}, "ConsulHasNoLeader"),
    "unhealthy": ({series("consul_autopilot_healthy"): changing(1, 0)}, "ConsulIsUnhealthy"),
    "no tolerance": ({series("consul_autopilot_failure_tolerance"): changing(1, 0)}, "ConsulToleratesNoFailure"),
    "elections": ({series("consul_raft_state_leader"): "0+1x25"}, "ConsulLeaderChangesOften"),
    "slow follower": ({LAST_CONTACT: changing(1, 210)}, "ConsulFollowerIsSilent"),
    "slow writes": ({series("consul_raft_commitTime_sum"): "0+2100x25"}, "ConsulWritesAreSlow"),
    "busy": ({SATURATION: changing(0.1, 0.95)}, "ConsulIsBusy"),
    "client's limit": ({series("consul_client_rpc_exceeded"): "0+1x25"}, "ConsulRefusesRequests"),
    "server's limit": ({series("consul_rpc_rate_limit_exceeded"): "0+1x25"}, "ConsulRefusesRequests"),
    "certificate": ({series("consul_agent_tls_cert_expiry"): constant(13 * DAY)}, "ConsulCertificateExpires"),
    "renewal": ({series("consul_agent_tls_cert_renewing", "client"): changing(1, 0)}, "ConsulCertificateExpires"),
    "root": ({series("consul_mesh_active_root_ca_expiry"): constant(29 * DAY)}, "ConsulMeshAuthorityExpires"),
    "signer": ({series("consul_mesh_active_signing_ca_expiry"): constant(29 * DAY)}, "ConsulMeshAuthorityExpires"),
    "full disk": ({series("consul_data_dir_full"): changing(0, 1)}, "ConsulDiskIsFull"),
    "almost full disk": ({series("consul_data_dir_free_percent"): changing(50, 9)}, "ConsulDiskIsAlmostFull"),
    "failed agent": ({series(FAILED_AGENTS): changing(0, 1)}, "ConsulAgentHasFailed"),
    "failed service": ({series(FAILED_SERVICES): changing(0, 2)}, "ConsulServiceHasNoHealthyInstance"),
    "a restart": ({series(name): "0+0x18 1+0x1 0+0x5" for name in HEALTH}, ""),
    "another leader counts": (
        {series(FAILED_AGENTS): "1+0x18" + " NaN" * 7, series(FAILED_AGENTS, "s2"): "NaN " * 19 + "1+0x6"},
        "ConsulAgentHasFailed",
    ),
    "jobs have recovered": ({job(name): changing(0, 1, minutes=10) for name in KINDS}, ""),
    "jobs have just begun to fail": ({job(name): "0+0x17 1+0x7" for name in KINDS}, ""),
}
#: The alert for each area of jobs.
JOB_ALERTS = {
    "backups": "ConsulSnapshotsFail",
    "replication": "ConsulReplicationFails",
    "peers": "ConsulPeeringFails",
    "certificates": "ConsulCertificateRenewalFails",
    "catalog": "ConsulCatalogUpdatesFail",
    "cluster": "ConsulClusterJobFails",
    "expiry": "ConsulExpiryFails",
    "agent": "ConsulAgentJobFails",
}
FAULTS |= {f"job {name}": ({job(name): changing(0, 1)}, JOB_ALERTS[kind.area]) for name, kind in KINDS.items()}
#: The alert for each probe.
PROBE_ALERTS = {
    "commit": "ConsulWritesFail",
    "store": "ConsulServerStoresNothing",
    "read": "ConsulReadsFail",
    "leader": "ConsulLeadersDiffer",
    "sign": "ConsulSigningFails",
    "datacenter": "ConsulDatacenterFails",
    "tokens": "ConsulDatacenterCannotCheckTokens",
    "primary": "ConsulPrimariesDiffer",
    "login": "ConsulLoginFails",
}
FAULTS |= {
    f"probe {name}": ({series("consul_probe_failing", name=name): changing(0, 1)}, PROBE_ALERTS[name])
    for name in PROBE_TITLES
}


def group(name: str, changed: Series, **expected: object) -> dict[str, object]:
    """One test of promtool."""
    inputs = [{"series": one, "values": values} for one, values in {**HEALTHY, **changed}.items()]
    return {"name": name, "interval": "1m", "input_series": inputs, **expected}


class AlertRulesTests(SynchronousTestCase):
    def test_everyRuleHasFault(self) -> None:
        """The alerts in the rules file are exactly those that the entries of C{FAULTS} expect."""
        groups = yaml.safe_load(RULES.read_text(encoding="utf-8"))["groups"]
        rules = {rule["alert"] for one in groups for rule in one["rules"]}
        self.assertEqual(rules, {alert for _, alerts in FAULTS.values() for alert in alerts.split()})

    def test_faults(self) -> None:
        """For each set of faulty metrics in C{FAULTS}, the expected Prometheus alerts fire."""
        assert_rule_tests_pass(
            self, [group(name, changed, promql_expr_test=firing(alerts)) for name, (changed, alerts) in FAULTS.items()]
        )

    def test_summary(self) -> None:
        """The alert for a failing peering job names the job, the peer and the agent in its summary."""
        labels = {"job": "consul", "instance": "s1", "area": "peers", "name": "peering", "subject": "eu"}
        alert = {
            "exp_labels": {**labels, "severity": "warning"},
            "exp_annotations": {"summary": "The job peering (eu) fails on s1."},
        }
        expected = [{"eval_time": READ_AT, "alertname": "ConsulPeeringFails", "exp_alerts": [alert]}]
        assert_rule_tests_pass(
            self, [group("peer", {job("peering", subject="eu"): changing(0, 1)}, alert_rule_test=expected)]
        )


class BackupPageTests(SynchronousTestCase):
    def test_anyName(self) -> None:
        """The manual's alert on the last snapshot fires for an old one, with and without the host in its name."""
        rule = (ROOT / "docs" / "backups.md").read_text().partition("```yaml\n- alert:")[2].partition("```")[0]
        path = Path(self.mktemp()).absolute()
        path.write_text(yaml.dump({"groups": [{"name": "backups", "rules": yaml.safe_load(f"- alert:{rule}")}]}))
        groups: list[dict[str, object]] = [
            {
                "interval": "1m",
                "input_series": [{"series": series(f"consul_{host}snapshot_agent_last_success"), "values": values}],
                "promql_expr_test": firing(alerts, at="130m"),
            }
            for host in ("", "db_1_")
            for values, alerts in (("0+0x130", "ConsulSnapshotIsOld"), ("0+60x130", ""))
        ]
        assert_rule_tests_pass(self, groups, path)
