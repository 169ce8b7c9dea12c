"""A real Prometheus scrapes a secured cluster, and evaluates the alert rules of C{contrib}."""

import json
import re
import shutil
from urllib.parse import quote

import yaml

from tests import ROOT
from tests.interop.discovering import needs
from tests.real.process import ProcessTestCase, fetch
from tests.sources import RULES
from txconsul.testing import ProcessCluster

SETTINGS = {"telemetry": {"prometheus_retention_time": "1h", "disable_hostname": True}}
MANUAL = ROOT / "docs" / "metrics.md"


class HTTPSCluster(ProcessCluster):
    """Its agents also listen for HTTPS."""

    def _settings(self, name, datacenter, is_server):
        settings = super()._settings(name, datacenter, is_server)
        settings["ports"]["https"] = self._free_port()
        return {**settings, "addresses": {"https": "127.0.0.1"}}


class SecuredAlertTests(ProcessTestCase):
    """A server and a client agent."""

    def start_prometheus(self, cluster):
        """Scrape the agents with the manual's policy and configuration."""
        manual, server, manager = MANUAL.read_text(encoding="utf-8"), cluster.leader(), cluster.management_token
        server.call(
            "PUT", "/v1/acl/policy", {"Name": "metrics", "Rules": re.search("-rules '(.*)'", manual)[1]}, manager
        )
        token = server.call("PUT", "/v1/acl/token", {"Policies": [{"Name": "metrics"}]}, manager)
        (self.directory / "metrics.token").write_text(token["SecretID"] + "\n")
        shutil.copy(cluster.supervisor.directory / server.name / "secure" / "ca.pem", self.directory)
        (scraping,) = yaml.safe_load(re.search("```yaml(.*?)```", manual, re.DOTALL)[1])["scrape_configs"]
        scraping["static_configs"] = [
            {"targets": [f"127.0.0.1:{one.ports['https']}" for one in cluster.agents.values()]}
        ]
        settings = {"scrape_interval": "1s", "evaluation_interval": "1s"}
        file = self.directory / "prometheus.yml"
        file.write_text(json.dumps({"global": settings, "rule_files": [str(RULES)], "scrape_configs": [scraping]}))
        self.prometheus = self.own_address()
        listen = "--web.listen-address={}:{}".format(*self.prometheus)
        process = self.run_program("prometheus", f"--config.file={file}", "--storage.tsdb.path=tsdb", listen)
        process.wait_for("Server is ready")

    def query(self, expression):
        return fetch(*self.prometheus, "GET", f"/api/v1/query?query={quote(expression)}").json()["data"]["result"]

    def test_alerts(self):
        """At first no rule applies. When the client agent dies, the alerts for it and for its service are raised."""
        needs("prometheus")
        cluster = self.enterContext(HTTPSCluster(datacenters=1, servers=1, configuration=SETTINGS))
        client = cluster["dc1-client1"]
        client.call("PUT", "/v1/agent/service/register", {"Name": "billing"}, cluster.management_token)
        self.start_prometheus(cluster)
        self.comes(lambda: len(self.query("consul_health_failed_agents == 0")), 1)
        self.assertHealthy()
        client.kill()
        alerts = "ALERTS{alertname=~'ConsulAgentHasFailed|ConsulServiceHasNoHealthyInstance'}"
        self.comes(lambda: len(self.query(alerts)), 2)

    def assertHealthy(self):
        """No rule fires or is pending. The probes are made, although the doctor is never asked."""
        self.comes(lambda: len(self.query("consul_agent_tls_cert_renewing == 1")), 2)
        self.comes(lambda: len(self.query("consul_probe_failing == 0")), 5)
        # The disk of this machine may be almost full, and its processor busy.
        rules = [
            rule for group in yaml.safe_load(RULES.read_text(encoding="utf-8"))["groups"] for rule in group["rules"]
        ]
        rules = [
            rule
            for rule in rules
            if rule["alert"] not in ("ConsulDiskIsAlmostFull", "ConsulIsBusy", "ConsulWritesAreSlow")
        ]
        self.comes(lambda: [rule["alert"] for rule in rules if self.query(rule["expr"])], [])
