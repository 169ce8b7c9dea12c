"""Addresses, templates and interfaces."""

import ipaddress

from hypothesis import given
from hypothesis import strategies as st
from twisted.internet.endpoints import serverFromString
from twisted.internet.testing import MemoryReactor
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.configuring import INTERFACES, ConfigurationTestCase, host_info
from txconsul.configuration.addresses import ListenAddress
from txconsul.configuration.host.network_interfaces import Interface, private_ipv4, public_ipv6, read_interfaces
from txconsul.configuration.host.sockaddr import expand
from txconsul.language.template.functions import BadTemplate

TEMPLATE_WORDS = [
    *("{{", "}}", "|", '"', "`", " ", "GetAllInterfaces", "GetPrivateIP", "include", "sort", "attr", "limit"),
    *('"name"', '"address"', '"size"', "1", "-1", "x", "-", "\\"),
]


class AddressTests(SynchronousTestCase):
    """Properties of addresses."""

    def test_texts(self) -> None:
        """An IPv6 address has brackets. A Unix socket is shown as its path."""
        for address, text in (
            (ListenAddress("127.0.0.1", 8500), "127.0.0.1:8500"),
            (ListenAddress("::1", 8500), "[::1]:8500"),
            (ListenAddress(path="/run/x"), "/run/x"),
        ):
            self.assertEqual(str(address), text)

    def test_endpoints(self) -> None:
        """
        Twisted's C{serverFromString} accepts the endpoint string of an IPv4 address, an IPv6 address, and a socket path
        with special characters.
        """
        reactor = MemoryReactor()
        for address, host in ((ListenAddress("127.0.0.1", 80), "127.0.0.1"), (ListenAddress("::1", 81), "::1")):
            serverFromString(reactor, address.endpoint()).listen(None)
            self.assertEqual(reactor.tcpServers[-1][0::3], (address.port, host))
        serverFromString(reactor, ListenAddress(path="/run/a:b\\c=d").endpoint("0700")).listen(None)
        self.assertEqual(reactor.unixServers[0][0], "/run/a:b\\c=d")
        self.assertEqual(reactor.unixServers[0][3], 0o700)


class TemplateTests(SynchronousTestCase):
    """The subset of go-sockaddr."""

    def expanded(self, text: str) -> str:
        return expand(text, lambda: INTERFACES)

    def test_sources(self) -> None:
        """
        Each template function that finds addresses, such as C{GetPrivateIP}, gives the expected result for the test
        interfaces.
        """
        for text, address in (
            ("{{ GetPrivateIP }}", "10.1.2.3"),
            ("{{GetPrivateIPs}}", "10.1.2.3 10.9.9.9"),
            ("{{- GetPublicIP -}}", "2001:4860::8888"),
            ("{{ GetPublicIPs }}", "8.8.4.4 2001:4860::8888"),
            ('{{ GetInterfaceIP "eth0" }}', "10.1.2.3"),
            ("{{ GetInterfaceIP `eth1` }}", "8.8.4.4"),
            ('{{ GetInterfaceIP "none" }}', ""),
            ('{{ GetInterfaceIPs "eth0" }}', "10.1.2.3 2001:4860::8888 fe80::1"),
            ('{{ GetAllInterfaces | attr "name" }}', "lo"),
            ('{{ GetDefaultInterfaces | join "address" "," }}', "10.1.2.3,2001:4860::8888"),
            ('{{ GetPrivateInterfaces | attr "network" }}', "10.1.0.0"),
            ('{{ GetPublicInterfaces | limit 1 | join "name" " " }}', "eth0"),
        ):
            self.assertEqual(self.expanded(text), address, text)

    def test_filters(self) -> None:
        """
        The template functions C{include}, C{exclude}, C{sort}, C{offset}, C{limit} and C{unique} select the expected
        interfaces.
        """
        for text, names in (
            ('include "name" "^eth1$"', "eth1"),
            ('exclude "name" "eth" | exclude "flags" "loopback"', "down0"),
            ('include "type" "IPv6" | include "flags" "forwardable"', "eth0"),
            ('include "flags" "up" | include "flags" "link-local unicast"', "eth0"),
            ('include "flags" "down"', "down0"),
            ('exclude "type" "ipv4|ipv6"', ""),
            ('exclude "rfc" "1918|1122" | include "type" "ipv4"', "eth1"),
            ('include "network" "10.0.0.0/8" | include "flag" "up"', "eth0"),
            ('include "network" "10.9.0.0/16|8.0.0.0/8"', "down0 eth1"),
            ('include "rfc" "6890" | include "type" "ipv4"', "lo eth0 down0"),
            ('include "address" "^8[.]"', "eth1"),
            ('include "size" "16"', "eth0"),
            ('sort "-name" | offset 1 | limit 2', "eth1 eth0"),
            ('sort "default,-size" | limit 1', "eth0"),
            ("offset -1", "down0"),
            ('sort "name" | unique "name"', "down0 eth0 eth1 lo"),
        ):
            self.assertEqual(self.expanded("{{ GetAllInterfaces | " + text + ' | join "name" " " }}'), names, text)

    def test_order(self) -> None:
        """C{sort} orders IPv4 against IPv6 addresses only by the key C{type}, and otherwise keeps their order."""
        for by, addresses in (
            ("address", "8.8.4.4 10.1.2.3 127.0.0.1 2001:4860::8888 fe80::1 10.9.9.9"),
            ("-type,-address", "fe80::1 2001:4860::8888 127.0.0.1 10.9.9.9 10.1.2.3 8.8.4.4"),
            ("type,size", "127.0.0.1 10.1.2.3 8.8.4.4 10.9.9.9 2001:4860::8888 fe80::1"),
        ):
            template = f'{{{{ GetAllInterfaces | sort "{by}" | join "address" " " }}}}'
            self.assertEqual(self.expanded(template), addresses, by)

    def test_math(self) -> None:
        """The template function C{math} adds an offset to an address or its network, or applies a mask."""
        for arguments, address in (
            ('"address" "+5"', "10.1.2.8/16"),
            ('"address" "-1027"', "10.0.254.0/16"),
            ('"network" "+1"', "10.1.0.1/16"),
            ('"network" "-2"', "10.1.255.254/16"),
            ('"network" "+65537"', "10.1.0.1/16"),
            ('"mask" "24"', "10.1.2.0/16"),
            ('"mask" "8"', "10.0.0.0/8"),
        ):
            template = f'{{{{ GetPrivateInterfaces | math {arguments} | attr "string" }}}}'
            self.assertEqual(self.expanded(template), address, arguments)

    def test_attributes(self) -> None:
        """The template function C{attr} gives each listed attribute of the address 10.1.2.3/16."""
        for name, value in {
            "binary": "00001010000000010000001000000011",
            "broadcast": "10.1.255.255",
            "first_usable": "10.1.0.1",
            "flags": "up",
            "hex": "0a010203",
            "last_usable": "10.1.255.254",
            "mask_bits": "16",
            "netmask": "255.255.0.0",
            "octets": "10 1 2 3",
            "size": "65536",
            "type": "IPv4",
            "uint32": "167838211",
        }.items():
            self.assertEqual(self.expanded(f'{{{{ GetPrivateInterfaces | attr "{name}" }}}}'), value, name)

    def test_actions(self) -> None:
        """Address templates support C{range}, C{with}, C{if}, variables and C{printf}."""
        for text, result in (
            ('{{range GetAllInterfaces | include "name" "eth" | limit 2}}{{.Name}}={{.Attr "address"}} {{end}}', None),
            ('{{with GetInterfaceIP "eth9"}}{{.}}{{else}}{{GetPrivateIP}}{{end}}', "10.1.2.3"),
            ('{{$ip := GetPrivateIP}}{{if eq $ip "10.1.2.3"}}{{printf "%s:%d" $ip 80}}{{end}}', "10.1.2.3:80"),
        ):
            self.assertEqual(self.expanded(text), result or "eth0=10.1.2.3 eth1=8.8.4.4 ", text)

    def test_textAround(self) -> None:
        """Text around templates is kept. Without a template, the interfaces are not read."""
        self.assertEqual(
            self.expanded("1.1.1.1 {{ GetPrivateIP }} {{ GetPublicIP }}"), "1.1.1.1 10.1.2.3 2001:4860::8888"
        )
        self.assertEqual(expand("plain", lambda: self.fail("asked")), "plain")

    def test_refusals(self) -> None:
        """A template with an unknown function, bad syntax or a wrong argument raises L{BadTemplate} with the reason."""
        for text, words in (
            ("{{ GetWeather }}", 'function "GetWeather" not defined'),
            ("{{ GetPrivateIP | upper }}", 'function "upper" not defined'),
            ('{{ GetPrivateIP | attr "name" }}', "attr needs interfaces, and was given a string"),
            ("{{ GetAllInterfaces }}", 'an action gives interfaces, not a string; end it with | attr "address"'),
            ("{{ GetInterfaceIP }}", "wrong number of args for GetInterfaceIP: want 1 got 0"),
            ("{{ GetPrivateIP", "unclosed action"),
            ("{{ }}", "missing value for command"),
            ("{{ GetAllInterfaces | | limit 1 }}", "missing value for command"),
            ('{{ GetAllInterfaces | include "name" "(" | attr "name" }}', 'unable to compile regexp "("'),
            ('{{ GetAllInterfaces | include "moon" "x" | attr "name" }}', 'cannot select interfaces by moon "x"'),
            ('{{ GetAllInterfaces | include "network" "x" | attr "name" }}', 'unable to parse network "x"'),
            ('{{ GetAllInterfaces | sort "moon" | attr "name" }}', 'unsupported order "moon"'),
            ('{{ GetAllInterfaces | attr "moon" }}', 'unsupported attribute "moon"'),
            ('{{ GetAllInterfaces | limit "x" | attr "name" }}', "limit needs a number that is not negative"),
            ("{{ ! }}", "unexpected '!' in template"),
        ):
            self.assertEqual(str(self.assertRaises(BadTemplate, self.expanded, text)), words)

    @given(
        st.lists(
            st.sampled_from(TEMPLATE_WORDS),
            max_size=14,
        ).map(" ".join)
    )
    def test_anyTemplate(self, text: str) -> None:
        """Any text is expanded or refused with a BadTemplate."""
        try:
            self.expanded(text)
        except BadTemplate:
            return


class InterfaceTests(SynchronousTestCase):
    """The interfaces of a machine."""

    def test_detection(self) -> None:
        """Only interfaces that are up count. Loopback is used only without others."""
        self.assertEqual(private_ipv4(INTERFACES), ["10.1.2.3"])
        self.assertEqual(public_ipv6(INTERFACES), ["2001:4860::8888"])
        self.assertEqual(private_ipv4(INTERFACES[:1]), ["127.0.0.1"])

    def test_thisMachine(self) -> None:
        """Reading this machine's interfaces gives well-formed addresses, or nothing."""
        for one in read_interfaces():
            self.assertIsInstance(one, Interface)
            self.assertTrue(one.name)
            if one.address.ip.is_loopback:
                self.assertTrue(one.loopback)


class ConfiguredAddressTests(ConfigurationTestCase):
    """Addresses of a configuration."""

    def test_bindToAll(self) -> None:
        """An agent that listens on all addresses advertises its only private one."""
        loaded = self.load()
        self.assertEqual((loaded.bind_address, loaded.advertise_address), ("0.0.0.0", "10.1.2.3"))
        self.assertEqual(loaded.rpc_bind, ListenAddress("0.0.0.0", 8300))
        self.assertEqual(loaded.serf_lan_advertise, ListenAddress("10.1.2.3", 8301))
        self.assertEqual(
            loaded.tagged_addresses,
            {"lan": "10.1.2.3", "lan_ipv4": "10.1.2.3", "wan": "10.1.2.3", "wan_ipv4": "10.1.2.3"},
        )
        self.assertEqual(self.load("-bind=[::]").advertise_address, "2001:4860::8888")

    def test_noneOrSeveralToTell(self) -> None:
        """Without exactly one private address, the user must choose the one to advertise."""
        two = (*INTERFACES, Interface("eth2", ipaddress.ip_interface("192.168.1.1/24")))
        self.assertEqual(
            self.refused(host=host_info(two)),
            "Multiple private IPv4 addresses found. Please configure one with 'bind' and/or 'advertise'.",
        )
        self.assertEqual(self.refused(host=host_info(())), "No private IPv4 address found")
        self.assertEqual(self.load("-advertise=9.9.9.9", host=host_info(())).advertise_address, "9.9.9.9")

    def test_serverThatJoinsNobody(self) -> None:
        """
        A server that joins no agent advertises its default interface, else the first private one, else loopback, and
        warns of its choice. A server that expects others is refused if it has several private addresses.
        """
        several = tuple(
            Interface(name, ipaddress.ip_interface(f"{ip}/16"), default=name == "eth0")
            for name, ip in (("docker0", "172.17.0.1"), ("eth0", "192.168.1.5"), ("tun0", "10.8.0.2"))
        )
        for interfaces, bind, chosen in (
            (several, "0.0.0.0", "192.168.1.5"),
            (several[::2], "0.0.0.0", "172.17.0.1"),
            (INTERFACES[2:3], "0.0.0.0", "127.0.0.1"),
            ((), "[::]", "::1"),
        ):
            loaded = self.load("-server", f"-bind={bind}", host=host_info(interfaces))
            self.assertEqual(loaded.advertise_address, chosen)
            self.assertIn(f"advertises {chosen}", " ".join(loaded.warnings))
        self.assertIn("Multiple", self.refused("-server", "-retry-join=10.8.0.9", host=host_info(several)))
        self.assertIn("Multiple", self.refused("-server", "-bootstrap-expect=3", host=host_info(several)))

    def test_kindsOfAddresses(self) -> None:
        """Each address has its own key, and falls back to a more general one."""
        loaded = self.load(
            "-bind=10.1.2.3",
            "-advertise-wan=8.8.4.4",
            "-serf-lan-bind={{ GetPrivateIP }}",
            hcl='serf_wan = "127.0.0.1"\nadvertise_addr_ipv6 = "2001:db8::1"\ntagged_addresses { rack = "r" }',
        )
        self.assertEqual(loaded.serf_lan_bind, ListenAddress("10.1.2.3", 8301))
        self.assertEqual(loaded.serf_wan_bind, ListenAddress("127.0.0.1", 8302))
        self.assertEqual(loaded.serf_wan_advertise, ListenAddress("8.8.4.4", 8302))
        self.assertEqual(loaded.tagged_addresses["lan_ipv6"], "2001:db8::1")
        self.assertEqual(loaded.tagged_addresses["wan"], "8.8.4.4")
        self.assertEqual(loaded.tagged_addresses["rack"], "r")

    def test_listeners(self) -> None:
        """Services listen on all client addresses, or on their own; a port of 0 or less means not at all."""
        loaded = self.load(
            "-client=127.0.0.1 ::1",
            hcl='addresses { http = "unix:///run/http.sock 10.1.2.3" }\nports { https = 8501, dns = -1, grpc = 0 }',
        )
        self.assertEqual(loaded.http_addresses, (ListenAddress(path="/run/http.sock"), ListenAddress("10.1.2.3", 8500)))
        self.assertEqual(loaded.https_addresses, (ListenAddress("127.0.0.1", 8501), ListenAddress("::1", 8501)))
        self.assertEqual((loaded.dns_addresses, loaded.ports.dns, loaded.ports.grpc), ((), -1, -1))

    def test_grpcOfServers(self) -> None:
        """Servers offer gRPC with TLS by default."""
        self.assertEqual(self.load("-server").ports.grpc_tls, 8503)
        self.assertEqual(self.load("-server", "-grpc-tls-port=-1").ports.grpc_tls, -1)
        self.assertEqual(self.load().ports.grpc_tls, -1)

    def test_noWAN(self) -> None:
        """Without a port there is no gossip with other datacenters."""
        loaded = self.load("-serf-wan-port=-1")
        self.assertEqual((loaded.serf_wan_bind, loaded.serf_wan_advertise), (None, None))

    def test_noClients(self) -> None:
        """Without client addresses there are no client ports, and a warning."""
        loaded = self.load("-client=")
        self.assertEqual(loaded.http_addresses, ())
        self.assertIn("client_addr is empty", loaded.warnings[0])

    def test_joins(self) -> None:
        """
        C{-retry-join} expands a template to several addresses, and keeps a cloud provider's words and a host name as
        they are.
        """
        loaded = self.load("-retry-join={{ GetPublicIPs }}", "-retry-join=provider=aws tag_key=x", "-retry-join=a:1")
        self.assertEqual(loaded.retry_join, ("8.8.4.4", "2001:4860::8888", "provider=aws tag_key=x", "a:1"))

    def test_refusals(self) -> None:
        """Invalid or conflicting addresses and ports are refused, each with an error that says what is wrong."""
        for arguments, words in (
            (["-bind=x"], "bind_addr cannot be empty: bind_addr: invalid ip address: x (by -bind)"),
            (["-bind=1.1.1.1 2.2.2.2"], "bind_addr cannot contain multiple addresses"),
            (["-bind=unix:///x"], "bind_addr cannot be a unix socket (by -bind)"),
            (["-bind={{ GetMoon }}"], 'error parsing "{{ GetMoon }}": function "GetMoon" not defined'),
            (["-advertise=0.0.0.0"], "Advertise address cannot be 0.0.0.0, :: or [::] (advertise_addr by -advertise)"),
            (["-advertise-wan=[::]"], "Advertise WAN address cannot be 0.0.0.0, :: or [::]"),
            (["-client=unix:///x"], "client_addr cannot be a unix socket"),
            (["-client=unix://"], "client_addr: invalid ip address: unix://"),
            (["-hcl", 'addresses { http = "unix://" }'], "addresses.http: invalid endpoint string unix://: the path"),
            (["-client=1.2.3"], "client_addr: invalid ip address: 1.2.3"),
            (["-advertise=1.1.1.1 2.2.2.2"], "advertise_addr: multiple addresses found: 1.1.1.1 2.2.2.2"),
            (["-bind=fe80::1%eth0"], "invalid ip address: fe80::1%eth0"),
            (["-http-port=70000"], "1 error occurred:\n\t* ports.http: invalid port: 70000 (by -http-port)"),
            (["-server-port=0"], "server-port must be greater than zero (ports.server by -server-port)"),
            (["-serf-lan-port=-1"], "serf-lan-port must be greater than zero"),
            (["-hcl", 'addresses { dns = "unix:///x" }'], "DNS address cannot be a unix socket"),
            (["-hcl", 'advertise_addr_ipv4 = "::1"'], "advertise_addr_ipv4 must be an ipv4 address"),
            (["-hcl", "ports { sidecar_min_port = 30000 }"], "sidecar_min_port must be less than sidecar_max_port"),
            (["-recursor=unix:///x"], "DNS Recursors cannot be unix sockets: unix:///x"),
            (["-recursor=0.0.0.0"], "DNS recursor address cannot be 0.0.0.0, :: or [::]"),
            (["-http-port=8500", "-https-port=8500"], "HTTPS address 127.0.0.1:8500 already configured for HTTP"),
            (
                ["-serf-lan-port=8300"],
                "Serf Advertise LAN address 10.1.2.3:8300 already configured for RPC Advertise"
                " (ports.serf_lan by -serf-lan-port)",
            ),
        ):
            self.assertIn(words, self.refused(*arguments))
