"""A proxy's token decides whether it knows the health behind the mesh gateways of another datacenter."""

from typing import Any

from tests import slow
from tests.agent.cluster.envoys import Stream
from tests.agent.grpc_services.calling import GRPCTestCase
from tests.agent.grpc_services.messages import registration
from tests.features.envoy.resources.snapshots import found
from txconsul.connect.proxies.envoy_protobuf import ENDPOINT


class GatewayHealthTests(GRPCTestCase):
    """The table in C{docs/mesh/datacenters.md}."""

    @slow
    def test_tokens(self) -> None:
        """
        When the only instance of an upstream in another datacenter fails, a proxy with a global service token sees its
        endpoint turn unhealthy. With a local token the endpoint is always healthy, and with a token that may read
        services but no nodes there, it is always unhealthy.
        """
        self.start(1, 0, datacenters=("dc1", "dc2"))
        self.cluster.advance(30)
        gateway = {"Kind": "mesh-gateway", "Service": "mesh", "Port": 8443}
        edge = {"Datacenter": "dc2", "Node": "edge", "Address": "10.9.0.9", "Service": gateway}
        db = {"Datacenter": "dc2", **registration("db")}
        self.http("PUT", "catalog/register", edge)
        self.http("PUT", "catalog/register", db)
        to = {"DestinationName": "db", "Datacenter": "dc2", "LocalBindPort": 9000, "MeshGateway": {"Mode": "remote"}}
        self.http("PUT", "catalog/register", registration("web", Upstreams=[to]))
        self.http("PUT", "acl/policy", {"Name": "no-nodes", "Rules": 'service_prefix "" { policy = "read" }'})
        identity = {"ServiceName": "web"}
        tokens: list[dict[str, Any]] = [
            {"ServiceIdentities": [identity]},
            {"ServiceIdentities": [identity], "Local": True},
            {"ServiceIdentities": [{**identity, "Datacenters": ["dc1"]}], "Policies": [{"Name": "no-nodes"}]},
        ]
        secrets = [self.http("PUT", "acl/token", token)["SecretID"] for token in tokens]
        self.cluster.advance(30)
        envoys = [Stream(self, self.leader, "web-1-proxy", secret).envoy for secret in secrets]

        def health() -> list[list[str]]:
            self.cluster.advance(10)
            return [found(envoy.has[ENDPOINT], "health_status") for envoy in envoys]

        self.assertEqual(health(), [["HEALTHY"], ["HEALTHY"], ["UNHEALTHY"]])
        self.http("PUT", "catalog/register", {**db, "Check": {"Name": "alive", "Status": "critical"}})
        self.assertEqual(health(), [["UNHEALTHY"], ["HEALTHY"], ["UNHEALTHY"]])
