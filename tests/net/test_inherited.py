"""Descriptors that are not what an endpoint string says."""

from __future__ import annotations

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
        """A port can be opened again, as that for cluster peers is."""
        with socket.create_server(("127.0.0.1", 0)) as held:
            self.inherit(held.fileno(), "http")
            for _ in range(2):
                with inherited.inherited_listener({"domain": "INET", "name": "http"}) as listener:
                    self.assertEqual(listener.getsockname(), held.getsockname())

    def test_wrongArguments(self) -> None:
        """The error says what there is."""
        with socket.create_server(("127.0.0.1", 0)) as held:
            self.inherit(held.fileno(), "http", "http")
            self.assertIn("inherited: index=0 name=http, index=1 name=http", self.reason(domain="INET", index="2"))
            self.assertIn("no such socket", self.reason(domain="INET", name="dns"))
            self.assertIn("several sockets", self.reason(domain="INET", name="http"))
            self.assertIn("has domain=INET", self.reason(domain="UNIX", index="0"))

    def test_wrongDescriptor(self) -> None:
        """Only a listening stream socket will do."""
        with socket.socket(type=socket.SOCK_DGRAM) as udp, socket.socket() as idle, open(os.devnull) as file:
            for held, reason in ((udp, "not a listening"), (idle, "not a listening"), (file, "not a socket")):
                self.inherit(held.fileno(), "http")
                self.assertIn(reason, self.reason(domain="INET", index="0"))
