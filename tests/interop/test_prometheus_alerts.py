"""A real Prometheus scrapes a secured cluster, and evaluates the alert rules of C{contrib}."""

from __future__ import annotations

import json
from urllib.parse import quote

import yaml

from tests.interop.discovering import needs
from tests.real.process import ProcessTestCase, fetch
from tests.sources import RULES
from txconsul.testing import ProcessCluster

SETTINGS = {"telemetry": {"prometheus_retention_time": "1h", "disable_hostname": True}}


class SecuredAlertTests(ProcessTestCase):
    """A server and a client agent."""

    def start_prometheus(self, cluster):
        scraping = {
            "job_name": "consul",
            "metrics_path": "/v1/agent/metrics",
            "params": {"format": ["prometheus"]},
            "authorization": {"credentials": cluster.management_token},
            "static_configs": [{"targets": [agent.url.removeprefix("http://") for agent in cluster.agents.values()]}],
        }
        settings = {"scrape_interval": "1s", "evaluation_interval": "1s"}
        file = self.directory / "prometheus.yml"
        file.write_text(json.dumps({"global": settings, "rule_files": [str(RULES)], "scrape_configs": [scraping]}))
        self.prometheus = self.own_address()
        listen = "--web.listen-address={}:{}".format(*self.prometheus)
        process = self.run_program("prometheus", f"--config.file={file}", "--storage.tsdb.path=tsdb", listen)
        process.wait_for("Server is ready")

    def query(self, expression):
        return fetch(*self.prometheus, "GET", f"/api/v1/query?query={quote(expression)}").json()["data"]["result"]

    def test_healthy(self):
        """No rule fires or is pending. The probes are made, although the doctor is never asked."""
        needs("prometheus")
        self.start_prometheus(self.enterContext(ProcessCluster(datacenters=1, servers=1, configuration=SETTINGS)))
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
