"""
C{connect redirect-traffic} without a firewall: its PATH has none, or scripts in their place. The rules take effect in
L{tests.real.namespaces.test_redirection}.
"""

import json
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, Outcome, answer, invoke

PORT = ("-proxy-inbound-port", "20000")
SIDECAR = {
    "Kind": "connect-proxy",
    "Port": 21000,
    "Proxy": {
        "DestinationServiceName": "web",
        "TransparentProxy": {"OutboundListenerPort": 15002},
        "Config": {
            "bind_port": "21001",
            "envoy_prometheus_bind_addr": "0.0.0.0:9102",
            "Envoy_Stats_Bind_Addr": ":9103",
        },
        "Expose": {"Checks": True, "Paths": [{"ListenerPort": 9104}, {"Path": "/"}]},
    },
}
CHECKS = {
    "own": {"ServiceName": "web", "ExposedPort": 21500},
    "tcp": {"ServiceName": "web"},
    "other": {"ServiceName": "db", "ExposedPort": 21501},
}


def redirect(*words: str, agent: FakeAgent | None = None, path: str = "") -> Outcome:
    """Run the command for a proxy of user 1234."""
    return invoke("connect", "redirect-traffic", "-proxy-uid", "1234", *words, agent=agent, environment={"PATH": path})


class RuleTests(SynchronousTestCase):
    """What C{-dry-run} shows."""

    def rules(self, *words: str, agent: FakeAgent | None = None) -> list[str]:
        """The rules for iptables."""
        outcome = redirect("-dry-run", "-firewall", "iptables", *words, agent=agent)
        self.assertEqual((outcome.status, outcome.err), (0, ""))
        return [line[3:] for line in outcome.out.decode().splitlines() if line.startswith("-A ")]

    def test_exclusions(self) -> None:
        """Exclusions stand before the redirection, and may be names and ranges."""
        words = "-exclude-uid root -exclude-outbound-cidr 10.1.2.3/8,192.0.2.1 -exclude-outbound-port 80:90"
        self.assertEqual(
            self.rules(*PORT, "-exclude-inbound-port", "22", *words.split()),
            [
                "PREROUTING -p tcp -j CONSUL_PROXY_INBOUND",
                "CONSUL_PROXY_INBOUND -p tcp -m tcp --dport 22 -j RETURN",
                "CONSUL_PROXY_INBOUND -p tcp -j CONSUL_PROXY_IN_REDIRECT",
                "CONSUL_PROXY_IN_REDIRECT -p tcp -j REDIRECT --to-ports 20000",
                "OUTPUT -p tcp -j CONSUL_PROXY_OUTPUT",
                "CONSUL_PROXY_OUTPUT -m owner --uid-owner 0 -j RETURN",
                "CONSUL_PROXY_OUTPUT -d 10.0.0.0/8 -j RETURN",
                "CONSUL_PROXY_OUTPUT -d 192.0.2.1/32 -j RETURN",
                "CONSUL_PROXY_OUTPUT -p tcp -m tcp --dport 80:90 -j RETURN",
                "CONSUL_PROXY_OUTPUT -m owner --uid-owner 1234 -j RETURN",
                "CONSUL_PROXY_OUTPUT -d 127.0.0.1/32 -j RETURN",
                "CONSUL_PROXY_OUTPUT -j CONSUL_PROXY_REDIRECT",
                "CONSUL_PROXY_REDIRECT -p tcp -j REDIRECT --to-ports 15001",
            ],
        )

    def test_dns(self) -> None:
        """
        With only C{-consul-dns-ip}, all DNS queries are redirected to that address. With C{-consul-dns-port}, only
        queries for that address (by default 127.0.0.1) are redirected, to that port.
        """
        for words, expected in (
            ("-consul-dns-ip 10.0.0.53", "-p udp -m udp --dport 53 -j DNAT --to-destination 10.0.0.53"),
            (
                "-consul-dns-port 8600",
                "-d 127.0.0.1/32 -p udp -m udp --dport 53 -j DNAT --to-destination 127.0.0.1:8600",
            ),
            (
                "-consul-dns-ip 10.0.0.53 -consul-dns-port 8600",
                "-d 10.0.0.53/32 -p tcp -m tcp --dport 53 -j DNAT --to-destination 10.0.0.53:8600",
            ),
        ):
            self.assertIn(f"CONSUL_DNS_REDIRECT {expected}", self.rules(*PORT, *words.split()))

    def ports(self, rules: list[str]) -> list[str]:
        """The excluded inbound ports, the inbound port, and the outbound port."""
        return [word for rule in rules if "--uid-owner" not in rule for word in rule.split() if word.isdigit()]

    def test_from_agent(self) -> None:
        """
        With C{-proxy-id}, the rules get their ports from the agent's registration, and exclude those for metrics,
        exposed paths and the service's exposed checks.
        """
        agent = FakeAgent(
            {"GET /v1/agent/service/p": answer(json.dumps(SIDECAR)), "GET /v1/agent/checks": answer(json.dumps(CHECKS))}
        )
        rules = self.rules("-proxy-id", "p", agent=agent)
        self.assertEqual(self.ports(rules), ["9102", "9103", "9104", "21500", "21001", "15002"])

    def test_from_catalog(self) -> None:
        """
        With C{-node-name}, the rules get their ports from the registration in the catalog. A proxy that is not on that
        node is an error.
        """
        target = "GET /v1/catalog/node-services/n1?filter=ID+%3D%3D+%22p%22&merge-central-config="
        agent = FakeAgent({target: answer(json.dumps({"Services": [SIDECAR]}))})
        rules = self.rules("-proxy-id", "p", "-node-name", "n1", agent=agent)
        self.assertEqual(self.ports(rules), ["9102", "9103", "9104", "21001", "15002"])
        agent = FakeAgent({target: answer("null")})
        self.assertIn('ID "p" not found on node "n1"', redirect("-proxy-id", "p", "-node-name", "n1", agent=agent).err)


class ErrorTests(SynchronousTestCase):
    """Each error names its cause."""

    def assert_fails(self, outcome: Outcome, text: str) -> None:
        """The command ended with this error."""
        self.assertEqual((outcome.status, outcome.out), (1, b""))
        self.assertIn(text, outcome.err)

    def test_flags(self) -> None:
        """
        Missing, conflicting and invalid flags, and a missing firewall program, make the command fail with the cause and
        without output.
        """
        self.assert_fails(invoke("connect", "redirect-traffic", *PORT), "-proxy-uid is required")
        for words, text in (
            ((), "either -proxy-id or -proxy-inbound-port are required"),
            ((*PORT, "-proxy-id", "p"), "cannot be provided together with -proxy-id"),
            ((*PORT, "-node-name", "n1"), "-node-name needs -proxy-id"),
            (("-proxy-inbound-port", "70000"), "-proxy-inbound-port: 70000 is not a port"),
            ((*PORT, "-exclude-inbound-port", "80\nCOMMIT"), "-exclude-inbound-port: '80\\nCOMMIT' is not a port"),
            ((*PORT, "-exclude-outbound-port", "90:80"), "90:80 is not a number or an ascending range"),
            ((*PORT, "-exclude-outbound-cidr", "fd00::%a b"), "'fd00::%a b' is not an IP network"),
            ((*PORT, "-exclude-uid", "no such user"), "-exclude-uid: there is no user"),
            ((*PORT, "-consul-dns-ip", "::1%a"), "-consul-dns-ip: '::1%a' is not an IP address"),
            ((*PORT, "-firewall", "pf"), "-firewall must be iptables or nftables"),
            ((*PORT, "-netns", self.mktemp()), "there is no such file"),
            (PORT, "neither iptables nor nft is in the PATH"),
            ((*PORT, "-firewall", "nftables"), "nft is not in the PATH"),
        ):
            self.assert_fails(redirect(*words), text)

    def test_registration(self) -> None:
        """The registration that C{-proxy-id} names must be a proxy's, with valid ports."""
        for registration, text in (
            ({"Port": 80}, "service p is not a proxy service"),
            (
                {**SIDECAR, "Proxy": {"Config": {"envoy_stats_bind_addr": "nowhere"}}},
                "envoy_stats_bind_addr: 'nowhere'",
            ),
            ({**SIDECAR, "Proxy": {"Config": {"bind_port": "x"}}}, "bind_port: 'x' is not a port"),
        ):
            agent = FakeAgent({"GET /v1/agent/service/p": answer(json.dumps(registration))})
            self.assert_fails(redirect("-proxy-id", "p", agent=agent), text)

    def test_not_permitted(self) -> None:
        """The only installed firewall is used, and its error is explained."""
        program = Path(self.mktemp()).absolute() / "nft"
        program.parent.mkdir()
        program.write_text("#!/bin/sh\necho 'Error: Operation not permitted' >&2; exit 1\n")
        program.chmod(0o755)
        self.assert_fails(
            redirect(*PORT, path=str(program.parent)),
            "nft -f - failed with status 1: Error: Operation not permitted\nThis command needs root, or CAP_NET_ADMIN.",
        )
