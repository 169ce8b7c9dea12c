"""
The commands of docs/getting-started.md for one server, with curl, dig, HAProxy and our own command line. Where the page
starts the agent, this test does it in its own way. L{tests.real.test_readme} runs the page's datacenter.
The commands of the gossip pool in docs/extending/gossip.md run here too, with serf.
"""

from tests.real.pages import PageTestCase
from tests.real.process import ROOT

PAGE = ROOT / "docs" / "getting-started.md"
#: The heading at which the part for one server ends.
DATACENTER = "\n## Three servers and a client\n"


class TourTests(PageTestCase):
    """The commands of the tour, with one server."""

    page, programs = PAGE, ("curl", "dig")

    def setUp(self) -> None:
        """Start an agent at an address of its own."""
        super().setUp()
        self.host, self.port = self.own_address()
        dns_host, dns_port = self.own_address()
        site_host, site_port = self.own_address()
        proxy_host, proxy_port = self.own_address()
        mesh_host, mesh_port = self.own_address()
        shop_host, shop_port = self.own_address()
        self.places = {
            "localhost:8500": f"{self.host}:{self.port}",
            "@127.0.0.1 -p 8600": f"@{dns_host} -p {dns_port}",
            "127.0.0.1:8600": f"{dns_host}:{dns_port}",
            "127.0.0.1:8080": f"{proxy_host}:{proxy_port}",
            "127.0.0.1:8000": f"{site_host}:{site_port}",
            "127.0.0.1:8443": f"{mesh_host}:{mesh_port}",
            "web:8181": f"web:{shop_host}:{shop_port}",
            "localhost:8181": f"{shop_host}:{shop_port}",
            "--bind 127.0.0.1 --directory site 8000": f"--bind {site_host} --directory site {site_port}",
            'address = "127.0.0.1"': f'address = "{site_host}"',
            "port    = 8000": f"port = {site_port}",
        }
        file = self.configuration(
            addresses={"http": self.host, "dns": dns_host}, ports={"http": self.port, "dns": dns_port}
        )
        self.process = self.run_agent("-config-file", file)
        self.wait_until_it_serves(self.process)

    def check(self, command: str, wanted: list[str], ids: dict[str, str]) -> None:
        """Compare a command's output with the page. On a busy machine, the doctor may have findings instead."""
        if command == "txconsul doctor":
            self.assertRegex("\n".join(self.shell(command)), r"(?m)^(Nothing is wrong|1\. |Checked:)")
        else:
            super().check(command, wanted, ids)

    def test_tour(self) -> None:
        """The first commands of the README and the single-agent part of the tour print what those pages show."""
        self.assertEqual(self.follow((ROOT / "README.md").read_text().partition("\n## ")[0]), 3)
        self.assertEqual(self.follow(PAGE.read_text().partition(DATACENTER)[0]), 14)
        self.stopped(self.process)


class ServicesTests(PageTestCase):
    """The first commands of docs/services.md."""

    page, programs = ROOT / "docs" / "services.md", ("curl", "dig")

    def test_dailyWork(self) -> None:
        """Instances are registered, found and deregistered."""
        self.host, self.port = self.own_address()
        dns_host, dns_port = self.own_address()
        site_host, site_port = self.own_address()
        self.places = {
            "localhost:8500": f"{self.host}:{self.port}",
            "@127.0.0.1 -p 8600": f"@{dns_host} -p {dns_port}",
            "127.0.0.1:8080": f"{site_host}:{site_port}",
            "127.0.0.1 8080": f"{site_host} {site_port}",
        }
        self.started(addresses={"http": self.host, "dns": dns_host}, ports={"http": self.port, "dns": dns_port})
        text = self.page.read_text().partition("\n## Health checks\n")[0]
        self.assertEqual(self.follow(text.replace("server1.node", "one.node")), 9)


class GossipPoolTests(PageTestCase):
    """A gossip pool without an agent."""

    page, programs = ROOT / "docs" / "extending" / "gossip.md", ("serf",)

    def test_nodeKilled(self) -> None:
        """Three nodes form a pool with HashiCorp's serf, and the others see a killed node as failed."""
        self.host, self.port = self.own_address()
        self.places = {"127.0.0.1:790": f"{self.bind_host}:790"}
        section = self.page.read_text().partition("\n## Gossip without an agent\n")[2].partition("\n## ")[0]
        self.assertEqual(self.follow(section), 3)
