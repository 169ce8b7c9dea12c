"""
C{auto_config} with Consul on the other side: as client, as server, and as the author or reader of the stored file.

C{TXCONSUL_TEST_CONSUL} is the path of a consul 1.21 program; without it, these tests are skipped.
"""

import json
import shutil

from tests.interop.consul.beside_consul import consul
from tests.real.auto_config_example import ExampleTestCase
from tests.real.process import AGENT


class AutoConfigTests(ExampleTestCase):
    def setUp(self) -> None:
        self.consul = (consul(), "agent")
        super().setUp()
        self.data = self.directory / "web-1"
        with (self.directory / "intro-token").open("a") as file:
            file.write("\n")

    def start_servers(self, leader: tuple[str, ...], follower: tuple[str, ...]) -> None:
        """Start two servers. The client knows only the follower."""
        self.run_server(leader, "s2")
        self.comes(lambda: bool(self.call("s2", "connect/ca/roots")["Roots"]), True)
        self.run_server(follower, "s1", bootstrap=False, retry_join=[self.hosts["s2"]])
        self.comes(lambda: self.call("s1", "status/leader"), f"{self.hosts['s2']}:8300")
        self.comes(lambda: bool(self.call("s1", "connect/ca/roots?stale")["Roots"]), True)

    def serial_number(self) -> str:
        """That of the stored certificate."""
        return str(json.loads((self.data / "auto-config.json").read_text())["Certificate"]["SerialNumber"])

    def take_over(self, first: tuple[str, ...], second: tuple[str, ...]) -> None:
        """
        One program gets the configuration, and renews its certificate for a new root. The other one starts with its
        files, and without the intro token.
        """
        client = self.run_client(first, "first")
        self.wait_for_registration("first")
        before = self.serial_number()
        self.call("s2", "connect/ca/configuration", "PUT", {"Provider": "consul", "Config": {"PrivateKeyBits": 384}})
        self.comes(lambda: self.serial_number() != before, True)
        client.kill()
        (self.directory / "intro-token").unlink()
        for path in self.data.iterdir():
            if path.name not in ("auto-config.json", "node-id"):
                shutil.rmtree(path) if path.is_dir() else path.unlink()
        self.run_client(second, "second")
        self.wait_for_registration("second")
        self.assertEqual(self.node_tokens(), ['Auto Config Token for Node "web-1"'])

    def test_theirClient(self) -> None:
        """Consul's client asks Consul's follower, which forwards to our leader."""
        self.start_servers(AGENT, self.consul)
        self.take_over(self.consul, AGENT)

    def test_theirLeader(self) -> None:
        """Our client asks our follower, which forwards to Consul's leader."""
        self.start_servers(self.consul, AGENT)
        self.take_over(AGENT, self.consul)
