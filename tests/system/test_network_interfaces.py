"""One of several default routes is preferred."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.system.network_interfaces import default_interface

HEADER = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n"
DIRECT, GATEWAY, REJECT = 0x1, 0x3, 0x201


def ipv4(name: str, metric: int, flags: int = GATEWAY, mask: str = "00000000") -> str:
    """Return a line of C{/proc/net/route}."""
    return f"{name}\t00000000\t0101000A\t{flags:04X}\t0\t0\t{metric}\t{mask}\t0\t0\t0\n"


def ipv6(name: str, metric: int, flags: int = GATEWAY, prefix: str = "00") -> str:
    """Return a line of C{/proc/net/ipv6_route}."""
    zero = "0" * 32
    return f"{zero} {prefix} {zero} 00 {zero} {metric:08x} 00000001 00000000 {flags:08x} {name:>8}\n"


class DefaultInterfaceTests(SynchronousTestCase):
    """Tests for L{default_interface}."""

    def test_lowestMetric(self) -> None:
        """The route with the lowest metric wins, also if the kernel prints a high one as a negative number."""
        self.assertEqual(default_interface(HEADER + ipv4("a", 1000) + ipv4("b", 200) + ipv4("c", -1), ""), "b")

    def test_equalMetrics(self) -> None:
        """Of routes with the same metric, the kernel's first one wins."""
        self.assertEqual(default_interface(HEADER + ipv4("b", 0) + ipv4("a", 0), ""), "b")

    def test_gatewayFirst(self) -> None:
        """A route with a gateway wins against one without, regardless of their metrics."""
        self.assertEqual(default_interface(HEADER + ipv4("tun0", 0, DIRECT) + ipv4("eth0", 100), ""), "eth0")

    def test_ipv4First(self) -> None:
        """An IPv4 route without a gateway wins against IPv6's routes."""
        self.assertEqual(default_interface(HEADER + ipv4("tun0", 50, DIRECT), ipv6("eth0", 1)), "tun0")

    def test_onlyIPv6(self) -> None:
        """Without an IPv4 default route, IPv6's with the lowest metric wins."""
        self.assertEqual(default_interface(HEADER, ipv6("a", 1024) + ipv6("b", 100)), "b")

    def test_otherRoutes(self) -> None:
        """Routes that discard packets or cover only some addresses are no default routes."""
        four = HEADER + ipv4("*", 0, REJECT) + ipv4("tun0", 0, mask="00000080")
        self.assertIsNone(default_interface(four, ipv6("lo", 0, REJECT) + ipv6("tun0", 0, prefix="01")))
