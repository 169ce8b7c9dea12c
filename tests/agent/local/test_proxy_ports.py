"""Listeners of one sidecar that have the same port."""

from typing import Any

from twisted.logger import formatEvent, globalLogPublisher

from tests import slow
from tests.clusters import MemoryClusterTestCase

DB = {"DestinationName": "db", "LocalBindPort": 7000}
OTHER = {"DestinationName": "other", "LocalBindPort": 7000}
PATH = {"Expose": {"Paths": [{"Path": "/a", "ListenerPort": 7000, "LocalPathPort": 1}]}}
#: The port and the C{Proxy} of a sidecar, and whether they collide.
SIDECARS = [
    (7000, {"Upstreams": [DB]}, True),
    (7000, PATH, True),
    (1, {"Upstreams": [DB], **PATH}, True),
    (1, {"Upstreams": [DB], "Config": {"bind_port": "7000"}}, True),
    (1, {"Upstreams": [DB, OTHER | {"LocalBindAddress": "0.0.0.0"}]}, True),
    (1, {"Upstreams": [DB | {"LocalBindAddress": "::1"}, OTHER | {"LocalBindAddress": "0::1"}]}, True),
    (7000, {"Config": {"envoy_prometheus_bind_addr": "0.0.0.0:7000"}}, True),
    (1, {"Upstreams": [DB | {"LocalBindPort": 15001}], "Mode": "transparent"}, True),
    (1, {"Upstreams": [DB | {"LocalBindPort": 15001}]}, False),
    (7000, {"Upstreams": [DB], "Config": {"bind_port": 7001}}, False),
    (7000, {"Upstreams": [DB], "Config": {"bind_address": "10.0.0.1"}}, False),
    (1, {"Upstreams": [DB, OTHER | {"LocalBindAddress": "127.0.0.2"}]}, False),
]


def web(port: int, proxy: dict[str, Any]) -> dict[str, Any]:
    """A service with a sidecar."""
    return {"Name": "web", "Port": 80, "Connect": {"SidecarService": {"Port": port, "Proxy": proxy}}}


@slow
class ProxyPortTests(MemoryClusterTestCase):
    """One agent, whose file has a sidecar with an upstream at its own port."""

    def setUp(self) -> None:
        sidecar = {"port": 7000, "proxy": {"upstreams": [{"destination_name": "db", "local_bind_port": 7000}]}}
        configuration = {"services": [{"name": "old", "port": 80, "connect": {"sidecar_service": sidecar}}]}
        self.events: list[Any] = []
        globalLogPublisher.addObserver(self.events.append)
        self.addCleanup(globalLogPublisher.removeObserver, self.events.append)
        self.start(1, configuration=configuration)
        self.agent = self.cluster.servers[0]

    def test_existing(self) -> None:
        """
        A sidecar in a configuration file whose upstream uses the sidecar's own port is still registered in the catalog,
        and the conflict is logged once.
        """
        self.cluster.until(lambda: self.agent.ask("GET", "/v1/catalog/connect/old").json() != [])
        conflict = "the upstream db at 127.0.0.1:7000 has the same port as the sidecar's own listener at 0.0.0.0:7000"
        self.assertEqual(sum(conflict in formatEvent(event) for event in self.events), 1)

    def test_refused(self) -> None:
        """
        A new proxy with two listeners on the same address and port is refused with 400, as a sidecar, as a service of
        its own and in the catalog. Proxies without such a collision are accepted.
        """
        for port, proxy, collides in SIDECARS:
            alone = {"Kind": "connect-proxy", "Port": port, "Proxy": {"DestinationServiceName": "web", **proxy}}
            for path, body in (
                ("agent/service", web(port, proxy)),
                ("agent/service", {"Name": "p", **alone}),
                ("catalog", {"Node": "n", "Address": "10.0.0.9", "Service": {"Service": "p", **alone}}),
            ):
                response = self.agent.ask("PUT", f"/v1/{path}/register", body)
                expected = (400, True) if collides else (200, False)
                self.assertEqual((response.status, b"has the same port" in response.body), expected, body)

    def test_assigned(self) -> None:
        """The ports that the agent chooses for a sidecar and its checks avoid those of its upstreams."""
        upstreams = [DB | {"LocalBindPort": 21000}, OTHER | {"LocalBindPort": 21500}]
        check = {"HTTP": "http://127.0.0.1/", "Interval": "1h"}
        definition = web(0, {"Upstreams": upstreams, "Expose": {"Checks": True}}) | {"Check": check}
        self.assertEqual(self.agent.ask("PUT", "/v1/agent/service/register", definition).status, 200)
        self.assertEqual(self.agent.ask("GET", "/v1/agent/service/web-sidecar-proxy").json()["Port"], 21001)
        self.assertEqual(self.agent.ask("GET", "/v1/agent/checks").json()["service:web"]["ExposedPort"], 21501)
