"""Which addresses external checks reach. No test here uses a real network."""

import os
from ipaddress import IPv4Address, IPv6Address

from twisted.internet.defer import succeed
from twisted.internet.protocol import DatagramProtocol, Factory
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.secured import ROOT, acl
from tests.features.external_checks.sites import EXTERNAL, CheckedSite, ExternalTestCase
from txconsul.features.external_checks.address_rule import AddressRule, RestrictedNetwork
from txconsul.net.dialing import CannotDial

#: These are only passed to L{AddressRule.refusal}, which is a pure function. No test may connect to them.
METADATA_IPV4 = "169.254.169.254 169.254.170.2 100.100.100.200 168.63.129.16 192.0.0.192 100.96.0.96"
METADATA_IPV6 = "fd00:ec2::254 fd00:ec2::23 fd20:ce::254 fd00:c1::a9fe:a9fe fd00:42::42 fd00:a9fe:a9fe::1"
METADATA_IPV6 += " fd00:100::100:200"


def standard_forms(address: str) -> list[str]:
    """Return an IPv4 address as NAT64, RFC 2765, ISATAP, 6to4 and Teredo have it."""
    number = int(IPv4Address(address))
    prefixes = ("64:ff9b::", "64:ff9b:1::", "::ffff:0:", "2001:db8::5efe:", "2001:db8::200:5efe:")
    tunnels = (0x2002 << 112 | number << 80 | 1, 0x2001 << 112 | 0x0A000001 << 64 | number ^ 0xFFFFFFFF)
    return [*(prefix + address for prefix in prefixes), *(str(IPv6Address(tunnel)) for tunnel in tunnels)]


def nat64_forms(address: str) -> list[str]:
    """Return an IPv4 address behind a network's own prefix of each length, as in section 2.4 of RFC 6052."""
    a, b, c, d = (f"{byte:02x}" for byte in IPv4Address(address).packed)
    ends = (f"{a}{b}:{c}{d}::", f"1{a}:{b}{c}:{d}::", f"122:{a}{b}:{c}:{d}00::", f"122:3{a}:{b}:{c}{d}::")
    return [f"2001:db8:{end}" for end in (*ends, f"122:344:{a}:{b}{c}:{d}00:0", f"122:344::{address}")]


class RuleTests(SynchronousTestCase):
    def test_table(self):
        """
        For each list of allowed networks, L{AddressRule} accepts exactly the addresses in the table. Loopback and
        link-local addresses need an entry of their own, which a wide network such as C{0.0.0.0/0} does not replace.
        """
        local = "127.0.0.1 127.9.9.9 ::1 ::1%lo ::ffff:127.0.0.1 ::ffff:7f00:1 ::127.0.0.1 169.254.1.1 fe80::1%eth0"
        local += " ::ffff:169.254.1.1 64:ff9b::169.254.1.1 fd00:ec2::254 100.100.100.200"
        never = "0.0.0.0 0.1.2.3 :: ::ffff:0.0.0.0 224.0.0.1 ff02::1 255.255.255.255 127.1 name"
        others = "10.1.2.3 ::ffff:10.1.2.3 192.0.2.1 2001:db8::1"
        table = {
            "": others,
            "0.0.0.0/0 ::/0 0.0.0.0/8": others,
            "10.0.0.0/8 128.0.0.0/2 126.0.0.0/7": "10.1.2.3 ::ffff:10.1.2.3",
            "127.0.0.1/32": "127.0.0.1 ::ffff:127.0.0.1 ::ffff:7f00:1",
            "::1/128 169.254.0.0/16": "::1 ::1%lo 169.254.1.1 ::ffff:169.254.1.1",
        }
        for networks, expected in table.items():
            rule = AddressRule(networks.split())
            allowed = [address for address in f"{local} {never} {others}".split() if not rule.refusal(address)]
            self.assertEqual(allowed, expected.split(), networks)

    def test_metadata(self):
        """The metadata service of each cloud is refused, unless an entry names it."""
        for address in f"{METADATA_IPV4} {METADATA_IPV6}".split():
            for networks in ([], ["0.0.0.0/0", "::/0", "fd00::/8", "100.64.0.0/10", "192.0.0.0/24"]):
                self.assertIn("does not list it", AddressRule(networks).refusal(address), address)
            self.assertEqual(AddressRule([address]).refusal(address), "")
        self.assertIn("is a metadata service", AddressRule([]).refusal("FD20:00CE:0::0254%eth0"))
        for address in ("192.0.0.193", "100.100.100.201", "fd20:ce::255", "fd00:c1::1", "fd00:42::43"):
            self.assertEqual(AddressRule([]).refusal(address), "")

    def test_embedded(self):
        """
        An IPv6 address that embeds a refused IPv4 address, as NAT64 and tunnels do, is refused unless a narrow entry
        allows it. An IPv6 address that embeds an ordinary IPv4 address is accepted.
        """
        rule = AddressRule([])
        for address in METADATA_IPV4.split():
            for form in (*standard_forms(address), *nat64_forms(address)):
                self.assertIn(f"leads to {address}, which", rule.refusal(form), form)
                self.assertEqual(AddressRule([form]).refusal(form), "")
                self.assertTrue(AddressRule([f"{form.partition(':')[0] or 0}::/16"]).refusal(form), form)
            self.assertTrue(rule.refusal(f"::ffff:{address}") and rule.refusal(f"::{address}"), address)
        for form in (*standard_forms("127.0.0.1"), *standard_forms("169.254.1.1")):
            self.assertTrue(rule.refusal(form), form)
        for form in (*standard_forms("10.1.2.3"), *nat64_forms("10.1.2.3"), "2001:db8::7f00:1", "2001:db8::a9fe:1"):
            self.assertEqual(rule.refusal(form), "")
        self.assertEqual(AddressRule(["64:ff9b::169.254.0.0/112"]).refusal("64:ff9b::169.254.169.254"), "")
        self.assertTrue(AddressRule(["64:ff9b::/96"]).refusal("64:ff9b::192.0.0.192"))


@slow
class NetworkTests(ExternalTestCase):
    def test_every_type(self):
        """
        External checks of a link-local host or of the agent's own ports are not run, whatever their type. Neither are
        script, TTL, Docker and alias checks. Each has the status C{warning} and says that no agent runs it.
        """
        self.launch({"server1": {}}, clients=0, enable_script_checks=True)
        hidden, reached = CheckedSite(self.cluster.wire, "hidden", "169.254.1.1"), []
        self.patch(hidden, "buildProtocol", reached.append)
        receiver = DatagramProtocol()
        receiver.datagramReceived = lambda data, sender: reached.append(sender)
        hidden.host.datagrams("udp:80", receiver)
        targets = ("169.254.1.1:80", "hidden:80", "[::ffff:169.254.1.1]:80", "localhost:8500", ":8500", "0.0.0.0:8500")
        definitions = {
            f"{kind} {target}": {kind: f"http://{target}/" if kind == "HTTP" else target}
            for kind in ("HTTP", "TCP", "UDP", "GRPC", "H2PING")
            for target in targets
        }
        definitions |= {"script": {"ScriptArgs": ["true"], "Interval": "1s"}, "ttl": {"TTL": "5s"}}
        definitions |= {"docker": {"ScriptArgs": ["true"], "DockerContainerID": "a"}, "alias": {"AliasNode": "a"}}
        self.register(definitions, meta=EXTERNAL | {"external-probe": "true"}, address="hidden")
        self.cluster.advance(15)
        self.assertEqual((set(self.checks().values()), reached), ({"warning"}, []))
        outputs = self.checks("Output")
        self.assertEqual({output.partition(":")[0] for output in outputs.values()}, {"No agent runs this check"})
        self.assertEqual(set(self.not_run()), {*definitions, "externalNodeHealth"})

    def test_unix(self):
        """
        L{RestrictedNetwork} refuses to connect to a Unix socket with L{CannotDial}, although a server listens there.
        """
        self.launch({}, clients=0)
        network = RestrictedNetwork(self.site.host, AddressRule([]))
        self.site.host.listen("unix:socket", self.site)
        self.failureResultOf(network.connect("unix:path=socket", Factory()), CannotDial)

    def test_names(self):
        """
        An HTTP check resolves its host name once for each connection and tries only the allowed addresses. If the name
        has only a link-local address after a redirect, no request goes there and the output says why.
        """
        self.launch({"server1": {}}, clients=0)
        hidden = CheckedSite(self.cluster.wire, "hidden", "169.254.1.1")
        responses = [["169.254.1.1", "10.20.9.9", "10.20.0.5"], ["169.254.1.1"]]
        network = self.cluster.wire.hosts["server1"]
        self.patch(network, "resolve_all", lambda name: succeed(responses.pop(0) if name == "db" else [name]))
        self.site.status = 302
        self.site.closes = True
        self.register({"c": {"HTTP": "http://db/", "Interval": "1h"}})
        self.cluster.advance(20)
        self.assertEqual((len(self.site.requests), hidden.requests, responses), (1, [], []))
        self.assertIn("169.254.1.1 is a link-local address", self.checks("Output")["c"])

    def test_nothing_of_the_agent(self):
        """The request of an external HTTP check does not contain the agent's token, and ignores C{HTTP_PROXY}."""
        self.patch(os, "environ", {**os.environ, "HTTP_PROXY": "http://proxy:80", "NO_PROXY": "", "no_proxy": ""})
        self.launch({"server1": {}}, clients=0, acl=acl())
        proxy = CheckedSite(self.cluster.wire, "proxy", "10.20.0.6")
        self.register({"c": "http://db/"})
        self.cluster.advance(3)
        ((_, _, request),) = self.site.requests
        self.assertEqual((ROOT.encode() in request, proxy.requests), (False, []))
