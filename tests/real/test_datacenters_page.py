"""The commands of docs/datacenters.md, with real servers at loopback addresses of their own."""

import os
import re

from tests.real.pages import PageTestCase
from tests.real.process import ROOT, fetch


class DatacentersPageTests(PageTestCase):
    """From two single servers to a secured federation, and through each loss."""

    page = ROOT / "docs" / "datacenters.md"

    def shell(self, command):
        """Wait for the end of the servers that a command kills."""
        files = re.fullmatch(r"kill (?:-KILL )?\$\(cat (.*)\)", command)
        pids = [int((self.directory / name).read_text()) for name in files[1].split()] if files else []
        lines = super().shell(command)
        self.comes(lambda: [pid for pid in pids if os.path.exists(f"/proc/{pid}")], [])
        return lines

    def get(self, host, path):
        return fetch(host, 8500, "GET", f"/v1/{path}?token={self.exported['CONSUL_HTTP_TOKEN']}")

    def problems(self, host):
        return {finding["Problem"] for finding in self.get(host, "txconsul/diagnosis").json()["Findings"] or ()}

    def test_commands(self):
        """
        Each command of C{datacenters.md} prints what the page shows. In the end, both datacenters issue service
        certificates, and the diagnosis finds nothing but missing permissions.
        """
        self.host, self.port = self.bind_host, 8500
        self.places = {"127.0.0.11": self.own_address()[0], "127.0.0.12": self.host}
        self.assertGreater(self.follow(self.page.read_text()), 25)
        for host in self.places.values():
            self.comes(lambda host=host: self.get(host, "agent/connect/ca/leaf/web").status, 200)
            self.comes(lambda host=host: self.problems(host) - {"missing-permission"}, set())
        for name in "log1", "log2":
            self.assertNotIn("Traceback", (self.directory / name).read_text())
