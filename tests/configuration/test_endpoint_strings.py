"""Twisted's endpoint strings in C{addresses.*}."""

import json

from tests.agent.configuring import ConfigurationTestCase
from txconsul.agent.monitoring.debug_config import debug_config
from txconsul.configuration import AgentConfiguration


def addresses(**values: str) -> str:
    """The block in HCL."""
    return "addresses { " + " ".join(f"{name} = {json.dumps(text)}" for name, text in values.items()) + " } "


class EndpointStringTests(ConfigurationTestCase):
    """What a configuration makes of them."""

    def configure(self, more: str = "", **values: str) -> AgentConfiguration:
        """Load these addresses."""
        return self.load(hcl=addresses(**values) + more)

    def test_mixed(self) -> None:
        """
        C{addresses.http} accepts IP addresses, sockets, endpoint strings and templates in one value, and each becomes
        the expected Twisted endpoint string.
        """
        loaded = self.configure(
            http=r"::1 unix:///a tcp:81:127.0.0.2 tcp6:82:9:\:\:1 systemd:INET:0 HAProxy:unix:/b"
            " haproxy:tcp:83:interface={{ GetPrivateIP }}"
        )
        self.assertEqual(
            [(address.endpoint("600"), address.is_proxied) for address in loaded.http_addresses],
            [
                (r"tcp:8500:interface=\:\:1", False),
                ("unix:/a:mode=600", False),
                ("tcp:81:interface=127.0.0.2", False),
                (r"tcp6:82:backlog=9:interface=\:\:1", False),
                ("systemd:domain=INET:index=0", False),
                ("unix:/b:mode=600", True),
                ("tcp:83:interface=10.1.2.3", True),
            ],
        )

    def test_ownMode(self) -> None:
        """A socket's mode in its endpoint string overrides the default mode."""
        [address] = self.configure(http="unix:/a:mode=660").http_addresses
        self.assertEqual(address.endpoint("600"), "unix:/a:mode=660")

    def test_invalid(self) -> None:
        """An invalid endpoint string in C{addresses.http} is refused with the name of the setting and the reason."""
        for text, reason in {
            "tcp:": "invalid port ''",
            "tcp:70000": "invalid port 70000",
            "tcp:80:interfase=127.0.0.1": "unknown argument 'interfase'",
            "tcp6:80:interface=::1": "too many arguments",
            "systemd:index=0": "domain is missing",
            "systemd:domain=IP:index=0": "invalid domain 'IP'",
            "systemd:domain=INET": "either index or name",
            "haproxy:127.0.0.1": "followed by a known kind",
            "haproxy:haproxy:tcp:80": "must be at the start",
            r"tls:certificates:hapro\xy:tcp:80": "must be at the start",
            "pigeon:80": "invalid ip address: pigeon:80",
        }.items():
            error = self.refused(hcl=addresses(http=text))
            self.assertIn("addresses.http: ", error)
            self.assertIn(reason, error)

    def test_onlyForClients(self) -> None:
        """C{-client} refuses an endpoint string as an invalid IP address."""
        self.assertIn("invalid ip address", self.refused("-client=tcp:80"))

    def test_twice(self) -> None:
        """Two listeners on the same systemd socket are refused, even if only one of them has the C{haproxy:} prefix."""
        error = self.refused(hcl=addresses(http="systemd:INET:0", grpc="haproxy:systemd:domain=INET:index=0"))
        self.assertIn("already configured in addresses.http", error)

    def test_ports(self) -> None:
        """
        An endpoint string turns on a listener that is off by default, and gives it its port unless C{ports} sets one.
        """
        loaded = self.configure(https="systemd:INET:0", grpc="tcp:9502")
        self.assertEqual((len(loaded.https_addresses), loaded.ports.grpc), (1, 9502))
        self.assertEqual(self.configure("ports { grpc = 443 }", grpc="tcp:9502").ports.grpc, 443)
        self.assertEqual(self.load("-dev", hcl=addresses(grpc="tcp:9502")).ports.grpc, 9502)

    def test_nothingToAdvertise(self) -> None:
        """A port that needs a PROXY header is not advertised."""
        loaded = self.configure(grpc="haproxy:tcp:9502")
        self.assertEqual(loaded.ports.grpc, -1)
        self.assertIn("set ports.grpc", " ".join(loaded.warnings))

    def test_turnedOff(self) -> None:
        """A port that is set to -1 turns the listener off, with a warning."""
        loaded = self.configure("ports { http = -1 }", http="tcp:80")
        self.assertEqual(loaded.http_addresses, ())
        self.assertIn("addresses.http has no effect", " ".join(loaded.warnings))

    def test_debugConfig(self) -> None:
        """C{DebugConfig} has the endpoint strings without secrets, and the addresses for DNS by UDP."""
        shown = debug_config(self.configure(http="haproxy:ssl:443:password=sesame", dns="systemd:INET:0"), "id")
        self.assertEqual(shown["HTTPAddrs"], ["haproxy:ssl:443:password=hidden"])
        self.assertEqual(shown["DNSAddrs"], ["systemd:domain=INET:index=0", "udp://127.0.0.1:8600"])
        shown = debug_config(self.configure(dns="tcp:53:interface=127.0.0.9"), "id")
        self.assertEqual(shown["DNSAddrs"], ["tcp:53:interface=127.0.0.9", "udp://127.0.0.9:53"])
