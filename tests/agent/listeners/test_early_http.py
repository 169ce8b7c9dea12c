"""HTTP ports that are open before the agent is loaded."""

import socket

from tests.agent.configuring import ConfigurationTestCase
from tests.real.process import own_address
from txconsul.agent.listeners.early_http import open_early


class EarlyTests(ConfigurationTestCase):
    """The sockets for a configuration."""

    def test_opened(self) -> None:
        """
        L{open_early} listens on each TCP address for HTTP, and skips Unix sockets and addresses that are in use without
        an error.
        """
        with socket.socket() as taken:
            taken.bind(("127.0.0.1", 0))
            taken.listen()
            port = taken.getsockname()[1]
            host, _ = own_address()
            loaded = self.load(
                "-client=127.0.0.1",
                hcl=f'ports {{ http = {port} }} addresses {{ http = "127.0.0.1 {host} unix:///x" }}',
            )
            opened = open_early(loaded)
            for one in opened.values():
                self.addCleanup(one.close)
        self.assertEqual([*opened], [f"tcp:{port}:interface={host}"])
        socket.create_connection((host, port), 5).close()

    def test_endpointString(self) -> None:
        """L{open_early} opens nothing for an HTTP address that is given as a Twisted endpoint string."""
        host, port = own_address()
        self.assertEqual(open_early(self.load(hcl=f'addresses {{ http = "tcp:{port}:interface={host}" }}')), {})

    def test_autoEncrypt(self) -> None:
        """With auto_encrypt, the ports stay closed, since the certificate may take any time."""
        self.assertEqual(open_early(self.load(hcl="auto_encrypt { tls = true }")), {})
