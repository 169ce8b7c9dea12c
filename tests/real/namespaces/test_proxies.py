"""Two datacenters that have no route to each other, only to a real proxy between them."""

from collections.abc import Callable

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests import long_search
from tests.real.namespaces.network import Agent, Namespace, Site, skip_reason
from tests.real.process import Process, until

PORT, USER, PASSWORD = 3128, "agents", "not-for-the-log"


@long_search
class FederationTests(SynchronousTestCase):
    """One server in each datacenter, with C{wan = "proxy ..."}."""

    def make_proxy_namespace(self, program: str) -> Namespace:
        """The namespace for the proxy."""
        if reason := skip_reason(program):
            raise SkipTest(reason)
        site = Site()
        self.addCleanup(site.close)
        return Namespace(site)

    def test_tinyproxy(self) -> None:
        """
        Two datacenters forward writes to each other through an HTTP CONNECT proxy, fail while it is down, and recover
        when it is back.
        """
        middle = self.make_proxy_namespace("tinyproxy")
        (middle.site.directory / "proxy.conf").write_text(
            f"Port {PORT}\nListen 0.0.0.0\nConnectPort 8300\nConnectPort 8302\nBasicAuth {USER} {PASSWORD}\n"
        )
        self.federate(middle, "http", lambda: middle.start("tinyproxy", "-d", "-c", "proxy.conf"))

    def test_microsocks(self) -> None:
        """
        Two datacenters forward writes to each other through a SOCKS5 proxy, fail while it is down, and recover when it
        is back.
        """
        middle = self.make_proxy_namespace("microsocks")
        self.federate(middle, "socks5", lambda: middle.start("microsocks", "-p", str(PORT), "-u", USER, "-P", PASSWORD))

    def federate(self, middle: Namespace, scheme: str, start_proxy: Callable[[], Process]) -> None:
        """Requests are forwarded both ways, fail without the proxy, and work again when it is back."""
        proxy = start_proxy()
        (middle.site.directory / "password").write_text(f"{PASSWORD}\n")
        transports = {
            1: f"proxy url={scheme}://{USER}:{PASSWORD}@10.1.0.254:{PORT}",
            2: f"proxy url={scheme}://{USER}@10.2.0.254:{PORT} password_file=password",
        }
        servers = []
        for number, transport in transports.items():
            name, address, other = f"dc{number}", f"10.{number}.0.1", f"10.{3 - number}.0.1"
            namespace = middle.add_neighbour(name, address)
            middle.run(f"ip address add 10.{number}.0.254/24 dev {name}")
            self.assertIn("unreachable", namespace.run(f"ip route get {other} 2>&1 || true"))
            keys = {"bootstrap_expect": 1, "retry_join_wan": [other], "transports": {"wan": transport}}
            servers.append(Agent(namespace, name, address, server=True, datacenter=name, **keys))
        first, second = servers

        self.assert_forwarded(first, second, "before")
        self.assert_forwarded(second, first, "before")

        proxy.kill()
        for server, other_server in (first, second), (second, first):
            self.assertEqual(server.request("GET", f"kv/key?dc={other_server.name}").status, 500)
            server.process.wait_for(rf"proxy {scheme}://10\.\d\.0\.254:{PORT}: .*connection refused")
        start_proxy()
        self.assert_forwarded(first, second, "after")
        self.assert_forwarded(second, first, "after")

        for server in servers:
            until(lambda server=server: server.members("?wan=1") == {"dc1.dc1": 1, "dc2.dc2": 1}, lambda: "not alive")
            self.assertNotIn(PASSWORD, server.process.output + server.request("GET", "agent/self").body.decode())

    def assert_forwarded(self, sender: Agent, receiver: Agent, value: str) -> None:
        """A write for the other datacenter arrives there."""
        until(
            lambda: sender.request("PUT", f"kv/key?dc={receiver.name}", value).status == 200,
            lambda: f"the write is not forwarded:\n{sender.process.output}\n{receiver.process.output}",
        )
        self.assertEqual(receiver.request("GET", "kv/key?raw").body, value.encode())
