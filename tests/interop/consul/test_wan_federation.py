"""WAN federation through mesh gateways with a datacenter of Consul. Each side configures its own Envoys."""

from tests.interop.consul.beside_consul import consul
from tests.mesh.federation import FederationTestCase


class ConsulFederationTests(FederationTestCase):
    """Consul on either side."""

    def test_consulIsPrimary(self) -> None:
        """Our datacenter federates with a primary datacenter of Consul; the checks of servers and services pass."""
        self.federate(primary=[consul()])
        self.check_servers()
        self.check_services()

    def test_consulIsSecondary(self) -> None:
        """A datacenter of Consul federates with our primary datacenter; the checks of servers and services pass."""
        self.federate(secondary=[consul()])
        self.check_servers()
        self.check_services()
