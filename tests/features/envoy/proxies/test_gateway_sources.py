"""The choice between a catalog and a federation state, for each order of their responses."""

from types import SimpleNamespace

from tests.features.envoy.proxies.scripted_queries import QueriesTestCase
from txconsul.api.methods import ui
from txconsul.api.methods.catalog import reads
from txconsul.api.methods.mesh import federation
from txconsul.errors import NoLeader
from txconsul.features.envoy.proxies.gateway_queries import lacks_mesh_gateways, mesh_gateways, remote_mesh_gateways
from txconsul.records.catalog.nodes import CheckServiceNode, Node

LISTED, IN_STATE = ((CheckServiceNode(node=Node(node=name, modify_index=3)),) for name in ("listed", "in-state"))


class SourceTests(QueriesTestCase):
    def setUp(self):
        super().setUp()
        for datacenter in ("dc1", "dc2"):
            mesh_gateways(self.queries, datacenter)

    def catalog(self, gateways, index=5, datacenter="dc2", **metadata):
        self.respond(ui.service_dump, datacenter, SimpleNamespace(nodes=gateways), index, **metadata)

    def states(self, **gateways):
        self.respond(federation.mesh_gateways, "dc1", gateways)

    def test_ownDatacenter(self):
        """
        The mesh gateways of the own datacenter come from its catalog, even if that is empty and the federation state is
        newer.
        """
        self.catalog((), 1, "dc1")
        self.states(dc1=IN_STATE)
        self.assertEqual(mesh_gateways(self.queries, "dc1"), ())

    def test_laterState(self):
        """
        Another datacenter's gateways come from its catalog if the federation state is not newer, and from the
        federation state once the read of the catalog has failed.
        """
        self.catalog(LISTED)
        self.states(dc2=IN_STATE)
        self.assertEqual(mesh_gateways(self.queries, "dc2"), LISTED)
        self.respond(ui.service_dump, "dc2", NoLeader())
        self.assertEqual(mesh_gateways(self.queries, "dc2"), IN_STATE)

    def test_emptyAtFirst(self):
        """
        Another datacenter's gateways are unknown (C{None}) if the only response is an empty catalog, because ACLs may
        hide them.
        """
        self.catalog(())
        self.assertIsNone(mesh_gateways(self.queries, "dc2"))

    def test_emptyLater(self):
        """
        When another datacenter's catalog stops listing gateways, the result is empty only if the index has grown and
        ACLs hide no rows. Otherwise the federation state is used.
        """
        self.states(dc2=IN_STATE)
        for index, hidden, expected in ((5, False, IN_STATE), (6, True, IN_STATE), (6, False, ())):
            self.catalog(LISTED, 5)
            self.catalog((), index, hidden=hidden)
            self.assertEqual(mesh_gateways(self.queries, "dc2"), expected)

    def test_listedDatacenters(self):
        """A datacenter without gateways is listed if it is in the WAN pool, or has a federation state."""
        remote_mesh_gateways(self.queries)
        self.respond(reads.datacenters, "dc1", ["dc1", "dc2", "dc4"])
        self.catalog(LISTED)
        self.states(dc3=())
        self.assertEqual(remote_mesh_gateways(self.queries), {"dc2": LISTED, "dc3": (), "dc4": ()})

    def test_lacking(self):
        """
        L{lacks_mesh_gateways} is true only if neither the catalog nor the federation state has a gateway of the
        datacenter.
        """
        for listed, in_state, lacks in ((LISTED, (), False), ((), IN_STATE, False), ((), (), True)):
            self.catalog(listed, datacenter="dc1")
            self.states(dc1=in_state)
            self.assertEqual(lacks_mesh_gateways(self.queries, "dc1"), lacks)
