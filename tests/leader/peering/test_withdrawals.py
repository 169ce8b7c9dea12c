"""A peer that has generated the token, and has missed the deletion of the peering, loses its imports."""

from tests import slow
from tests.clusters import MemoryClusterTestCase
from txconsul.leader.peering import withdrawals


@slow
class WithdrawalTests(MemoryClusterTestCase):
    """The importer has generated the token, and has an instance of the exporter's service."""

    def setUp(self):
        self.start(datacenters=("dc1", "dc2"), seconds=5)
        self.exporter, self.importer = self.cluster.servers
        self.establish(self.new_token())
        self.exporter.ask("PUT", "/v1/agent/service/register", {"Name": "db", "Port": 5432})
        services = [{"Name": "db", "Consumers": [{"Peer": "two"}]}]
        self.exporter.ask("PUT", "/v1/config", {"Kind": "exported-services", "Name": "default", "Services": services})
        self.cluster.until(self.imported, 10)

    def new_token(self):
        return self.importer.ask("POST", "/v1/peering/token", {"PeerName": "one"}).json()

    def establish(self, token):
        return self.exporter.ask("POST", "/v1/peering/establish", {"PeerName": "two", **token}).status

    def imported(self):
        return len(self.importer.ask("GET", "/v1/health/service/db?peer=one&consistent").json())

    def stored(self):
        return self.exporter.agent.context.store.peerings.withdrawals()[1]

    def delete_unnoticed(self):
        self.importer.kill()
        self.exporter.ask("DELETE", "/v1/peering/two")
        self.cluster.advance(10)
        self.assertEqual(self.exporter.ask("GET", "/v1/peerings").json(), [])

    def start_importer(self):
        self.importer.start()
        self.cluster.until(lambda: self.importer.leads)

    def test_peerWasDown(self):
        """The imports go soon after the peer's return, and the exporter then forgets the secret."""
        self.delete_unnoticed()
        self.start_importer()
        self.cluster.advance(30)
        self.assertEqual((self.imported(), self.stored()), (0, []))

    def test_newLeader(self):
        """A leader that has never had the stream goes on calling."""
        self.delete_unnoticed()
        self.exporter.kill()
        self.exporter.start()
        self.start_importer()
        self.cluster.advance(30)
        self.assertEqual(self.imported(), 0)

    def test_silentLink(self):
        """The imports also go if the termination was sent into a stream whose loss was not noticed yet."""
        self.cluster.part([self.exporter.name], [self.importer.name])
        self.exporter.ask("DELETE", "/v1/peering/two")
        self.importer.kill()
        self.cluster.mend()
        self.start_importer()
        self.cluster.advance(30)
        self.assertEqual(self.imported(), 0)

    def test_connected(self):
        """A connected peer shows the termination, and is not called again."""
        self.exporter.ask("DELETE", "/v1/peering/two")
        self.cluster.advance(10)
        self.assertEqual(
            (self.importer.ask("GET", "/v1/peering/one").json()["State"], self.stored()), ("TERMINATED", [])
        )

    def test_limitedTime(self):
        """The calls end after their time."""
        self.patch(withdrawals, "WITHDRAWAL_SECONDS", 30)
        self.delete_unnoticed()
        self.cluster.advance(25)
        self.start_importer()
        self.cluster.advance(70)
        self.assertEqual((self.imported(), self.stored()), (1, []))

    def test_newToken(self):
        """A token that the peer has generated before the withdrawal reaches it stays valid."""
        token = self.new_token()
        self.delete_unnoticed()
        self.start_importer()
        self.cluster.until(lambda: not self.imported(), 30)
        self.assertEqual(self.establish(token), 200)
        self.cluster.until(self.imported, 10)

    def test_newPeering(self):
        """A new peering of the same name keeps its imports, if it is established before the withdrawal arrives."""
        self.delete_unnoticed()
        self.cluster.advance(60)
        self.start_importer()
        self.assertEqual(self.establish(self.new_token()), 200)
        for _ in range(80):
            self.assertEqual(self.imported(), 1)
            self.cluster.advance(1)

    def test_failedDeletion(self):
        """A withdrawal whose deletion was not committed has no effect."""
        peers = self.exporter.agent.context.peering
        self.cluster.result(peers.prepare_withdrawal(self.exporter.agent.context.store.peerings.by_name("two")))
        for _ in range(200):
            self.cluster.advance(0.05)
            self.assertEqual(self.imported(), 1)

    def test_usedToken(self):
        """A refused attempt to peer again does not end the withdrawal."""
        token = self.new_token()
        self.delete_unnoticed()
        self.assertEqual(self.establish(token), 500)
        self.start_importer()
        self.cluster.advance(40)
        self.assertEqual(self.imported(), 0)
