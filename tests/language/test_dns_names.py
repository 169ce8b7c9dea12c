"""The meaning of names."""

from ipaddress import ip_address

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.api.dns.message import make_name
from txconsul.api.dns.settings import ServiceTTLs
from txconsul.language.dns_names import ParsedName, Zone, address_of, is_arpa, parse, reversed_address


def asked(text: str, for_srv: bool = False) -> ParsedName | None:
    """Parse a name below the domain."""
    return parse(make_name(text), for_srv)


class FormTests(SynchronousTestCase):
    """Each form of names."""

    def test_service(self) -> None:
        """
        A service name is parsed in any letter case, with an optional tag and a datacenter or peer. Other suffixes are
        invalid.
        """
        self.assertEqual(asked("Web.Service"), ParsedName("service", "web"))
        self.assertEqual(asked("v1.2.web.service"), ParsedName("service", "web", "v1.2"))
        self.assertEqual(asked("web.service.dc2"), ParsedName("service", "web", "", "dc2", "", "dc2"))
        self.assertEqual(asked("web.service.dc2.dc"), ParsedName("service", "web", "", "dc2"))
        self.assertEqual(asked("web.service.east.peer"), ParsedName("service", "web", "", "", "east"))
        self.assertIsNone(asked("web.service.a.peer.b.dc"))
        self.assertIsNone(asked("web.service.a.b"))
        self.assertIsNone(asked("web.service.a.b.c"))
        self.assertIsNone(asked("service"))

    def test_port(self) -> None:
        """
        C{PORT.port.SERVICE.service} names a port only with exactly these labels. With fewer or more, they are a tag.
        """
        self.assertEqual(asked("HTTP.port.web.service"), ParsedName("service", "web", port="http"))
        self.assertEqual(asked("http.port.web.service.dc2.dc"), ParsedName("service", "web", "", "dc2", port="http"))
        self.assertEqual(asked("port.web.service"), ParsedName("service", "web", "port"))
        self.assertEqual(asked("v1.http.port.web.service"), ParsedName("service", "web", "v1.http.port"))
        self.assertEqual(asked("http.port.web.connect"), ParsedName("connect", "web"))

    def test_rfc2782(self) -> None:
        """C{_NAME._TAG}, where C{tcp} means no tag. Without C{.service} it is only valid for SRV questions."""
        self.assertEqual(asked("_web._v1.service"), ParsedName("service", "web", "v1"))
        self.assertEqual(asked("_web._tcp.service.dc1.dc"), ParsedName("service", "web", "", "dc1"))
        self.assertEqual(asked("_web._tcp", True), ParsedName("service", "web"))
        self.assertEqual(asked("_web._tcp.dc1", True), ParsedName("service", "web", "", "dc1", "", "dc1"))
        self.assertIsNone(asked("_web._tcp"))
        self.assertEqual(asked("_web.service"), ParsedName("service", "_web"))
        self.assertEqual(asked("_a._b._c.service"), ParsedName("service", "_c", "_a._b"))

    def test_node(self) -> None:
        """A node's name may have dots."""
        self.assertEqual(asked("rack1.host.node"), ParsedName("node", "rack1.host"))
        self.assertEqual(asked("a.node.dc1"), ParsedName("node", "a", "", "dc1", "", "dc1"))
        self.assertIsNone(asked("node.dc1"))

    def test_query(self) -> None:
        """A query's name may have dots; the RFC 2782 form drops the last label."""
        self.assertEqual(asked("a.b.query"), ParsedName("query", "a.b"))
        self.assertEqual(asked("_a.b._tcp.query.dc1"), ParsedName("query", "a.b", "", "dc1"))
        self.assertEqual(asked("_a.query"), ParsedName("query", "_a"))
        self.assertIsNone(asked("a.query.dc1.dc"))
        self.assertIsNone(asked("query"))

    def test_mesh(self) -> None:
        """
        In a C{connect}, C{virtual} or C{ingress} name, the label before that word is the service, and earlier ones are
        ignored.
        """
        for kind in ("connect", "virtual", "ingress"):
            self.assertEqual(asked(f"tag.shop.{kind}"), ParsedName(kind, "shop"))
            self.assertIsNone(asked(kind))

    def test_addresses(self) -> None:
        """C{HEX.addr} is parsed whatever follows it, and only 8 or 32 hexadecimal digits are an IP address."""
        self.assertEqual(asked("0A01fe02.addr.dc7.x.y"), ParsedName("addr", "0a01fe02"))
        self.assertIsNone(asked("a.b.addr"))
        self.assertEqual(address_of("0a01fe02"), ip_address("10.1.254.2").packed)
        self.assertEqual(address_of("20010db8000000000000000000000007"), ip_address("2001:db8::7").packed)
        for digits in ("7f00", "7f0000012", "7g000001", "7f 00001", "", "7f00000é"):
            self.assertIsNone(address_of(digits), digits)

    def test_last(self) -> None:
        """
        If a name has several words such as C{service} and C{node}, the rightmost decides its kind. Without one, it is
        invalid.
        """
        self.assertEqual(asked("web.service.node"), ParsedName("node", "web.service"))
        self.assertIsNone(asked("a.b.c"))
        self.assertIsNone(parse((), True))

    @given(st.lists(st.sampled_from(["_a", "b", "service", "node", "query", "dc", "addr", "peer"]), max_size=7))
    def test_any(self, words: list[str]) -> None:
        """
        Parsing any sequence of keywords raises no error, and only a service or query lookup can have an empty name.
        """
        for for_srv in (False, True):
            found = parse(tuple([word.encode() for word in words]), for_srv)
            if found is not None:
                self.assertTrue(found.name or found.kind in ("service", "query"))


class ZoneTests(SynchronousTestCase):
    """Which domain a name is in."""

    zone = Zone(make_name("corp.internal"), make_name("alt.corp.internal"))

    def test_split(self) -> None:
        """The longer matching domain is used. Letter case does not matter, and is kept."""
        self.assertEqual(self.zone.split(make_name("a.Corp.internal")), ((b"a",), (b"Corp", b"internal")))
        self.assertEqual(self.zone.split(make_name("a.ALT.corp.internal")), ((b"a",), (b"ALT", b"corp", b"internal")))
        self.assertIsNone(self.zone.split(make_name("a.internal")))
        self.assertIsNone(self.zone.split(make_name("xcorp.internal")))
        self.assertIsNone(Zone(make_name("consul"), ()).split(()))


class ReverseTests(SynchronousTestCase):
    """Names of addresses."""

    def test_addresses(self) -> None:
        """Whole addresses are found, of both families."""
        for text in ("10.8.0.1", "255.255.255.255", "2001:db8::2:5", "::"):
            name = make_name(ip_address(text).reverse_pointer.upper())
            self.assertTrue(is_arpa(name))
            self.assertEqual(reversed_address(name), ip_address(text))

    def test_others(self) -> None:
        """Incomplete and invalid addresses are refused."""
        for text in ("arpa", "8.10.in-addr.arpa", "x.1.8.10.in-addr.arpa", "300.1.8.10.in-addr.arpa", "1.ip6.arpa"):
            self.assertIsNone(reversed_address(make_name(text)))
        self.assertIsNone(reversed_address(make_name(".".join(["g"] * 32) + ".ip6.arpa")))
        self.assertIsNone(reversed_address(make_name(".".join(["-"] * 32) + ".ip6.arpa")))
        self.assertFalse(is_arpa(()))


class TTLTests(SynchronousTestCase):
    """The TTL of a service."""

    def test_longest(self) -> None:
        """The exact name has priority, then the longest prefix, then C{*}."""
        of = ServiceTTLs({"*": 5, "db*": 20, "db-main": 40, "cache-*": 60})
        found = [of(name) for name in ("db-main", "db-side", "cache-a", "other")]
        self.assertEqual(found, [40, 20, 60, 5])
        self.assertEqual(ServiceTTLs({})("web"), 0)
