"""What a registration at an agent needs besides the names in it."""

from random import Random

from msgspec.structs import replace

from tests.api.methods.acl.permitted import EndpointTestCase
from txconsul.agent.local.local_state import LocalState
from txconsul.agent.local.maintenance import maintenance_id
from txconsul.agent.local.permissions import Permissions
from txconsul.records.agent import CheckDefinition
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService, ServiceDefinition
from txconsul.records.health import SERF_HEALTH, HealthCheck


class ReservedTests(EndpointTestCase):
    """The node C{n} has the service C{web}."""

    def setUp(self):
        self.local = LocalState(0.0, False, Random(1))
        self.local.add_service(NodeService(id="web", service="web"))
        self.permissions = Permissions("n", self.local, lambda id: None, {})

    def test_mesh(self):
        """A mesh gateway with an unusual name, and Envoy's own JSON, need C{mesh:write}."""
        proxy = ConnectProxyConfig(destination_service_name="a", config={"envoy_tracing_json": "{}"})
        gateway = ServiceDefinition(name="a", port=1, kind="mesh-gateway")
        for one in (gateway, replace(gateway, kind="connect-proxy", proxy=proxy)):
            self.assertNeeds(
                "service:write:a mesh:write",
                lambda token, one=one: self.permissions.register_service(one, token, None),
            )

    def test_checkIDs(self):
        """
        A service's check needs C{node:write} if it takes the ID C{serfHealth} or the maintenance ID of another service.
        """
        for id, node in (
            (SERF_HEALTH, True),
            (maintenance_id("db"), True),
            (maintenance_id("web"), False),
            ("a", False),
        ):
            check = CheckDefinition(id=id, service_id="web")
            self.assertNeeds(
                "service:write:web" + " node:write:n" * node,
                lambda token, check=check: self.permissions.register_check(check, token),
            )

    def test_checksOfService(self):
        """
        Deregistering or renaming a service that has a check with the ID C{serfHealth} also needs C{node:write}, because
        in the catalog that is the node's check.
        """
        self.local.add_check(HealthCheck(check_id=SERF_HEALTH, service_id="web", service_name="web"))
        self.assertNeeds(
            "service:write:web node:write:n", lambda token: self.permissions.deregister_service("web", token)
        )
        renamed = ServiceDefinition(name="shop", id="web")
        self.assertNeeds(
            "service:write:web service:write:shop node:write:n",
            lambda token: self.permissions.register_service(renamed, token, None),
        )

    def test_missing(self):
        """Changing a check or setting maintenance mode for an ID that does not exist needs no permission."""
        self.assertNeeds("", lambda token: self.permissions.change_check(SERF_HEALTH, token))
        self.assertNeeds("", lambda token: self.permissions.set_maintenance("WEB", token))
