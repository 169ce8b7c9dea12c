"""Checks through a proxy's listener."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.local_agent import LocalAgent
from txconsul.agent.local.exposed_checks import ExposedChecks, through_grpc, through_http
from txconsul.agent.local.persistence import DefinitionFiles
from txconsul.errors import InvalidRequest
from txconsul.records.agent import CheckDefinition
from txconsul.records.catalog.services import (
    CheckType,
    ConnectProxyConfig,
    ExposeConfig,
    NodeService,
    ServiceDefinition,
)
from txconsul.records.health import HealthCheck

SECOND = 1_000_000_000


class AddressTests(SynchronousTestCase):
    """The changed addresses."""

    def test_http(self) -> None:
        """
        L{through_http} replaces only the host and port of a check's URL with the proxy's, and returns an invalid URL
        unchanged.
        """
        for url, expected in (
            ("http://web/", "http://p:1/"),
            ("https://me:it@[::1]:80/a?b=c#d", "https://me:it@p:1/a?b=c#d"),
            ("http://web:8080", "http://p:1"),
            ("web:80/x", "web:80/x"),
            ("http://[::1/", "http://[::1/"),
        ):
            self.assertEqual(through_http(url, "p", 1), expected)
        self.assertEqual(through_http("http://web/", "::1", 1), "http://[::1]:1/")
        self.assertEqual(through_http("http://web/", "", 1), "http://:1/")

    def test_grpc(self) -> None:
        """
        L{through_grpc} replaces the host and port of a gRPC check's target with the proxy's, and keeps the service name
        after them.
        """
        self.assertEqual(through_grpc("web:80", "p", 1), "p:1")
        self.assertEqual(through_grpc("[::1]:80/a/b", "::2", 1), "[::2]:1/a/b")


class ExposureTests(SynchronousTestCase):
    """The ports of the checks."""

    def test_ports(self) -> None:
        """
        While a proxy exposes a service's checks, each HTTP check gets the lowest free port of the range and keeps it. A
        full range raises L{InvalidRequest}, and a released port is reused. TCP checks and checks of other services get
        no port.
        """
        exposure = ExposedChecks(10, 11, DefinitionFiles(None))
        expose = ExposeConfig(checks=True)
        config = ConnectProxyConfig(destination_service_id="web", destination_service_name="web", expose=expose)
        proxy = NodeService(id="p", kind="connect-proxy", proxy=config)
        http = CheckType(http="http://web/", interval=1)

        def port(id: str, definition: CheckType = http, name: str = "web") -> int:
            return exposure.route(HealthCheck(check_id=id, service_id="web", service_name=name), definition)[1]

        self.assertEqual(port("a"), 0)
        self.assertFalse(exposure.put(NodeService(id="plain", proxy=config)))
        self.assertTrue(exposure.put(proxy))
        self.assertFalse(exposure.put(proxy))
        self.assertEqual(port("a", name="db"), 0, "the proxy is not for a service of this name")
        self.assertEqual([port(id) for id in ("a", "b", "a")], [10, 11, 10])
        self.assertRaises(InvalidRequest, port, "c")
        exposure.forget("a")
        self.assertEqual(port("c"), 10)
        self.assertEqual(port("t", CheckType(tcp="web:1", interval=1)), 0)
        self.assertFalse(exposure.drop(NodeService(id="other", proxy=proxy.proxy)))
        self.assertTrue(exposure.drop(proxy))
        self.assertEqual(port("a"), 0)


class RegistrationTests(SynchronousTestCase):
    """An agent with a service and its proxy."""

    def setUp(self) -> None:
        """Create a service with a check."""
        self.agent = LocalAgent()
        self.own = self.agent.registrations
        self.addCleanup(self.agent.running.stop_all)
        page = CheckType(check_id="page", http="http://127.0.0.1:80/health", interval=SECOND)
        self.own.register_service(ServiceDefinition(name="web", port=80, check=page), "", False)

    def proxy(self, **more: Any) -> None:
        """Register the proxy."""
        config = ConnectProxyConfig(destination_service_name="web", destination_service_id="web", **more)
        definition = ServiceDefinition(
            name="web-proxy", kind="connect-proxy", port=81, address="10.0.0.9", proxy=config
        )
        self.own.register_service(definition, "", False)

    def gone_to(self) -> tuple[list[str], int]:
        """Return the target of the check's next run, and the port in its record."""
        self.agent.network.dialled.clear()
        self.agent.clock.advance(1)
        return self.agent.network.dialled, self.own.checks()["page"].exposed_port

    def test_proxy(self) -> None:
        """
        An HTTP check connects to the proxy's exposed port while the proxy exposes checks, and directly to the service
        before and afterwards.
        """
        self.assertEqual(self.gone_to(), (["tcp:host=127.0.0.1:port=80"], 0))
        self.proxy(expose=ExposeConfig(checks=True))
        self.assertEqual(self.gone_to(), (["tcp:host=10.0.0.9:port=21500"], 21500))
        self.proxy()
        self.assertEqual(self.gone_to(), (["tcp:host=127.0.0.1:port=80"], 0))
        self.proxy(expose=ExposeConfig(checks=True))
        self.own.deregister_service("web-proxy")
        self.assertEqual(self.gone_to(), (["tcp:host=127.0.0.1:port=80"], 0))

    def test_paths(self) -> None:
        """
        A watcher of a proxy's exposed paths is called once for each actual change, and no longer after it is cancelled.
        An HTTPS check has no exposed path.
        """
        self.proxy(expose=ExposeConfig(checks=True))
        self.own.deregister_check(*self.own.checks())
        exposed, seen = self.own.exposed_checks, []
        cancel = exposed.watch(
            "web-proxy", lambda: seen.append([(one.path, one.local_path_port) for one in exposed.paths("web-proxy")])
        )
        for url in ("http://web?deep", "http://web?deep", "https://web/", "http://web:81/a b"):
            self.own.register_check(CheckDefinition(name="more", service_id="web", http=url, interval=SECOND), "")
        self.assertEqual(seen, [[("/", 80)], [], [("/a%20b", 81)]])
        cancel()
        self.proxy()
        self.assertEqual((exposed.paths("web-proxy"), len(seen)), ((), 3))

    def test_checkLater(self) -> None:
        """
        A check that is registered after its service's proxy connects through the proxy. A C{proxy_http} target that the
        user supplies in a check's definition is ignored.
        """
        self.proxy(expose=ExposeConfig(checks=True))
        more = CheckDefinition(id="more", name="more", service_id="web", grpc="127.0.0.1:80/pay", interval=SECOND)
        self.own.register_check(more, "")
        self.assertEqual(self.own.checks()["more"].exposed_port, 21501)
        lone = CheckDefinition(name="lone", http="http://h/", interval=SECOND, proxy_http="http://evil/")
        self.own.register_check(lone, "")
        self.agent.clock.advance(1)
        self.assertEqual(
            sorted(self.agent.network.dialled),
            ["tcp:host=10.0.0.9:port=21500", "tcp:host=10.0.0.9:port=21501", "tcp:host=h:port=80"],
        )
