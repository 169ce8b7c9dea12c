"""A request to an agent needs permission for all services and checks that it changes."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.local_agent import LocalAgent
from txconsul.acl.authorizer import PolicyAuthorizer
from txconsul.acl.rules import read_rules
from txconsul.agent.local.permissions import Permissions
from txconsul.door.authorizer import Authorizer, TokenAuthorizer
from txconsul.errors import PermissionDenied
from txconsul.records.agent import CheckDefinition
from txconsul.records.catalog.services import CheckType, ConnectProxyConfig, ServiceConnect, ServiceDefinition

TTL = 600_000_000_000


def token(names: str) -> Authorizer:
    """Return the permissions to write some services, and the node if C{node} is among the names."""
    rules = [
        'node "a" { policy = "write" }' if name == "node" else f'service "{name}" {{ policy = "write" }}'
        for name in names.split()
    ]
    return TokenAuthorizer(
        "accessor", PolicyAuthorizer((read_rules("\n".join(rules)),), default=False), secret="secret"
    )


def with_sidecar(name: str = "web", **sidecar: Any) -> ServiceDefinition:
    """Return a service with a sidecar."""
    return ServiceDefinition(name=name, port=1, connect=ServiceConnect(sidecar_service=ServiceDefinition(**sidecar)))


class PermissionsTests(SynchronousTestCase):
    """An agent with the services C{web} and C{db}, a check of C{db}, and a check of the node."""

    def setUp(self) -> None:
        self.agent = LocalAgent()
        self.addCleanup(self.agent.running.stop_all)
        self.own = self.agent.registrations
        self.own.register_service(ServiceDefinition(name="web"), "", False)
        self.own.register_service(ServiceDefinition(name="db", check=CheckType(ttl=TTL)), "", False)
        self.own.register_check(CheckDefinition(name="disk", ttl=TTL), "")

    def assertNeeds(self, names: str, method: Any, *arguments: Any, **more: Any) -> None:
        """A token with these permissions is allowed, and one that lacks any of them is not."""
        method(self.own.permissions, *arguments, token(names), **more)
        for lacking in names.split():
            others = " ".join(name for name in names.split() if name != lacking)
            self.assertRaises(PermissionDenied, method, self.own.permissions, *arguments, token(others), **more)

    def assertRegistrationNeeds(self, names: str, definition: ServiceDefinition) -> None:
        """As L{assertNeeds}. The text of a sidecar's token lists its permissions."""
        self.assertNeeds(names, Permissions.register_service, definition, resolve=token)

    def test_replacedService(self) -> None:
        """
        Registering a service under an ID that another service has, in any letter case, also needs write permission for
        that other service.
        """
        for id, names in (("web", "web"), ("db", "web db"), ("DB", "web db"), ("Consul", "web consul")):
            self.assertRegistrationNeeds(names, ServiceDefinition(name="web", id=id))

    def test_replacedCheck(self) -> None:
        """
        Registering a check under an ID that belongs to another service or to the node also needs write permission for
        that owner. The rule applies to checks in a service, in a sidecar and on their own.
        """
        for id, more in (
            ("new", ""),
            ("_service_maintenance:web-other", "node"),
            ("service:db", "db"),
            ("SERVICE:DB", "db"),
            ("Disk", "node"),
            ("serfhealth", "node"),
            ("_node_maintenance", "node"),
        ):
            check = CheckType(check_id=id, ttl=TTL)
            self.assertRegistrationNeeds(f"web {more}", ServiceDefinition(name="web", checks=(check,)))
            self.assertRegistrationNeeds(f"web web-sidecar-proxy {more}", with_sidecar(check=check))
            self.assertNeeds(f"web {more}", Permissions.register_check, CheckDefinition(name=id, service_id="web"))

    def test_defaultCheckIDs(self) -> None:
        """
        If the ID that the agent generates for a service's or sidecar's check is taken, the registration also needs
        write permission for the owner of the existing check.
        """
        self.own.register_check(CheckDefinition(name="service:web", ttl=TTL), "")
        self.own.register_check(CheckDefinition(name="service:web-sidecar-proxy:2", service_id="db", ttl=TTL), "")
        self.assertRegistrationNeeds("web node", ServiceDefinition(name="web", check=CheckType(ttl=TTL)))
        self.assertRegistrationNeeds("web web-sidecar-proxy db", with_sidecar())

    def test_sidecar(self) -> None:
        """
        Registering a sidecar needs write permission for its own name, its destination and any service whose ID it
        takes. If the sidecar has a token of its own, that token must have these permissions.
        """
        proxy = ConnectProxyConfig(destination_service_name="db")
        self.assertRegistrationNeeds("web web-sidecar-proxy db", with_sidecar(proxy=proxy))
        self.assertRegistrationNeeds("web", with_sidecar(proxy=proxy, token="web-sidecar-proxy db"))
        weak = with_sidecar(proxy=proxy, token="web web-sidecar-proxy")
        self.assertRaises(PermissionDenied, self.own.permissions.register_service, weak, token("web db"), token)
        self.own.register_service(ServiceDefinition(name="db", id="WEB-sidecar-proxy"), "", False)
        self.assertRegistrationNeeds("web web-sidecar-proxy db", with_sidecar())

    def test_deregistration(self) -> None:
        """
        Deregistering a service needs write permission for its sidecar too. Removing a service or changing a check also
        needs permission for any other whose ID differs only in letter case.
        """
        self.assertNeeds("web", Permissions.deregister_service, "web")
        self.own.register_service(with_sidecar(name="web"), "", False)
        self.assertNeeds("web web-sidecar-proxy", Permissions.deregister_service, "web")
        self.own.register_service(ServiceDefinition(name="other", id="DB"), "", False)
        self.assertNeeds("other db", Permissions.deregister_service, "DB")
        self.own.register_check(CheckDefinition(name="DISK", service_id="web", ttl=TTL), "")
        self.assertNeeds("web node", Permissions.change_check, "DISK")

    def test_renamedService(self) -> None:
        """
        After a service is registered again under another name, changing its check needs write permission only for the
        new name.
        """
        self.own.register_service(ServiceDefinition(name="store", id="db"), "", False)
        self.assertNeeds("store", Permissions.change_check, "service:db")

    def test_maintenance(self) -> None:
        """
        Maintenance mode needs write permission for the node or service. If another service's check has the maintenance
        check's ID, permission for that service is needed too, and the check is replaced.
        """
        self.assertNeeds("node", Permissions.set_maintenance, "")
        self.assertNeeds("web", Permissions.set_maintenance, "web")
        self.own.register_check(CheckDefinition(name="_service_maintenance:web", service_id="db", ttl=TTL), "")
        self.assertNeeds("web db", Permissions.set_maintenance, "web")
        self.own.set_service_maintenance("web", True, "", "")
        self.assertEqual(self.own.checks()["_service_maintenance:web"].service_id, "web")
