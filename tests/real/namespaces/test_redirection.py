"""The rules of C{connect redirect-traffic} in the kernel, with plain listeners in the place of a proxy."""

import os
import select
import socket

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests.cli.invoking import Outcome, invoke
from tests.real.namespaces.network import Namespace, Site, ipv6_skip_reason, skip_reason
from tests.real.namespaces.sockets import bound_in, socket_in
from tests.waiting import DEADLINE_SECONDS

OUTSIDE, EXCLUDED, POD = "10.0.0.1", "10.0.0.129", "10.0.0.2"
PROXY_UID, OTHER_UID = 1234, 1235
PROXY = ("-proxy-uid", str(PROXY_UID), "-proxy-inbound-port", "20000")


class IptablesTests(SynchronousTestCase):
    """A namespace with the rules, and its neighbour."""

    firewall, other_firewall = "iptables", "nftables"
    list_rules = "iptables -t nat -S"

    def setUp(self) -> None:
        if reason := skip_reason("iptables", "nft"):
            raise SkipTest(reason)
        site = Site()
        self.addCleanup(site.close)
        self.outside = Namespace(site)
        self.pod = self.outside.add_neighbour("pod", POD)
        self.outside.run(f"ip address add {OUTSIDE}/24 dev pod; ip address add {EXCLUDED}/24 dev pod")
        self.listeners = {
            bound_in(namespace, "0.0.0.0", port, kind): f"{name} {port}"
            for name, namespace, kind, ports in (
                ("pod", self.pod, socket.SOCK_STREAM, (80, 81, 8600, 15001, 15002, 20000)),
                ("outside", self.outside, socket.SOCK_STREAM, (53, 80, 81)),
                ("pod udp", self.pod, socket.SOCK_DGRAM, (8600,)),
                ("outside udp", self.outside, socket.SOCK_DGRAM, (53,)),
            )
            for port in ports
        }

    def redirect(self, *words: str, firewall: str = "", **variables: str) -> Outcome:
        """Run the command for the namespace."""
        words = ("-netns", self.pod.path, "-firewall", firewall or self.firewall, *PROXY, *words)
        outcome = invoke("connect", "redirect-traffic", *words, environment={"PATH": os.environ["PATH"], **variables})
        self.assertEqual(outcome.status, 0, outcome.err)
        return outcome

    def receiver(self, sender: Namespace, address: str, port: int, uid: int = 0, kind: int = socket.SOCK_STREAM) -> str:
        """The listener that gets a connection or a datagram."""
        with socket_in(sender, kind, uid, address) as client:
            client.connect((address, port))
            client.send(b"?")
            [listener], _, _ = select.select([*self.listeners], [], [], DEADLINE_SECONDS)
            if kind == socket.SOCK_STREAM:
                listener.accept()[0].close()
            else:
                listener.recv(1)
        return self.listeners[listener]

    def test_redirected(self) -> None:
        """
        The firewall rules redirect inbound and outbound TCP connections to the proxy's ports, except the proxy's own
        connections, those to loopback, and those of excluded ports, networks and users.
        """
        exclusions = f"-exclude-inbound-port 81 -exclude-outbound-port 81:82 -exclude-uid {OTHER_UID}"
        outcome = self.redirect(*exclusions.split(), "-exclude-outbound-cidr", "10.0.0.128/25")
        self.assertEqual((outcome.out, outcome.err), (b"    Successfully applied traffic redirection rules\n", ""))
        self.assertEqual(self.receiver(self.outside, POD, 80), "pod 20000")
        self.assertEqual(self.receiver(self.outside, POD, 81), "pod 81")
        self.assertEqual(self.receiver(self.pod, OUTSIDE, 80), "pod 15001")
        self.assertEqual(self.receiver(self.pod, OUTSIDE, 81), "outside 81")
        self.assertEqual(self.receiver(self.pod, EXCLUDED, 80), "outside 80")
        self.assertEqual(self.receiver(self.pod, OUTSIDE, 80, PROXY_UID), "outside 80")
        self.assertEqual(self.receiver(self.pod, OUTSIDE, 80, OTHER_UID), "outside 80")
        self.assertEqual(self.receiver(self.pod, "127.0.0.1", 80), "pod 80")

    def test_dns(self) -> None:
        """
        C{-consul-dns-port} redirects only DNS queries for localhost to that port, while C{-consul-dns-ip} redirects
        queries for another name server to that address. Both apply to TCP and UDP.
        """
        self.redirect("-consul-dns-port", "8600")
        self.assertEqual(self.receiver(self.pod, "127.0.0.1", 53), "pod 8600")
        self.assertEqual(self.receiver(self.pod, "127.0.0.1", 53, kind=socket.SOCK_DGRAM), "pod udp 8600")
        self.assertEqual(self.receiver(self.pod, OUTSIDE, 53, kind=socket.SOCK_DGRAM), "outside udp 53")
        self.redirect("-consul-dns-ip", OUTSIDE)
        self.assertEqual(self.receiver(self.pod, "10.0.0.99", 53), "outside 53")
        self.assertEqual(self.receiver(self.pod, "10.0.0.99", 53, kind=socket.SOCK_DGRAM), "outside udp 53")

    def test_again(self) -> None:
        """A second run replaces the rules, also those in the other firewall, and leaves those of other programs."""
        self.redirect("-consul-dns-port", "8600")
        self.pod.run("iptables -t nat -A OUTPUT -p udp --dport 99 -j RETURN")
        rules = self.pod.run(self.list_rules)
        self.redirect("-consul-dns-port", "8600")
        self.assertEqual(self.pod.run(self.list_rules), rules)

        self.redirect("-proxy-outbound-port", "15002", "-exclude-inbound-port", "81", firewall=self.other_firewall)
        self.assertEqual(self.receiver(self.pod, OUTSIDE, 80), "pod 15002")
        self.assertEqual(self.receiver(self.outside, POD, 81), "pod 81")
        self.assertIn("--dport 99", self.pod.run("iptables -t nat -S"))

    def test_ipv6(self) -> None:
        """
        With C{CONSUL_DUAL_STACK}, both IPv6 and IPv4 connections are redirected. A later run without it removes the
        IPv6 rules, and warns that IPv6 bypasses the proxy.
        """
        if reason := ipv6_skip_reason():
            raise SkipTest(reason)
        outside, excluded, pod = "fd00::1", "fd00::81", "fd00::2"
        self.pod.run(f"ip address add {pod}/64 nodad dev eth0")
        self.outside.run("; ".join(f"ip address add {host}/64 nodad dev pod" for host in (outside, excluded)))
        for name, namespace, host, port in (
            ("inbound", self.pod, pod, 20000),
            ("outbound", self.pod, "::1", 15001),
            ("dns", self.pod, "::1", 8600),
            ("local", self.pod, "::1", 80),
            ("outside", self.outside, outside, 80),
            ("excluded", self.outside, excluded, 80),
            ("name server", self.outside, outside, 53),
        ):
            self.listeners[bound_in(namespace, host, port)] = name
        words = ("-exclude-outbound-cidr", "fd00::80/121,10.0.0.128/25", "-consul-dns-port", "8600")
        self.assertEqual(self.redirect(*words, CONSUL_DUAL_STACK="true").err, "")
        self.assertEqual(self.receiver(self.outside, pod, 80), "inbound")
        self.assertEqual(self.receiver(self.pod, outside, 80, PROXY_UID), "outside")
        for host, port, expected in (
            (outside, 80, "outbound"),
            (excluded, 80, "excluded"),
            ("::1", 80, "local"),
            ("::1", 53, "dns"),
            (OUTSIDE, 80, "pod 15001"),
            (EXCLUDED, 80, "outside 80"),
            ("127.0.0.1", 53, "pod 8600"),
        ):
            self.assertEqual(self.receiver(self.pod, host, port), expected)
        self.redirect("-consul-dns-ip", outside)
        self.assertEqual(self.receiver(self.pod, "fd00::99", 53), "name server")
        self.assertIn("Connections by IPv6 bypass the proxy", self.redirect().err)
        self.assertEqual(self.receiver(self.pod, outside, 80), "outside")


class NftablesTests(IptablesTests):
    """The same with nftables."""

    firewall, other_firewall = "nftables", "iptables"
    list_rules = "nft list table ip consul_proxy"
