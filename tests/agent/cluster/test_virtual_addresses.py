"""A proxy shows the virtual address of its own service, also after that was released."""

from tests import slow
from tests.clusters import MemoryClusterTestCase
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService
from txconsul.records.command import Command
from txconsul.records.operator.autopilot import SystemMetadataEntry, SystemMetadataRequest
from txconsul.records.operator.metadata_keys import IPV6_VIRTUAL_IPS_KEY
from txconsul.state.catalog.virtual_ips import TAG


@slow
class RemainingProxyTests(MemoryClusterTestCase):
    @property
    def server(self):
        return self.cluster.leader().agent.server

    def write(self, command, request):
        self.cluster.result(self.server.context.term.propose(command, request))

    def register(self, name, peer=""):
        """Register a service and its proxy."""
        proxy = {"kind": "connect-proxy", "proxy": ConnectProxyConfig(destination_service_name=name)}
        for id, fields in (name, {}), (f"{name}-proxy", proxy):
            service = NodeService(id=id, service=id, port=80, peer_name=peer, **fields)
            self.write(Command.REGISTER, RegisterRequest(node="n", address="10.1.1.1", service=service, peer_name=peer))

    def deregister(self, id, peer=""):
        self.write(Command.DEREGISTER, DeregisterRequest(node="n", service_id=id, peer_name=peer))

    def proxy(self, name, peer=""):
        return self.server.store.of_peer_for_reading(peer).catalog.service("n", f"{name}-proxy")

    def assertOwnAddresses(self, peer=""):
        shown = [self.proxy(name, peer).tagged_addresses[TAG].address for name in ("shop", "bank")]
        self.assertEqual(shown, [self.server.store.virtual_ips.of_service(name, peer) for name in ("shop", "bank")])
        self.assertNotEqual(*shown)

    def pass_address_on(self, peer=""):
        """Let C{bank} get the address that the proxy of C{shop} shows."""
        self.register("shop", peer)
        self.cluster.advance(3)
        self.deregister("shop", peer)
        self.register("bank", peer)

    def test_takenAddress(self):
        """A proxy gets a new address when another service has got the one that it shows."""
        self.start(seconds=5)
        self.pass_address_on()
        self.cluster.advance(3)
        self.assertOwnAddresses()

    def test_imported(self):
        """A proxy that is imported from a peer gets a new address too."""
        self.start(seconds=5)
        self.pass_address_on("East")
        self.cluster.advance(3)
        self.assertOwnAddresses("East")

    def test_newLeader(self):
        """A new leader corrects the addresses that the last one has left."""
        self.start(3, seconds=5)
        self.pass_address_on()
        self.cluster.leader().kill()
        self.cluster.advance(30)
        self.assertOwnAddresses()

    def test_addressThroughOtherProxy(self):
        """A proxy is corrected if another proxy has meanwhile got a new address for its service."""
        self.start(seconds=5)
        self.pass_address_on()
        proxy = ConnectProxyConfig(destination_service_name="shop")
        other = NodeService(id="other", service="other", kind="connect-proxy", port=81, proxy=proxy)
        self.write(Command.REGISTER, RegisterRequest(node="n", address="10.1.1.1", service=other))
        self.cluster.advance(3)
        self.assertOwnAddresses()

    def test_proxyFollowsItsService(self):
        """The address stays free if the proxy is deregistered a moment after its service."""
        self.start(seconds=5)
        self.register("shop")
        self.cluster.advance(3)
        self.deregister("shop")
        self.cluster.advance(0.5)
        self.deregister("shop-proxy")
        self.cluster.advance(3)
        self.assertEqual(self.server.store.virtual_ips.of_service("shop"), "")

    def test_otherForm(self):
        """A proxy that shows the IPv6 form of its address is not written again."""
        self.start(seconds=5)
        entry = SystemMetadataEntry(key=IPV6_VIRTUAL_IPS_KEY, value="true")
        self.write(Command.SYSTEM_METADATA, SystemMetadataRequest(op="upsert", entry=entry))
        self.register("shop")
        index = self.server.consensus.applied_index
        self.cluster.advance(3)
        self.assertEqual(self.proxy("shop").tagged_addresses[TAG].address, "2000::1")
        self.assertEqual(self.server.consensus.applied_index, index)
