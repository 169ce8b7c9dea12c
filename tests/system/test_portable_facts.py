"""On Linux, psutil and the kernel must say the same."""

from __future__ import annotations

from dataclasses import replace

from twisted.trial.unittest import SynchronousTestCase

from txconsul.system import IS_LINUX, host, network_interfaces, portable_facts, processes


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

    def test_host(self) -> None:
        """The portable functions report the same total memory and number of CPU times as those for Linux."""
        self.assertEqual(portable_facts.memory()["total"], host.memory()["total"])
        self.assertEqual(len(portable_facts.cpu_times()), len(host.CPUTimes().look()))

    def test_process(self) -> None:
        """The portable function reports the same initial C{PATH} of the process as the one for Linux."""
        self.assertEqual(portable_facts.initial_environment()[b"PATH"], processes.initial_environment()[b"PATH"])

    def test_route(self) -> None:
        """The interface of the default route is found in what route(8) of macOS prints."""
        self.assertEqual(
            portable_facts.parse_route("   route to: default\n  interface: en0\n      flags: <UP>\n"), {"en0"}
        )
        self.assertEqual(portable_facts.parse_route(""), set())
