"""A real Prometheus scrapes a secured cluster, and evaluates the alert rules of C{contrib}."""

from __future__ import annotations

import json
from urllib.parse import quote

import yaml

from tests.clients.discovering import needs
from tests.real.process import COMMAND, LISTENING, ProcessTestCase, fetch, until
from tests.sources import RULES

TELEMETRY = 'telemetry { prometheus_retention_time = "1h" disable_hostname = true }'


class SecuredAlertTests(ProcessTestCase):
    """A server and a client agent."""

    def start(self, name, *flags, **env):
        host = self.own_address()[0]
        own = [f"-node={name}", f"-data-dir={name}", f"-bind={host}", f"-client={host}", f"-hcl={TELEMETRY}"]
        self.run_agent(*own, *flags, env=env).wait_for(LISTENING)
        return f"{host}:8500"

    def start_prometheus(self, targets, token_file):
        scraping = {
            "job_name": "consul",
            "metrics_path": "/v1/agent/metrics",
            "params": {"format": ["prometheus"]},
            "authorization": {"credentials_file": str(token_file)},
            "static_configs": [{"targets": targets}],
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
        server = self.start("one", "-server", "-secure")
        token_file = self.directory / "one" / "management.token"
        until(token_file.read_text, lambda: "no token")
        variables = {"CONSUL_HTTP_ADDR": server, "CONSUL_HTTP_TOKEN_FILE": str(token_file)}
        inviting = self.run_program(*COMMAND, "invite", "create", env=variables)
        self.assertEqual(inviting.wait(), 0, inviting.output)
        (self.directory / "invitation").write_text(max(inviting.output.split(), key=len))
        client = self.start("two", "-invitation-file=invitation")
        self.start_prometheus([server, client], token_file)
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
