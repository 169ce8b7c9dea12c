"""The instances that a request for a service is sent to."""

from typing import Any

import httpx
from twisted.trial.unittest import SynchronousTestCase

from txconsul.client import Instance
from txconsul.client.web import instance_lists
from txconsul.client.web.attempts import Attempts, service_of
from txconsul.client.web.httpx import _for_instance, _next_address, _outline
from txconsul.client.web.instance_lists import InstanceList, RecentFailures
from txconsul.errors import Unavailable

WEB = "http://web.service.consul/"


class AttemptTests(SynchronousTestCase):
    """The choice of instances, with the requests and errors of httpx and without a network."""

    def setUp(self) -> None:
        self.instances = InstanceList(RecentFailures())
        self.instances.update([Instance("web", f"web{n}", f"10.0.0.{n}", 8000) for n in range(4)])

    def attempts(self, method: str = "GET", url: str = WEB, **options: Any) -> Attempts:
        """The attempts for a new request."""
        request = _outline(httpx.Request(method, url, **options))
        name = service_of(request, "consul")
        assert name is not None
        return Attempts(request, name, self.instances, 3)

    def hosts(self, error: type[httpx.TransportError], method: str, **options: Any) -> list[str]:
        """The instances that get a request which always fails."""
        tries = self.attempts(method, **options)
        hosts = [tries.first()[0]]
        with self.assertRaises(error):
            for _ in range(10):
                hosts.append(_next_address(tries, error("failed"))[0])
        return hosts

    def test_names(self) -> None:
        """Services are named as in DNS. All other URLs name none."""
        name = service_of(_outline(httpx.Request("GET", "https://V2.1.Web.service.dc2.example.com./")), "example.com")
        assert name is not None
        self.assertEqual((name.name, name.tag, name.datacenter), ("web", "v2.1", "dc2"))
        for host in (
            *("service.consul", "web.node.consul", "web.query.consul", "web.service.far.peer.consul", "[::1]"),
            *("web.service.notconsul", "web.service.consul.example.com", "consul"),
        ):
            self.assertIsNone(service_of(_outline(httpx.Request("GET", f"http://{host}/")), "consul"), host)

    def test_notConnected(self) -> None:
        """
        After a failure to connect, even a POST with a streamed body is tried at other instances, up to the limit of
        three.
        """
        for error in (httpx.ConnectError, httpx.ConnectTimeout):
            self.assertEqual(len(set(self.hosts(error, "POST", content=iter([b"a"])))), 3)

    def test_invalidAddress(self) -> None:
        """An address that cannot be in a URL counts as a failed connection."""
        for address in ("10.0.0.1:80", 80), ("a..b", 80), ("10.0.0.1", 65536), ("10.0.0.1", -1):
            with self.assertRaises(httpx.ConnectError):
                _for_instance(httpx.Request("POST", WEB), self.attempts("POST"), address)

    def test_sent(self) -> None:
        """
        After a broken connection, a GET with its body in memory is tried at other instances. A streamed body, a writing
        method, or a read, write or pool timeout gets only one attempt.
        """
        for error in (httpx.ReadError, httpx.WriteError, httpx.RemoteProtocolError):
            self.assertEqual(len(set(self.hosts(error, "GET", content=b"a"))), 3)
            self.assertEqual(len(self.hosts(error, "GET", content=iter([b"a"]))), 1)
            for method in ("POST", "PUT", "PATCH", "DELETE"):
                self.assertEqual(len(self.hosts(error, method)), 1)
        for timeout in (httpx.ReadTimeout, httpx.WriteTimeout, httpx.PoolTimeout):
            self.assertEqual(len(self.hosts(timeout, "GET")), 1)

    def test_oneInstance(self) -> None:
        """The only instance is tried again after a lost connection, but not if it refuses connections."""
        self.instances.update([Instance("web", "web", "::1", 8000)])
        self.assertEqual(self.hosts(httpx.ReadError, "GET"), ["::1"] * 3)
        self.assertEqual(self.hosts(httpx.ConnectError, "GET"), ["::1"])

    def test_avoided(self) -> None:
        """Instances that have failed get no requests for a while."""
        self.patch(instance_lists, "AVOID_SECONDS", 3600)
        failed = self.hosts(httpx.ConnectError, "GET")
        (host,) = {self.attempts().first()[0] for _ in range(50)}
        self.assertNotIn(host, failed)
        self.patch(instance_lists, "AVOID_SECONDS", 0)
        self.assertEqual(len({self.attempts().first()[0] for _ in range(200)}), 4)

    def test_ports(self) -> None:
        """The port is that of the URL, the named one, the registered one, or that of the scheme."""
        self.instances.update([Instance("web", "web", "10.0.0.1", 8000, ports={"http": 8000, "admin": 9000})])
        for host, port in (("web.service.consul:81", 81), ("admin.port.web.service.consul", 9000)):
            self.assertEqual(self.attempts(url=f"http://{host}/").first(), ("10.0.0.1", port))
        error = self.assertRaises(Unavailable, self.attempts(url="http://x.port.web.service.consul/").first)
        self.assertEqual(str(error), "service 'web' port=x has no healthy instance")
        self.instances.update([Instance("web", "web", "10.0.0.1", 0)])
        self.assertEqual(self.attempts().first(), ("10.0.0.1", 80))

    def test_urlOfInstance(self) -> None:
        """
        The URL for an instance has its address and port, and keeps the request's path and query without decoding them.
        """
        request = httpx.Request("GET", f"{WEB}a%2Fb?c")
        self.assertEqual(_for_instance(request, self.attempts(), ("::1", 81))[0].url, "http://[::1]:81/a%2Fb?c")
