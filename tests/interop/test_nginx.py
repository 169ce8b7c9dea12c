"""Server-Sent Events pass nginx with its default settings."""

from typing import Any
from urllib.request import Request, urlopen

from tests.interop.discovering import DiscoveryTestCase, needs
from tests.interop.nginx_configuration import CONFIGURATION
from tests.real.process import DEADLINE_SECONDS


class NginxTests(DiscoveryTestCase):
    """An agent behind nginx."""

    def setUp(self) -> None:
        needs("nginx")
        super().setUp()
        self.site = "{}:{}".format(*self.own_address())
        (self.directory / "nginx.conf").write_text(CONFIGURATION.format(site=self.site, agent=self.http))
        self.run_program("nginx", "-p", str(self.directory), "-c", "nginx.conf", "-e", "stderr")
        self.comes(lambda: bool(self.request("GET", f"{self.site}/v1/status/leader")), True)

    def more_configuration(self) -> dict[str, Any]:
        """See L{DiscoveryTestCase}."""
        return {"kv_events": {"enabled": True}}

    def test_events(self) -> None:
        """Each event arrives without waiting for further ones."""
        request = Request(f"http://{self.site}/v1/txconsul/kv/events", headers={"Accept": "text/event-stream"})
        with urlopen(request, timeout=DEADLINE_SECONDS) as stream:
            self.assertRegex(stream.readline(), rb"^id: \d+\n$")
            self.api("PUT", "/v1/kv/colour", "blue")
            self.assertIn(b'"Key":"colour"', next(line for line in stream if b"Events" in line))
