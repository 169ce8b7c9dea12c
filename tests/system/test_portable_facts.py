"""On Linux, psutil and the kernel must say the same."""

from dataclasses import replace

from twisted.trial.unittest import SynchronousTestCase

from txconsul.system import IS_LINUX, network_interfaces


class AgreementTests(SynchronousTestCase):
    if not IS_LINUX:
        skip = "compares with Linux's /proc"

    def test_interfaces(self) -> None:
        """
        The portable way to read network interfaces finds the same loopback addresses, names and flags as the way for
        Linux.
        """
        by_kernel = {replace(interface, default=False) for interface in network_interfaces.read_interfaces()}
        self.patch(network_interfaces, "IS_LINUX", False)
        loopback = {interface for interface in network_interfaces.read_interfaces() if interface.loopback}
        self.assertIn("127.0.0.1/8", [str(interface.address) for interface in loopback])
        self.assertEqual(loopback, {interface for interface in by_kernel if interface.loopback})

    def test_route(self) -> None:
        """The interface of the default route is found in what route(8) of macOS prints."""
        output = "   route to: default\n  interface: en0\n      flags: <UP>\n"
        self.assertEqual(network_interfaces.parse_route(output), "en0")
        self.assertIsNone(network_interfaces.parse_route(""))
