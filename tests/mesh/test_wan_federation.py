"""Two datacenters that are federated through real mesh gateways, as docs/mesh/datacenters.md shows it."""

from tests.mesh.federation import FederationTestCase


class FederationTests(FederationTestCase):
    """Both datacenters run txconsul."""

    def test_federation(self) -> None:
        """Servers and services reach the other datacenter."""
        self.federate()
        self.check_servers()
        self.check_services()
