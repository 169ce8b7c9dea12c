"""An agent with HTTP and DNS on addresses of its own, for programs of others that find services in it."""

import json
import shutil
import subprocess
import urllib.request
from typing import Any
from unittest import SkipTest

from tests.real.process import DEADLINE_SECONDS, ProcessTestCase


def needs(*programs: str) -> None:
    """@raise SkipTest: one of these programs is not installed."""
    for program in programs:
        if shutil.which(program) is None:
            raise SkipTest(f"{program} is not installed: script/debian-packages, or script/conda-packages")


class DiscoveryTestCase(ProcessTestCase):
    """
    A test with a running agent.

    @ivar http: C{host:port} of the HTTP API.
    @ivar dns: host and port of DNS.
    """

    def setUp(self) -> None:
        super().setUp()
        host, port = self.own_address()
        self.http = f"{host}:{port}"
        self.dns = dns_host, dns_port = self.own_address()
        self.agent = self.started(
            addresses={"http": host, "dns": dns_host},
            ports={"http": port, "dns": dns_port},
            **self.more_configuration(),
        )

    def more_configuration(self) -> dict[str, Any]:
        """Additional configuration of the agent."""
        return {}

    def request(self, method: str, url: str, document: Any = None) -> Any:
        """Ask an HTTP server for JSON; None where its answer is empty."""
        body = None if document is None else json.dumps(document).encode()
        request = urllib.request.Request(f"http://{url}", body, method=method)
        with urllib.request.urlopen(request, timeout=DEADLINE_SECONDS) as answer:
            text = answer.read()
        return json.loads(text) if text else None

    def api(self, method: str, path: str, document: Any = None) -> Any:
        """Ask the agent."""
        return self.request(method, self.http + path, document)

    def register(self, name: str, id: str, port: int, status: str = "passing", **more: Any) -> None:
        """Register a service with a check of this status."""
        check = {"CheckID": f"check-{id}", "TTL": "10m", "Status": status}
        service = {"Name": name, "ID": id, "Port": port, "Address": "127.0.0.1", "Check": check, **more}
        self.api("PUT", "/v1/agent/service/register", service)

    def update(self, id: str, status: str) -> None:
        """Update the status of a service's check."""
        self.api("PUT", f"/v1/agent/check/update/check-{id}", {"Status": status, "Output": status})

    def deregister(self, id: str) -> None:
        """Deregister a service."""
        self.api("PUT", f"/v1/agent/service/deregister/{id}")

    def dig(self, *arguments: str, at: tuple[str, int] | None = None) -> list[str]:
        """The lines that dig writes of the answer, in order of their text."""
        host, port = at or self.dns
        command = ["dig", f"@{host}", "-p", str(port), "+tries=3", "+time=30", *arguments]
        done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_SECONDS)
        if done.returncode:
            raise OSError(done.stdout + done.stderr)
        return sorted(line for line in done.stdout.splitlines() if line)
