"""The alerts of Prometheus for the probes of whole agents."""

from tests.agent.cluster.probed import ProbeTestCase, refuse
from tests.interop.alert_rules import assert_rule_tests_pass, firing
from txconsul.agent import read_probe
from txconsul.providers.builtin_ca import BuiltinCA
from txconsul.testing import MemoryCluster

TELEMETRY = {"telemetry": {"prometheus_retention_time": "1m", "disable_hostname": True}}


class AlertTests(ProbeTestCase):
    """Prometheus evaluates the rules on what the agents expose, as if that stayed for some minutes."""

    def scrape(self, name, alerts, agents=None):
        """A test for promtool. The first scrape starts the probes that take long."""
        series = []
        for agent in agents or self.cluster.agents.values():
            self.cluster.advance(read_probe.RESULT_SECONDS)
            self.get(agent, "agent/metrics?format=prometheus")
            self.cluster.advance(read_probe.PROBE_SECONDS)
            started = self.cluster.clock.now
            lines = self.get(agent, "agent/metrics?format=prometheus").text.splitlines()
            self.assertLess(self.cluster.clock.now - started, 1)
            for one, _, value in [line.rpartition(" ") for line in lines if not line.startswith("#")]:
                metric, _, labels = one.partition("{")
                values = " ".join([value] * 16)
                series.append({"series": f'{metric}{{instance="{agent.name}",{labels or "}"}', "values": values})
        self.assertTrue(any("consul_probe_failing" in one["series"] for one in series))
        tests = firing(alerts, "15m")
        if alerts:  # a fault may cause others, too
            tests[0]["expr"] = (
                f'group by (alertname) (ALERTS{{alertstate="firing",alertname=~"{alerts.replace(" ", "|")}"}})'
            )
        return {"name": name, "interval": "1m", "input_series": series, "promql_expr_test": tests}

    def test_healthySecured(self):
        """No alert fires, neither for the servers nor for a client agent."""
        self.token = self.start(3, 1, secure=True, configuration=TELEMETRY).management_token
        self.cluster.advance(15)
        assert_rule_tests_pass(self, [self.scrape("healthy", "")])

    def test_failedProbes(self):
        """The alerts for failed signing, hanging disks and a cut-off leader fire, although nobody runs the doctor."""
        cluster = self.start(configuration=TELEMETRY)
        self.patch(BuiltinCA, "vouch", refuse)
        self.hang(self.followers[0])
        groups = [
            self.scrape("one disk", "ConsulServerStoresNothing ConsulSigningFails", [self.followers[0], self.leader])
        ]
        self.hang(self.followers[1])
        groups.append(self.scrape("two disks", "ConsulWritesFail", [self.leader]))
        cluster.part([self.leader.name], [server.name for server in self.followers])
        cluster.advance(5)
        groups.append(self.scrape("no leader", "ConsulReadsFail ConsulLeadersDiffer", [self.leader]))
        assert_rule_tests_pass(self, groups)

    def test_failedDatacenter(self):
        """
        One alert fires when two datacenters each consider themselves primary, and another when the other datacenter
        falls silent.
        """
        cluster = self.cluster = MemoryCluster(1, datacenters=("dc1", "dc2"), configuration=TELEMETRY)
        self.addCleanup(cluster.stop)
        for server in cluster.servers:
            server.configuration["primary_datacenter"] = server.configuration["datacenter"]
        cluster.start().advance(5)
        groups = [self.scrape("two primaries", "ConsulPrimariesDiffer", [cluster["server1"]])]
        cluster["dc2-server1"].kill(silent=True)
        groups.append(self.scrape("silent", "ConsulDatacenterFails", [cluster["server1"]]))
        assert_rule_tests_pass(self, groups)
