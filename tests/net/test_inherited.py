"""Descriptors that are not what an endpoint string says."""

import os
import socket

from twisted.internet.error import CannotListenError
from twisted.trial.unittest import SynchronousTestCase

from txconsul.net import inherited


class InheritedTests(SynchronousTestCase):
    """L{inherited.inherited_listener}."""

    def inherit(self, descriptor: int, *names: str) -> None:
        """Pretend that the inherited descriptors begin with this one."""
        self.patch(inherited, "FIRST_DESCRIPTOR", descriptor)
        self.patch(inherited, "inherited_names", lambda: names)

    def reason(self, **arguments: str) -> str:
        """Why there is no listener."""
        return str(self.assertRaises(CannotListenError, inherited.inherited_listener, arguments).socketError)

    def test_again(self) -> None:
        """An inherited socket can be opened as a listener again after the first listener was closed."""
        with socket.create_server(("127.0.0.1", 0)) as held:
            self.inherit(held.fileno(), "http")
            for _ in range(2):
                with inherited.inherited_listener({"domain": "INET", "name": "http"}) as listener:
                    self.assertEqual(listener.getsockname(), held.getsockname())

    def test_wrongArguments(self) -> None:
        """
        An unknown index or name, an ambiguous name and a wrong domain are each refused with their reason. The error for
        an unknown index lists the inherited sockets.
        """
        with socket.create_server(("127.0.0.1", 0)) as held:
            self.inherit(held.fileno(), "http", "http")
            self.assertIn("inherited: index=0 name=http, index=1 name=http", self.reason(domain="INET", index="2"))
            self.assertIn("no such socket", self.reason(domain="INET", name="dns"))
            self.assertIn("several sockets", self.reason(domain="INET", name="http"))
            self.assertIn("has domain=INET", self.reason(domain="UNIX", index="0"))

    def test_wrongDescriptor(self) -> None:
        """An inherited UDP socket, a socket that does not listen, and a file are each refused with the reason."""
        with socket.socket(type=socket.SOCK_DGRAM) as udp, socket.socket() as idle, open(os.devnull) as file:
            for held, reason in ((udp, "not a listening"), (idle, "not a listening"), (file, "not a socket")):
                self.inherit(held.fileno(), "http")
                self.assertIn(reason, self.reason(domain="INET", index="0"))
