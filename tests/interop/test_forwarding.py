"""Resolvers forward the domain to the agent, with the recipes of docs/dns.md. They can reach no other machine."""

import subprocess
from pathlib import Path
from typing import Any

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests.interop.discovering import DiscoveryTestCase, needs
from tests.real.isolation import ROOT, require_isolation, run_isolated

#: Where script/debian-packages unpacks systemd-resolved.
RESOLVED = Path("/usr/local/lib/txconsul-tests/resolved")
#: It reads its files from a /run of its own. As root, it would need an account that only its package creates.
START_RESOLVED = """
mount -t tmpfs none /run
mkdir -p /run/systemd/resolve /run/systemd/resolved.conf.d
cp resolved.conf /run/systemd/resolved.conf.d
export LD_LIBRARY_PATH=$(echo "$0"/usr/lib/*/systemd) SYSTEMD_LOG_TARGET=console
exec unshare --map-user=1 --map-group=1 --keep-caps "$(find "$0" -path '*/lib/systemd/systemd-resolved')"
"""
#: With a trust anchor, as in Debian's configuration, unsigned zones fail unless they are declared insecure.
UNBOUND = """
server:
  interface: {own[0]}@{own[1]}
  use-syslog: no
  username: ""
  chroot: ""
  directory: "."
  pidfile: ""
  trust-anchor: ". DS 1 8 2 {digest}"
  domain-insecure: "example.com"
forward-zone:
  name: "."
  forward-addr: {upstream[0]}@{upstream[1]}
"""
DB, HOST = ["1 1 5432 n1.node.dc1.consul."], ["1 1 80 app.example.com."]
#: The data of the answer to each question. Parents come first, since their NXDOMAIN could hide the names below them.
ANSWERS = {
    "service.consul A": [],
    "dc1.consul A": [],
    "_tcp.service.consul A": [],
    "rack.node.consul A": [],
    "n1.node.dc1.consul A": ["10.1.2.3"],
    "n2.rack.node.consul AAAA": ["fd00::2"],
    "db.service.consul A": ["10.1.2.3"],
    "db.service.consul AAAA": [],
    "DB.Service.Consul A": ["10.1.2.3"],
    "db.service.dc1.dc.consul SRV": DB,
    "primary.db.service.dc1.consul A": ["10.1.2.3"],
    "v1.2.db.service.consul SRV": DB,
    "_db._tcp.service.consul SRV": DB,
    "_db._primary.consul SRV": DB,
    "db.query.consul SRV": DB,
    "db.connect.consul SRV": ["1 1 21000 n1.node.dc1.consul."],
    "db.virtual.consul A": ["240.0.0.1"],
    "metrics.port.shop.service.consul SRV": ["1 1 9100 n1.node.dc1.consul."],
    "shop.service.metrics.port.consul SRV": ["1 1 9100 n1.node.dc1.consul."],
    "0a010203.addr.dc1.consul A": ["10.1.2.3"],
    "host.service.consul SRV": HOST,
    "host.service.consul A": ["192.0.2.1", "app.example.com."],
    "blue.host.service.dc1.consul A": ["192.0.2.1", "app.example.com."],  # a cached CNAME could hide the SRV record
    "blue.host.service.dc1.consul SRV": HOST,
    "_host._tcp.service.consul SRV": HOST,
    "host.query.consul SRV": HOST,
    "external.service.consul SRV": HOST,
    "n3.node.consul A": ["192.0.2.1", "app.example.com."],
    "alias.service.consul SRV": ["1 1 80 db.service.consul."],
    "alias.service.consul A": ["10.1.2.3", "db.service.consul."],
    "+tcp many.service.consul A": sorted(f"10.0.0.{number}" for number in range(30)),
    "none.service.consul A": ["NXDOMAIN"],
}
REVERSE = {"-x 10.1.2.3": ["n1.node.dc1.consul."]}


def recipes() -> list[str]:
    """Return the blocks of the manual's section about resolvers."""
    section = (ROOT / "docs/dns.md").read_text().partition("## Forward from")[2].partition("\n## ")[0]
    return [block.partition("\n")[2] for block in section.split("```")[1::2]]


class IsolatedForwardingTests(SynchronousTestCase):
    """Runs L{ForwardingTests} in a network namespace."""

    def test_recipes(self) -> None:
        """
        The documented DNS forwarding recipes pass C{ForwardingTests}. The test fails if there are no longer exactly
        three.
        """
        needs("dig", "dnsmasq", "unbound")
        if not RESOLVED.is_dir():
            raise SkipTest("systemd-resolved is not unpacked: script/debian-packages")
        self.assertEqual(len(recipes()), 3)
        run_isolated(self, f"{__name__}.ForwardingTests")


class ForwardingTests(DiscoveryTestCase):
    """
    Names are resolved through another DNS server.

    @ivar resolver: the address of that server; C{upstream} is that of the server for other domains.
    """

    def setUp(self) -> None:
        require_isolation()
        self.resolver, self.upstream = self.own_address(), self.own_address()
        super().setUp()
        self.start_dnsmasq(self.upstream, "local=/#/\nhost-record=app.example.com,192.0.2.1,300\n")
        self.comes(lambda: self.dig("+short", "app.example.com", at=self.upstream), ["192.0.2.1"])
        ports = [{"Name": "http", "Port": 80, "Default": True}, {"Name": "metrics", "Port": 9100}]
        for service in (
            {"Service": "db", "Port": 5432, "Tags": ["primary", "v1.2"]},
            {"Service": "proxy", "Port": 21000, "Kind": "connect-proxy", "Proxy": {"DestinationServiceName": "db"}},
            {"Service": "shop", "Ports": ports},
            {"Service": "host", "Port": 80, "Address": "app.example.com", "Tags": ["blue"]},
            {"Service": "alias", "Port": 80, "Address": "db.service.consul"},
            *({"Service": "many", "ID": f"m{number}", "Address": f"10.0.0.{number}"} for number in range(30)),
        ):
            self.api("PUT", "/v1/catalog/register", {"Node": "n1", "Address": "10.1.2.3", "Service": service})
        self.api("PUT", "/v1/catalog/register", {"Node": "n2.rack", "Address": "fd00::2"})
        external = {"Service": "external", "Port": 80}
        self.api("PUT", "/v1/catalog/register", {"Node": "n3", "Address": "app.example.com", "Service": external})
        for name in ("db", "host"):
            self.api("POST", "/v1/query", {"Name": name, "Service": {"Service": name}})

    def more_configuration(self) -> dict[str, Any]:
        """
        Give the agent a recursor, except for unbound, which follows CNAME records itself.

        The services with CNAME records get a TTL, so that the content of a resolver's cache does not depend on timing.
        """
        recursors = [] if self.id().endswith("unbound") else ["{}:{}".format(*self.upstream)]
        return {"recursors": recursors, "dns_config": {"service_ttl": {"host": "10m", "alias": "10m"}}}

    def recipe(self, name: str) -> str:
        """Return the manual's lines for a resolver, with the address of this agent."""
        (text,) = [text for text in recipes() if name in text.splitlines()[0]]
        return text.replace("8600", str(self.dns[1])).replace("127.0.0.1", self.dns[0])

    def answer(self, question: str) -> list[str]:
        """Return the data of the resolver's answer, or its error."""
        lines = self.dig("+noall", "+comments", "+answer", *question.split(), at=self.resolver)
        status = "".join(lines).partition("status: ")[2].partition(",")[0]
        data = sorted(line.split(None, 4)[4] for line in lines if not line.startswith(";"))
        return data if status == "NOERROR" else [status]

    def check(self, answers: dict[str, list[str]]) -> None:
        """Ask each question twice, since the resolver's cache may change an answer. Then change a service."""
        self.comes(lambda: self.answer("n1.node.consul"), ["10.1.2.3"])
        got = [(question, self.answer(question)) for question in [*answers] * 2]
        self.assertEqual([(question, data) for question, data in got if data != answers[question]], [])
        self.register("web", "web", 8080)
        self.comes(lambda: self.answer("web.service.consul"), ["127.0.0.1"])
        self.update("web", "critical")
        self.comes(lambda: self.dig("+short", "web.service.consul", at=self.resolver), [])

    def start_dnsmasq(self, address: tuple[str, int], text: str) -> None:
        """Start a dnsmasq that knows only the servers in this configuration."""
        file = self.directory / f"{address[0]}.conf"
        file.write_text(f"no-resolv\nno-hosts\nbind-interfaces\nlisten-address={address[0]}\nport={address[1]}\n{text}")
        self.run_program("dnsmasq", "--no-daemon", "--log-facility=-", f"--conf-file={file}")

    def test_dnsmasq(self) -> None:
        """All names are found through dnsmasq."""
        self.start_dnsmasq(self.resolver, self.recipe("dnsmasq"))
        self.check(ANSWERS | REVERSE)

    def test_unbound(self) -> None:
        """All names are found through unbound."""
        file = self.directory / "unbound.conf"
        file.write_text(
            UNBOUND.format(own=self.resolver, upstream=self.upstream, digest="0" * 64) + self.recipe("unbound")
        )
        self.run_program("unbound", "-d", "-c", str(file))
        self.check(ANSWERS | REVERSE)

    def test_resolved(self) -> None:
        """All names are found through systemd-resolved. It needs a link, whose two ends are in this namespace."""
        link = "link add v0 type veth peer name v1\naddress add 192.0.2.9/32 dev v0\nlink set v0 up\nlink set v1 up\n"
        subprocess.run(["ip", "-batch", "-"], input=link, text=True, check=True)
        self.addCleanup(subprocess.run, ["ip", "link", "delete", "v0"], check=True)
        own = "FallbackDNS=\nLLMNR=no\nMulticastDNS=no\nDNSStubListener=no\nDNSStubListenerExtra={}:{}\n"
        (self.directory / "resolved.conf").write_text(self.recipe("resolved") + own.format(*self.resolver))
        self.run_program("unshare", "--mount", "sh", "-ec", START_RESOLVED, str(RESOLVED))
        self.check(ANSWERS)
