"""The permissions of the agent's Unix sockets."""

import os
import shutil
import tempfile
from itertools import product

from twisted.internet import reactor
from twisted.internet.protocol import Factory, Protocol
from twisted.internet.task import Clock
from twisted.trial.unittest import TestCase

from txconsul.agent.listeners.ports import Ports
from txconsul.assembly.startup_validation import load_and_validate
from txconsul.configuration import agent_flags
from txconsul.net.direct import DirectNetwork
from txconsul.net.reactor import ReactorNetwork
from txconsul.system import umask
from txconsul.transports.twisted_network import TwistedNetwork

GROUP = f'group = "{os.getgid()}"'


class UnixSocketTests(TestCase):
    """One socket, in a process with the umask 022."""

    def setUp(self):
        self.addCleanup(os.umask, os.umask(0o022))
        directory = tempfile.mkdtemp()  # the path of a socket must be short
        self.addCleanup(shutil.rmtree, directory)
        self.path = f"{directory}/s"

    def load(self, settings="", address="unix://{}", key="http"):
        hcl = f'addresses {{ {key} = "{address.format(self.path)}" }} unix_sockets {{ {settings} }}'
        return load_and_validate(agent_flags(["-dev", f"-hcl={hcl}", "-hcl=ports { https = 1 }"]), Clock())

    def warnings(self, *arguments, **named):
        return "".join(one for one in self.load(*arguments, **named).warnings if "unix_sockets" in one)

    def mode(self):
        return os.stat(self.path).st_mode & 0o777

    async def mode_of(self, configuration, network):
        ports = Ports(network, configuration)
        await ports.listen("HTTP", configuration.http_addresses[0], Factory.forProtocol(Protocol))
        try:
            return self.mode()
        finally:
            await ports.close()

    async def test_modes(self):
        """
        A Unix socket gets the mode in its endpoint string, or else C{unix_sockets.mode}, or else the mode from the
        umask, with read and write access added for a configured group. Each kind of network gives the same result.
        """
        direct = DirectNetwork(reactor)
        cases = (
            (0o022, "", "unix://{}", 0o755),
            (0o077, "", "unix:{}", 0o700),
            (0o007, "", "haproxy:unix:{}", 0o770),
            (0o022, GROUP, "unix://{}", 0o775),
            (0o077, GROUP, "unix://{}", 0o760),
            (0o022, f'user = "{os.getuid()}"', "unix://{}", 0o755),
            (0o077, 'mode = "666"', "unix://{}", 0o666),
            (0o022, f'mode = "600" {GROUP}', "unix://{}", 0o600),
            (0o022, GROUP, "unix:{}:mode=600", 0o600),
            (0o077, 'mode = "600"', "unix:{}:mode=666", 0o666),
        )
        for case, network in product(cases, (direct, TwistedNetwork(direct), ReactorNetwork(reactor))):
            mask, settings, address, expected = case
            os.umask(mask)
            self.assertEqual(await self.mode_of(self.load(settings, address), network), expected, (case, network))

    async def test_networks(self):
        """
        A Unix socket that is opened directly through the agent's network, without a mode, gets its mode from the umask.
        """
        for network in DirectNetwork(reactor), TwistedNetwork(DirectNetwork(reactor)):
            port = await network.listen(f"unix:{self.path}", Factory.forProtocol(Protocol))
            mode = self.mode()
            await port.stopListening()
            self.assertEqual(mode, 0o755)

    async def test_ownGroup(self):
        """A Unix socket is not yet writable for its group at the moment when it is given to the configured group."""
        modes = []
        self.patch(shutil, "chown", lambda *_, **__: modes.append(self.mode()))
        await self.mode_of(self.load(GROUP), DirectNetwork(reactor))
        self.assertEqual(modes, [0o755])

    def test_warning(self):
        """
        For a Unix socket without a configured mode, a warning gives the mode that it will get and who can connect.
        """
        for mask, settings, words in (
            (0o022, "", "0755: only the owner can"),
            (0o002, "", "0775: only the owner and the owner's group can"),
            (0o077, GROUP, f"0760: only the owner and the group {os.getgid()} can"),
            (0o000, "", "0777: every user can"),
        ):
            os.umask(mask)
            self.assertIn(f"{self.path} the mode {words}", self.warnings(settings))

    def test_warningForEachPort(self):
        """The warning about a Unix socket without a mode appears for each of the HTTP, HTTPS and gRPC addresses."""
        for key in "http", "https", "grpc", "grpc_tls":
            self.assertIn(self.path, self.warnings(address="unix:{}", key=key), key)

    def test_noWarning(self):
        """
        There is no warning about socket modes if a mode is configured, the address is TCP, or systemd provides the
        socket.
        """
        self.assertEqual(self.warnings('mode = "600"'), "")
        for address in "127.0.0.1", "unix:{}:mode=600", "systemd:domain=UNIX:index=0":
            self.assertEqual(self.warnings(address=address), "", address)

    def test_umaskStays(self):
        """The umask is read without changing it, also on a system without Linux's files."""
        os.umask(0o027)
        patch = self.patch(os, "umask", None)
        modes = [umask.mode_by_umask()]
        self.patch(umask, "IS_LINUX", False)
        modes.append(umask.mode_by_umask())
        patch.restore()
        self.assertEqual(modes, [0o750, 0o750])

    def test_unknownUmask(self):
        """Only the owner has access if the umask cannot be read."""
        self.patch(umask, "IS_LINUX", False)
        self.patch(tempfile, "tempdir", self.path)
        self.assertEqual(umask.mode_by_umask(), 0o700)
