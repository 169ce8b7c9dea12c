"""Rules for the registration of proxies, gateways and services of the mesh."""

from typing import Any

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from txconsul.api.methods.mesh.service_validation import (
    GATEWAYS,
    check_service,
    check_tagged_addresses,
    dns_name_warning,
)
from txconsul.errors import InvalidRequest
from txconsul.records.catalog.services import (
    ConnectProxyConfig,
    ExposeConfig,
    ExposePath,
    Locality,
    NodeService,
    ServiceAddress,
    ServiceConnect,
    ServiceDefinition,
    ServicePort,
    Upstream,
)

PROXY = NodeService(
    id="p", service="p", kind="connect-proxy", port=1, proxy=ConnectProxyConfig(destination_service_name="web")
)
UPSTREAM = Upstream(destination_name="db", local_bind_port=9000)
HTTP, METRICS = ServicePort(name="http", port=8080, default=True), ServicePort(name="metrics", port=9102)


def problems(service: NodeService) -> list[str]:
    """The rules that a service breaks."""
    try:
        check_service(service)
    except InvalidRequest as error:
        head, *found = str(error).removesuffix("\n\n").split("\n\t* ")
        assert head == (f"{len(found)} errors occurred:" if len(found) > 1 else "1 error occurred:"), head
        return found
    return []


def with_upstreams(*upstreams: Upstream) -> list[str]:
    """Return the errors of a proxy with these upstreams."""
    return problems(replace(PROXY, proxy=replace(PROXY.proxy, upstreams=upstreams)))


class ServiceRulesTests(SynchronousTestCase):
    """All broken rules are reported together."""

    def test_ordinary(self) -> None:
        """A plain service, a service of an unknown kind and a complete proxy break no rule."""
        self.assertEqual(problems(NodeService(id="web", service="web")), [])
        self.assertEqual(problems(NodeService(service="t", kind="teapot")), [])
        self.assertEqual(problems(PROXY), [])

    def test_proxy(self) -> None:
        """
        A proxy needs a port or a socket path, and a destination that is no wildcard. A proxy cannot be native, and its
        directory for the metrics socket has at most 70 characters.
        """
        self.assertEqual(
            problems(NodeService(kind="connect-proxy", connect=ServiceConnect(native=True))),
            [
                "Port or SocketPath must be set for a connect-proxy",
                "Proxy.DestinationServiceName must be non-empty for Connect proxy services",
                "A Proxy cannot also be Connect Native, only typical services",
                "Port or SocketPath must be set for a Connect native service.",
            ],
        )
        self.assertEqual(problems(replace(PROXY, port=0, socket_path="/run/p.sock")), [])
        wild = replace(PROXY, proxy=ConnectProxyConfig(destination_service_name="*"))
        self.assertEqual(
            problems(wild), ["Proxy.DestinationServiceName must not be a wildcard for Connect proxy services"]
        )
        deep = replace(PROXY.proxy, config={"envoy_hcp_metrics_bind_socket_dir": "/" * 71})
        self.assertEqual(
            problems(replace(PROXY, proxy=deep)),
            ["Proxy.Config: envoy_hcp_metrics_bind_socket_dir length 71 exceeds max 70"],
        )

    def test_ports(self) -> None:
        """Named ports have different names and one default. Several may have one number."""
        cases: list[tuple[tuple[ServicePort, ...], list[str]]] = [
            ((HTTP, METRICS), []),
            ((HTTP, replace(METRICS, port=8080)), []),
            ((HTTP, replace(METRICS, name=" ")), ["Ports.Name cannot be empty"]),
            ((HTTP, replace(METRICS, name="HTTP")), ['Ports.Name "HTTP" is not unique']),
            ((HTTP, replace(METRICS, port=0)), ["Ports.Port must be between 1 and 65535, not 0"]),
            ((HTTP, replace(METRICS, port=65536)), ["Ports.Port must be between 1 and 65535, not 65536"]),
            ((METRICS,), ["Exactly one of the Ports must be the Default, not 0"]),
            ((HTTP, replace(METRICS, default=True)), ["Exactly one of the Ports must be the Default, not 2"]),
        ]
        for ports, wanted in cases:
            self.assertEqual(problems(NodeService(service="web", ports=ports)), wanted, ports)
        for port, wanted in ((8080, []), (9102, ["Port and Ports cannot both be set"])):
            self.assertEqual(problems(NodeService(service="web", port=port, ports=(HTTP, METRICS))), wanted)

    def test_portsInMesh(self) -> None:
        """Named ports are refused for a proxy, a native service and a service with a sidecar."""
        wanted = ["Ports cannot be set for a proxy, a gateway or a service in the mesh. Use Port"]
        for service in (
            PROXY,
            NodeService(service="web", port=1, connect=ServiceConnect(native=True)),
            NodeService(service="web", connect=ServiceConnect(sidecar_service=ServiceDefinition())),
        ):
            self.assertEqual(problems(replace(service, port=HTTP.port, ports=(HTTP,))), wanted)

    def test_upstream(self) -> None:
        """An upstream has a name, a known type and one place where it listens."""
        cases: list[tuple[dict[str, Any], str]] = [
            ({}, ""),
            ({"destination_type": "prepared_query"}, ""),
            ({"destination_type": "x"}, 'unknown upstream destination type: "x"'),
            ({"destination_name": ""}, "upstream destination name cannot be empty"),
            ({"destination_name": "*"}, "upstream destination name cannot be a wildcard"),
            ({"destination_name": "*", "centrally_configured": True}, ""),
            (
                {"destination_peer": "east", "datacenter": "dc2"},
                "upstream cannot specify both destination peer and datacenter",
            ),
            ({"local_bind_port": 0}, "upstream local bind port or local socket path must be defined and nonzero"),
            ({"local_bind_port": 0, "local_bind_socket_path": "/s"}, ""),
            (
                {"local_bind_socket_path": "/s"},
                "only one of upstream local bind port or local socket path can be defined and nonzero",
            ),
            (
                {"destination_partition": "p", "datacenter": "dc2"},
                "upstreams cannot target another datacenter in non default partition",
            ),
            (
                {"destination_partition": "p", "destination_peer": "east"},
                "upstreams must target peers in the same partition as the service",
            ),
            ({"destination_partition": "default", "datacenter": "dc2"}, ""),
        ]
        for changes, problem in cases:
            self.assertEqual(with_upstreams(replace(UPSTREAM, **changes)), [problem] if problem else [], changes)

    def test_upstreamsTwice(self) -> None:
        """
        Two upstreams of a proxy are refused if they have the same destination, or listen at the same address or socket.
        """
        key = '[type="", name="db", partition="", namespace="", peer="", datacenter=""]'
        self.assertEqual(
            with_upstreams(UPSTREAM, replace(UPSTREAM, local_bind_port=9001)),
            [f"upstreams cannot contain duplicates of {key}"],
        )
        twice = "upstreams cannot contain duplicates by local bind address and port or unix path; "
        for place, shown in (
            ({}, "127.0.0.1:9000"),
            ({"local_bind_address": "::1"}, "[::1]:9000"),
            ({"local_bind_port": 0, "local_bind_socket_path": "/s"}, "/s"),
        ):
            one = replace(UPSTREAM, **place)
            self.assertEqual(
                with_upstreams(one, replace(one, destination_name="cache")), [f'{twice}"{shown}" is specified twice']
            )

    def test_exposedPaths(self) -> None:
        """Exposed paths need distinct ports and a supported protocol."""
        paths = (
            ExposePath(path="/a", listener_port=1, protocol="HTTP2"),
            ExposePath(path="", listener_port=1, protocol="http"),
            ExposePath(path="/c", listener_port=70000, protocol="tcp"),
        )
        self.assertEqual(
            problems(replace(PROXY, proxy=replace(PROXY.proxy, expose=ExposeConfig(paths=paths)))),
            [
                "expose.paths: empty path exposed",
                "expose.paths: duplicate listener ports exposed",
                "expose.paths: invalid listener port: 70000",
                "protocol 'tcp' not supported for path: /c, must be in: [http http2]",
            ],
        )

    def test_gateway(self) -> None:
        """
        A gateway needs a port unless it is an ingress or API gateway, and must have neither a sidecar nor the settings
        of a sidecar proxy.
        """
        for kind in GATEWAYS:
            portless = [] if kind in ("ingress-gateway", "api-gateway") else [f"Port must be non-zero for a {kind}"]
            self.assertEqual(problems(NodeService(kind=kind)), portless)
        proxy = ConnectProxyConfig(
            destination_service_name="web",
            destination_service_id="w",
            local_service_address="127.0.0.1",
            local_service_port=1,
            local_service_socket_path="/s",
            upstreams=(UPSTREAM,),
        )
        connect = ServiceConnect(sidecar_service=ServiceDefinition())
        found = problems(NodeService(kind="mesh-gateway", port=1, proxy=proxy, connect=connect))
        self.assertEqual(found[0], "A mesh-gateway cannot have a sidecar service defined")
        self.assertEqual(
            [one.split()[1] for one in found[1:]],
            [
                "Proxy.DestinationServiceName",
                "Proxy.DestinationServiceID",
                "Proxy.LocalServiceAddress",
                "Proxy.LocalServicePort",
                "Proxy.LocalServiceSocketPath",
                "Proxy.Upstreams",
            ],
        )

    def test_sidecar(self) -> None:
        """A sidecar definition is refused if it has an ID or a sidecar of its own."""
        nested = ServiceDefinition(id="s", connect=ServiceConnect(sidecar_service=ServiceDefinition()))
        self.assertEqual(
            problems(NodeService(port=1, connect=ServiceConnect(sidecar_service=nested))),
            [
                "A SidecarService cannot specify an ID as this is managed by the agent",
                "A SidecarService cannot have a nested SidecarService",
            ],
        )

    def test_locality(self) -> None:
        """A zone is refused without a region, and accepted with one."""
        self.assertEqual(problems(NodeService(locality=Locality(zone="a"))), ["zone cannot be set without region"])
        self.assertEqual(problems(NodeService(locality=Locality(region="eu", zone="a"))), [])


class NameTests(SynchronousTestCase):
    """Names that DNS supports."""

    def test_names(self) -> None:
        """
        A service name gets a warning about DNS if it has characters other than ASCII letters, digits and dashes, or
        more than 63 characters.
        """
        for name in ("web", "Web-2", "-", "x" * 63):
            self.assertEqual(dns_name_warning(name), "")
        for name in ("a_b", "a.b", "a b", "caf\xe9", "a/b", "a\n"):
            self.assertIn("will not be discoverable via DNS due to invalid characters", dns_name_warning(name))
        self.assertIn("too long", dns_name_warning("x" * 64))

    def test_taggedAddresses(self) -> None:
        """A tag that names a version of IP needs an address of that version; other tags take any text."""

        def tagged(tag: str, address: str) -> NodeService:
            return NodeService(service="a", tagged_addresses={tag: ServiceAddress(address=address)})

        check_tagged_addresses(NodeService(service="a"))
        for tag, good, bad in (
            ("lan_ipv4", "10.0.0.1", "::1"),
            ("wan_ipv4", "::ffff:10.0.0.1", "host"),
            ("lan_ipv6", "::1", "::ffff:10.0.0.1"),
        ):
            check_tagged_addresses(tagged(tag, good))
            error = self.assertRaises(InvalidRequest, check_tagged_addresses, tagged(tag, bad))
            self.assertEqual(str(error), f'Service tagged address "{tag}" must be a valid ip{tag[-2:]} address')
        for tag in ("lan", "wan", "wan_ipv6", "own"):
            check_tagged_addresses(tagged(tag, "anything"))
