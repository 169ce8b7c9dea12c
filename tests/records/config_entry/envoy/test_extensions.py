"""Envoy extensions. The errors are those of Consul's own validation."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from txconsul.records.catalog.services import EnvoyExtension
from txconsul.records.config_entry.envoy.extensions import check_extensions

CLUSTER = {"ResourceType": "cluster", "TrafficDirection": "outbound"}


def problems(name: str, arguments: dict[str, Any], **more: Any) -> str:
    """Return the error for an extension."""
    return "\n".join(check_extensions([EnvoyExtension(name=f"builtin/{name}", arguments=arguments, **more)]))


class ExtensionTests(SynchronousTestCase):
    """The arguments of each extension."""

    def check(self, name: str, cases: list[tuple[dict[str, Any], str]]) -> None:
        """Check the error for each case; an empty one means valid arguments."""
        for arguments, reason in cases:
            found = problems(name, arguments)
            self.assertEqual(bool(found), bool(reason), f"{arguments} {found}")
            self.assertIn(reason, found)

    def test_names(self) -> None:
        """An extension needs a known name and valid constraints."""
        self.assertIn("Name is required", check_extensions([EnvoyExtension()])[0])
        self.assertIn('name "builtin/moon" is not a built-in extension', problems("moon", {}))
        right = {"Script": "x", "Listener": "inbound"}
        self.assertEqual(problems("lua", right, envoy_version=">= 1.27.0, < 2"), "")
        self.assertIn("EnvoyVersion: Malformed constraint: new", problems("lua", right, envoy_version="new"))

    def test_lua(self) -> None:
        """A Lua script needs its listener; errors name a misspelled argument and the missing one."""
        self.check(
            "lua",
            [
                ({"Script": "x", "Listener": "inbound", "ProxyType": "api-gateway"}, ""),
                ({"Scrpt": "x", "Listener": "inbound"}, "* missing Script value\n\t* unknown arguments: Scrpt"),
                ({"Script": "x", "Listener": "both"}, 'unexpected Listener "both"'),
                ({"Script": 5, "Listener": "inbound"}, "'Script' expected type 'string', got unconvertible type 'int'"),
            ],
        )

    def test_unusedStatus(self) -> None:
        """The C{ext-authz} extension refuses 306 as C{StatusOnError}, a status that Envoy does not have."""
        self.assertIn("306 is not supported", problems("ext-authz", {"Config": {"StatusOnError": 306}}))

    def test_lambda(self) -> None:
        """The C{aws/lambda} extension is valid with an C{ARN}, and refused without one."""
        self.check("aws/lambda", [({"ARN": "arn:x"}, ""), ({}, "ARN is required")])

    def test_callers(self) -> None:
        """
        C{ext-authz} needs exactly one service, whose target is in the mesh or a valid port of this machine, and refuses
        an unknown status or an ambiguous header matcher. C{otel-access-logging} needs a gRPC service.
        """
        self.check(
            "ext-authz",
            [
                ({"Config": {"GrpcService": {"Target": {"URI": "localhost:9191"}}}}, ""),
                ({"Config": {"HttpService": {"Target": {"Service": {"Name": "authz"}, "Timeout": "1s"}}}}, ""),
                ({}, "exactly one of GrpcService or HttpService must be set"),
                ({"Config": {"GrpcService": {}}}, "GrpcService.Target must be set"),
                ({"Config": {"GrpcService": {"Target": {"URI": "web:80"}}}}, 'invalid host for Target.URI "web:80"'),
                ({"Config": {"GrpcService": {"Target": {"URI": ":65535"}}}}, ""),
                ({"Config": {"GrpcService": {"Target": {"URI": ":65536"}}}}, "expected host:port"),
                ({"Config": {"GrpcService": {"Target": {"URI": ":²"}}}}, "expected host:port"),
                ({"Config": {"GrpcService": {"Target": {"URI": "localhost"}}}}, "expected host:port"),
                (
                    {"Config": {"StatusOnError": 999, "GrpcService": {"Target": {"URI": ":1"}}}},
                    "status code 999 is not supported",
                ),
                (
                    {
                        "Config": {
                            "HttpService": {
                                "Target": {"URI": ":1"},
                                "AuthorizationRequest": {"AllowedHeaders": [{"Exact": "a", "Prefix": "b"}]},
                            }
                        }
                    },
                    "exactly one of Contains, Exact",
                ),
            ],
        )
        self.check(
            "otel-access-logging",
            [({"Config": {"GrpcService": {"Target": {"URI": ":1"}}}}, ""), ({}, "missing GrpcService")],
        )

    def test_wasm(self) -> None:
        """
        The C{wasm} extension needs either a local file or a remote source with a checksum, and a supported protocol.
        """
        code = {"Remote": {"HttpURI": {"Service": {"Name": "files"}, "URI": "https://files/a.wasm"}, "SHA256": "c9"}}
        self.check(
            "wasm",
            [
                (_wasm({"Local": {"Filename": "a.wasm"}}), ""),
                (_wasm(code), ""),
                (_wasm({}), "must provide exactly one of Local or Remote data source"),
                (_wasm({"Remote": {"HttpURI": {"URI": "x"}}}), "SHA256 checksum is required"),
                (_wasm({"Local": {"Filename": "a"}}) | {"Protocol": "udp"}, 'unsupported Protocol "udp"'),
            ],
        )

    def test_propertyOverride(self) -> None:
        """
        C{property-override} accepts a patch only if its path and value fit a field of the Envoy resource. The error for
        an empty or unknown path lists the available fields.
        """
        self.check(
            "property-override",
            [
                (_patch("/connect_timeout", {"seconds": 5}), ""),
                (_patch("/outlier_detection/max_ejection_time/seconds", 120), ""),
                (_patch("/respect_dns_ttl", True), ""),
                (_patch("/upstream_bind_config/source_address/address", "x"), ""),
                ({}, "at least one patch is required"),
                (_patch("", 5), "available envoy.config.cluster.v3.Cluster fields:\ntransport_socket_matches\nname\n"),
                (_patch("/connect_timout", 5), "no match for field 'connect_timout'!\navailable envoy.config.cluster"),
                (_patch("/connect_timeout", 5), "unsupported target field type 'Duration'"),
                (_patch("/name/x", 5), "path contains member of non-message field 'name'"),
                (_patch("/health_checks/x", 5), "repeated field member access is not supported"),
                (_patch("/respect_dns_ttl", "yes"), "could not be applied to target field type 'bool'"),
                (_patch("/name", None), "non-nil Value is required"),
                ({"Patches": [{"Op": "add", "Path": "/name"}]}, "field ResourceFilter is required"),
                ({"Patches": [{"ResourceFilter": CLUSTER, "Op": "move"}]}, 'invalid Op "move"'),
            ],
        )
        every = _patch("", 5) | {"Debug": True}
        self.assertIn("connection_pool_per_downstream_connection", problems("property-override", every))


def _wasm(code: dict[str, Any]) -> dict[str, Any]:
    return {"Protocol": "http", "ListenerType": "inbound", "PluginConfig": {"VmConfig": {"Code": code}}}


def _patch(path: str, value: Any) -> dict[str, Any]:
    return {"Patches": [{"ResourceFilter": CLUSTER, "Op": "add", "Path": path, "Value": value}]}
