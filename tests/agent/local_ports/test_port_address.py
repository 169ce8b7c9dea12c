"""The address of local ports."""

from tests.agent.configuring import ConfigurationTestCase
from txconsul.agent.dial_out.port_address import PortAddress, container_addresses, port_address
from txconsul.records.catalog.services import NodeService, ServiceConnect

UNIX = 'addresses { grpc = "unix:///run/grpc.sock" } ports { grpc = 8502 }'


class PortAddressTests(ConfigurationTestCase):
    """The agent's own address is 10.1.2.3."""

    def address(self, clients, *flags, hcl="", has_containers=False):
        return port_address(self.load(f"-client={clients}", *flags, hcl=hcl), has_containers)

    def test_loopback(self):
        """The ports stay on the API's loopback address, if it has no other."""
        for host in ("127.0.0.2", "::1"):
            self.assertEqual(self.address(host, has_containers=True), PortAddress(host, host))

    def test_bridge(self):
        """With the API on a bridge for containers, the ports are only there."""
        self.assertEqual(self.address("127.0.0.1 172.17.0.1"), PortAddress("172.17.0.1", "172.17.0.1"))

    def test_allInterfaces(self):
        """With the API on all interfaces, callers get the bound address, and not that of a router."""
        found = self.address("0.0.0.0", "-bind=10.1.2.3", "-advertise=8.8.8.8")
        self.assertEqual(found, PortAddress("0.0.0.0", "10.1.2.3"))

    def test_bothFamilies(self):
        """With the API on all interfaces of IPv6, callers get the agent's address."""
        self.assertEqual(self.address("::"), PortAddress("::", "10.1.2.3"))

    def test_admitted(self):
        """Restricted ports admit only the agent's own machine and its containers. Other ports admit all hosts."""
        hosts, address = ["10.1.2.3", "127.0.0.1", "172.17.0.2", "10.1.2.4"], PortAddress("0.0.0.0", "10.1.2.3")
        for is_restricted, admitted in ((True, hosts[:3]), (False, hosts)):
            admits = address._replace(is_restricted=is_restricted).admits
            self.assertEqual([host for host in hosts if admits(host, lambda: {"172.17.0.2"})], admitted)

    def test_otherFamily(self):
        """Callers get no IPv6 address for ports that listen with IPv4."""
        self.assertEqual(self.address("0.0.0.0", "-bind=2001:4860::8888"), PortAddress("127.0.0.1", "127.0.0.1"))

    def test_unixSocket(self):
        """With a Unix socket, the ports leave loopback only for containers, and then admit no other host."""
        self.assertEqual(self.address("127.0.0.1", hcl=UNIX), PortAddress("127.0.0.1", "127.0.0.1"))
        found = self.address("127.0.0.1", hcl=UNIX, has_containers=True)
        self.assertEqual(found, PortAddress("0.0.0.0", "10.1.2.3", is_restricted=True))

    def test_containers(self):
        """Only a service in the mesh with an IP address of its own counts as a container."""
        hosts = ("", "127.0.0.1", "10.1.2.3", "web.example", "172.17.0.2")
        services = [NodeService(kind="connect-proxy", address=host) for host in hosts]
        services += [NodeService(address="172.17.0.3", connect=ServiceConnect(native=True))]
        services += [NodeService(address="172.17.0.4")]
        self.assertEqual(container_addresses(self.load(), services), {"172.17.0.2", "172.17.0.3"})
