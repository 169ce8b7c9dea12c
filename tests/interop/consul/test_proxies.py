"""Consul's built-in proxy and ours at an agent of ours: each accepts the other, if the intentions allow it."""

import json

from tests.interop.consul.beside_consul import consul
from tests.interop.meshed import MeshTestCase
from tests.real.process import AGENT

OURS = AGENT[:-1]


class ProxyTests(MeshTestCase):
    """One proxy before a program, and one through which a client reaches it."""

    def setUp(self) -> None:
        """An agent, and the program."""
        self.theirs = (consul(),)
        super().setUp()
        self.start()

    def run_proxy(self, program: tuple[str, ...], *flags: str) -> None:
        """Start one."""
        env = {"CONSUL_HTTP_ADDR": f"unix://{self.socket_path}"}
        self.run_program(*program, "connect", "proxy", *flags, env=env)

    def check(self, inbound: tuple[str, ...], outbound: tuple[str, ...]) -> None:
        """One proxy before the program, another one through which a client reaches it."""
        mesh, port = self.own_address(), self.own_address()
        listen = (f"-listen={mesh[0]}:{mesh[1]}", f"-service-addr=127.0.0.1:{self.program}", "-register")
        self.run_proxy(inbound, "-service=db", *listen)
        self.run_proxy(outbound, "-service=web", f"-upstream=db:{port[0]}:{port[1]}")
        self.hears(port, b"HELLO")
        rule = {"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Action": "deny"}]}
        self.assertEqual(self.ask("PUT", "/v1/config", json.dumps(rule)).status, 200)
        self.hears(port, b"")

    def test_theirsLetsOursIn(self) -> None:
        """Consul's proxy accepts our certificate, asks our agent for permission, and has the expected identity."""
        self.check(self.theirs, OURS)

    def test_oursLetsTheirsIn(self) -> None:
        """Our built-in proxy accepts a connection from Consul's proxy."""
        self.check(OURS, self.theirs)
