"""WAN federation through mesh gateways with a datacenter of Consul. Each side configures its own Envoys."""

from __future__ import annotations

from tests.interop.consul.beside_consul import consul
from tests.mesh.federation import FederationTestCase


class ConsulFederationTests(FederationTestCase):
    """Consul on either side."""

    def test_consulIsPrimary(self) -> None:
        """Our datacenter joins."""
        self.federate(primary=[consul()])
        self.check_servers()
        self.check_services()

    def test_consulIsSecondary(self) -> None:
        """Consul's datacenter joins."""
        self.federate(secondary=[consul()])
        self.check_servers()
        self.check_services()
