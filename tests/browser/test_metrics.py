"""Graphs and dashboards in a browser."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlsplit

from tests.browser.browser import BrowserTestCase, task
from tests.real.process import own_address


class Prometheus(BaseHTTPRequestHandler):
    """Answers range queries with one line."""

    def do_GET(self) -> None:
        """One value for each step."""
        query = {name: values[0] for name, values in parse_qs(urlsplit(self.path).query).items()}
        self.server.queries.append(query["query"])  # type: ignore[attr-defined]
        times = range(int(query["start"]), int(query["end"]) + 1, int(query["step"]))
        line = {"metric": {}, "values": [[time, str(20 + time // 60 % 7)] for time in times]}
        body = json.dumps({"status": "success", "data": {"resultType": "matrix", "result": [line]}}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *arguments: object) -> None:
        """Say nothing."""


class MetricsTests(BrowserTestCase):
    """With a server of metrics."""

    def setUp(self) -> None:
        """Start that server first."""
        self.prometheus: Any = ThreadingHTTPServer(own_address(), Prometheus)
        self.prometheus.queries = []
        self.addCleanup(self.prometheus.server_close)
        threading.Thread(target=self.prometheus.serve_forever, daemon=True).start()
        self.addCleanup(self.prometheus.shutdown)
        host, port = self.prometheus.server_address
        self.ui = {
            "metrics_provider": "prometheus",
            "metrics_proxy": {"base_url": f"http://{host}:{port}"},
            "dashboard_url_templates": {"service": "https://example.com/{{Datacenter}}?service={{Service.Name}}"},
        }
        super().setUp()

    @task("see metrics and dashboards of a service")
    def test_service(self) -> None:
        """A service has its graphs, and a link to its dashboard."""
        self.register("web")
        self.open("dc1/services/web/metrics")
        self.sees("Requests per second", "Errors", "Received")
        self.until(lambda page: len(page.find_elements("css selector", "canvas")) == 2)
        self.assertIn('consul_source_service="web"', self.prometheus.queries[0])
        link = self.named("Open dashboard")
        self.assertEqual(link.get_attribute("href"), "https://example.com/dc1?service=web")
