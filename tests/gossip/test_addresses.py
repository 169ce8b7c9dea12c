"""Parsing the addresses of agents."""

from ipaddress import ip_address

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.gossip.addresses import BadAddress, JoinAddress, address_of, parse
from txconsul.language.host_port import join_address


class ParseTests(SynchronousTestCase):
    """Parsed addresses."""

    def test_addresses(self) -> None:
        """
        C{parse} splits an address into node name, host and port. The name and the port are optional, and an IPv6
        address without a port needs no brackets.
        """
        for text, expected in (
            ("10.0.0.1", JoinAddress("", "10.0.0.1", 8301)),
            ("10.0.0.1:7", JoinAddress("", "10.0.0.1", 7)),
            ("fd00::1", JoinAddress("", "fd00::1", 8301)),
            ("[fd00::1]", JoinAddress("", "fd00::1", 8301)),
            ("[fd00::1]:7", JoinAddress("", "fd00::1", 7)),
            ("consul.example.com", JoinAddress("", "consul.example.com", 8301)),
            ("localhost:007", JoinAddress("", "localhost", 7)),
            ("localhost:" + "0" * 5000, JoinAddress("", "localhost", 0)),
            ("one/10.0.0.1:7", JoinAddress("one", "10.0.0.1", 7)),
            ("*.dc1/192.0.2.2", JoinAddress("*.dc1", "192.0.2.2", 8301)),
            (":7", JoinAddress("", "", 7)),
            ("", JoinAddress("", "", 8301)),
        ):
            self.assertEqual(parse(text, 8301), expected)

    def test_bad(self) -> None:
        """Invalid addresses are refused with Go's text."""
        for text, why in (
            ("/10.0.0.1", "empty node name provided"),
            ("h:", 'strconv.ParseUint: parsing "": invalid syntax'),
            ("h:http", 'strconv.ParseUint: parsing "http": invalid syntax'),
            ("h:+5", 'strconv.ParseUint: parsing "+5": invalid syntax'),
            ("h:65536", 'strconv.ParseUint: parsing "65536": value out of range'),
            ("h:" + "9" * 5000, f'strconv.ParseUint: parsing "{"9" * 5000}": value out of range'),
            ("[::1:5", "address [::1:5: missing ']' in address"),
            ("[::1]x:5", "address [::1]x:5: missing port in address"),
            ("[::1]:5:6", "address [::1]:5:6: too many colons in address"),
            ("[[::1]:5", "address [[::1]:5: unexpected '[' in address"),
            ("h]:5", "address h]:5: unexpected ']' in address"),
        ):
            self.assertEqual(str(self.assertRaises(BadAddress, parse, text, 8301)), why)

    @given(
        st.one_of(st.ip_addresses().map(str), st.from_regex(r"[a-z][a-z0-9.-]{0,30}", fullmatch=True)),
        st.integers(0, 65535),
    )
    def test_round(self, host: str, port: int) -> None:
        """Parsing the result of C{join_address} gives the original host and port."""
        self.assertEqual(parse(join_address(host, port), 1), JoinAddress("", host, port))

    @given(st.text(alphabet="[]:/%.0123456789abcdefx ²") | st.text())
    def test_anything(self, text: str) -> None:
        """For any text, C{parse} either raises C{BadAddress} or returns a port from 0 to 65535."""
        try:
            place = parse(text, 8301)
        except BadAddress:
            return
        self.assertLessEqual(0, place.port)
        self.assertLessEqual(place.port, 65535)


class AddressTests(SynchronousTestCase):
    """Distinguishing IP addresses and names."""

    def test_spellings(self) -> None:
        """
        C{address_of} returns an IP address in its shortest form, without a zone, and an IPv4-mapped address as IPv4.
        For any other text it returns C{None}.
        """
        self.assertEqual(address_of("FD00:0:0::1"), "fd00::1")
        self.assertEqual(address_of("fe80::1%eth0"), "fe80::1")
        self.assertEqual(address_of("::ffff:10.0.0.1"), "10.0.0.1")
        for name in ("", "db1", "10.0.0", "010.0.0.1", "10.0.0.256", "fd00:::1"):
            self.assertIsNone(address_of(name))

    @given(st.ip_addresses())
    def test_any(self, address: object) -> None:
        """C{address_of} turns any IP address into a valid one, which a second call leaves unchanged."""
        found = address_of(str(address))
        assert found is not None
        self.assertEqual(address_of(found), found)
        ip_address(found)
