"""A rule for a local name does not apply to a peer's service with that name."""

from tests.api.methods.acl.permitted import EndpointTestCase, permitted
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.prepared_queries import PreparedQuery, ServiceQuery
from txconsul.records.catalog.services import NodeService, ServiceConnect
from txconsul.records.command import Command

WRITER, LOCAL_READER = permitted("service:write:web"), permitted("service:read:db node:read:n")


class ImportedTests(EndpointTestCase):
    """The service C{db} of the peer C{east}."""

    def test_query(self):
        """
        A prepared query for a peer's service returns its instance to a token that may write some service, but not to a
        token that may read only the local service and node with the same names.
        """
        service = NodeService(id="db", service="db", port=1, peer_name="east", connect=ServiceConnect(native=True))
        self.served.write(Command.REGISTER, RegisterRequest(node="n", address="a", peer_name="east", service=service))
        query = PreparedQuery(service=ServiceQuery(service="db", peer="east", connect=True))
        found = [self.call("PreparedQuery.ExecuteRemote", who, query=query).nodes for who in (WRITER, LOCAL_READER)]
        self.assertEqual([*map(len, found)], [1, 0])

    def test_virtual_ip(self):
        """A token that may read imported services gets their virtual IPs, but not those of local ones."""
        call = "Catalog.VirtualIPForService", WRITER
        self.call(*call, service_name="db", peer_name="east")
        self.assertRefused("service:read", self.call, *call, service_name="db")

    def test_virtual_ip_refused(self):
        """A token that may read only another service does not get the virtual IP of an imported one."""
        call = "Catalog.VirtualIPForService", permitted("service:read:web")
        self.assertRefused("service:read", self.call, *call, service_name="db", peer_name="east")

    def test_local_query(self):
        """The permission to read imported services does not apply to a prepared query for a local one."""
        service = NodeService(id="db", service="db", port=1, connect=ServiceConnect(native=True))
        self.served.write(Command.REGISTER, RegisterRequest(node="n", address="a", service=service))
        query = PreparedQuery(service=ServiceQuery(service="db", connect=True))
        found = [self.call("PreparedQuery.ExecuteRemote", who, query=query).nodes for who in (WRITER, LOCAL_READER)]
        self.assertEqual([*map(len, found)], [0, 1])
