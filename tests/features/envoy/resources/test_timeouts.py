"""Each timeout of a proxy reaches Envoy, or is named in the log."""

from typing import Any

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.connect.chains import HTTP, compiled
from tests.features.envoy.resources.snapshots import LEAF, configuration, found, generated, known, proxy_of, reach
from txconsul.connect.proxies.envoy_protobuf import LISTENER, ROUTE
from txconsul.features.envoy.resources.kinds.ingress_gateway import IngressGateway
from txconsul.features.envoy.resources.kinds.mesh_gateway import MeshGateway
from txconsul.records.catalog.services import ConnectProxyConfig, ExposeConfig, ExposePath, NodeService

TIMEOUTS = [f"{name}_timeout_ms" for name in ("local_connect", "local_request", "local_idle", "handshake", "connect")]


def resolver(name: str, timeout: str) -> dict[str, Any]:
    """An entry with a request timeout."""
    return {"Kind": "service-resolver", "Name": name, "RequestTimeout": timeout}


class TimeoutTests(SynchronousTestCase):
    """Those of C{Config}, and those of config entries."""

    def test_config(self) -> None:
        """
        Each timeout in a proxy's C{Config} either appears in Envoy's resources or is reported as having no effect, but
        never both, for TCP and HTTP sidecars and for an ingress gateway.
        """
        for name in TIMEOUTS:
            sidecars = [known(config={"protocol": protocol, name: 77_000}) for protocol in ("tcp", "http")]
            proxy = sidecars[0].proxy
            proxy = replace(proxy, service=replace(proxy.service, kind="ingress-gateway"))
            for snapshot in (*sidecars, IngressGateway(proxy=proxy, leaf=LEAF, ports=())):
                is_named = any(name in line for line in configuration(snapshot).missing)
                self.assertNotEqual("77s" in str(generated(snapshot)), is_named, name)

    def test_allWaysToTheService(self) -> None:
        """The idle timeout also applies without TLS, and to exposed paths."""
        expose = ExposeConfig(paths=(ExposePath(path="/a", listener_port=1, local_path_port=2),))
        config = {"local_idle_timeout_ms": 2000}
        snapshot = known(config=config, expose=expose, mode="transparent", mutual_tls_mode="permissive")
        self.assertEqual(found(generated(snapshot)[LISTENER], "idle_timeout"), ["2s"] * 3)

    def test_idleAtCaller(self) -> None:
        """An idle timeout above Envoy's hour also applies to upstreams, which would otherwise end the connection."""
        for milliseconds, expected in ((3_600_000, ["3600s"]), (3_601_000, ["3601s"] * 2), (0, ["0s"] * 2)):
            snapshot = known(reach(compiled("db")), config={"local_idle_timeout_ms": milliseconds})
            self.assertEqual(found(generated(snapshot)[LISTENER], "idle_timeout"), expected)

    def test_idleAtGateway(self) -> None:
        """
        A mesh gateway applies a C{local_idle_timeout_ms} of two hours to its listener, and reports no unused setting.
        """
        config = ConnectProxyConfig(config={"local_idle_timeout_ms": 7_200_000})
        gateway = MeshGateway(proxy=proxy_of(NodeService(kind="mesh-gateway", service="way", port=1, proxy=config)))
        self.assertEqual(found(generated(gateway)[LISTENER], "idle_timeout"), ["7200s"])
        self.assertFalse(configuration(gateway).missing)

    def test_hourAtGateway(self) -> None:
        """
        A mesh gateway sets no idle timeout if C{local_idle_timeout_ms} is one hour, Envoy's default, or less. Only the
        shorter value is reported as having no effect.
        """
        for milliseconds, is_named in ((3_600_000, False), (3_599_000, True)):
            config = ConnectProxyConfig(config={"local_idle_timeout_ms": milliseconds})
            gateway = MeshGateway(proxy=proxy_of(NodeService(kind="mesh-gateway", service="way", port=1, proxy=config)))
            timeouts = found(generated(gateway)[LISTENER], "idle_timeout")
            self.assertEqual((timeouts, bool(configuration(gateway).missing)), ([], is_named))

    def test_resolvers(self) -> None:
        """
        A route has its own C{RequestTimeout}, or else that of its destination's resolver. A splitter's route has the
        longest timeout among the splits with a weight above 0, and this is reported.
        """
        routes = [{"Destination": {"Service": "b", **own}} for own in ({"RequestTimeout": "1s"}, {})]
        splits = [{"Service": name, "Weight": weight} for name, weight in (("b", 50), ("c", 50), ("d", 0))]
        chain = compiled(
            "a",
            HTTP,
            {"Kind": "service-router", "Name": "a", "Routes": routes},
            {"Kind": "service-splitter", "Name": "a", "Splits": splits},
            *(resolver(name, timeout) for name, timeout in (("b", "20s"), ("c", "30s"), ("d", "40s"))),
        )
        snapshot = known(reach(chain))
        self.assertEqual(found(generated(snapshot)[ROUTE], "timeout"), ["1s", "20s", "30s"])
        self.assertEqual(
            configuration(snapshot).missing, ["upstream a: all splits have the longest RequestTimeout, 30s"]
        )

    def test_tcp(self) -> None:
        """A resolver's C{RequestTimeout} for a TCP upstream is reported as having no effect."""
        [line] = configuration(known(reach(compiled("a", resolver("a", "1s"))))).missing
        self.assertEqual(line, "upstream a: RequestTimeout has no effect with the protocol tcp")
