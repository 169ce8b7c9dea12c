"""The secret of a token is exchanged only while its peering is active."""

from unittest.mock import Mock

from msgspec.structs import replace
from twisted.internet.defer import Deferred, succeed
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.errors import PermissionDenied
from txconsul.leader.peering import tokens as peering_tokens
from txconsul.leader.peering.tokens import PeeringTokens
from txconsul.records.peer_stream import ExchangeSecretRequest
from txconsul.records.peering import GenerateTokenSecret, Peering, RemoteInfo, SecretsWriteRequest
from txconsul.state.store import Store

ID, SECRET, NEW_SECRET = (f"00000000-0000-4000-8000-{number:012}" for number in (1, 2, 3))


class EndedPeeringTests(SynchronousTestCase):
    """The peer has terminated a peering with an unused token."""

    def setUp(self):
        self.store = Store()
        secrets = SecretsWriteRequest(peer_id=ID, generate_token=GenerateTokenSecret(establishment_secret=SECRET))
        self.store.peerings.write(1, Peering(id=ID, name="two"), secrets)
        self.store.peerings.terminate(2, ID)

    def assertRefused(self):
        """Check that the token's secret is refused without a write."""
        peers = Mock(apply=lambda *_: self.fail("the secret was exchanged"))
        tokens = PeeringTokens(
            self.store, Mock(), Clock(), peers, RemoteInfo(), lambda: NEW_SECRET, has_mesh=True, has_port=True
        )
        request = ExchangeSecretRequest(peer_id=ID, establishment_secret=SECRET)
        self.failureResultOf(tokens.exchange_secret(request), PermissionDenied)

    def test_terminated(self):
        """The secret of an unused peering token is refused once the peering has been terminated."""
        self.assertRefused()

    def test_deleted(self):
        """The secret of an unused peering token is refused once the peering has been deleted."""
        self.store.peerings.delete(3, "two")
        self.assertRefused()


class SecondTokenTests(SynchronousTestCase):
    """An active peering is established again with another token."""

    def test_storedBeforeExchange(self):
        """The token's addresses are stored before the peer has accepted it only if gateways must learn them."""
        present = Peering(id=ID, name="one", peer_server_addresses=("a:1",))
        for address, gateways, writes in (("b:1", ("g:1",), 1), ("a:1", ("g:1",), 0), ("b:1", (), 0)):
            self.patch(peering_tokens, "dial_addresses", Mock(return_value=Mock(gateways=gateways)))
            tokens = PeeringTokens(Store(), Mock(), Clock(), Mock(), RemoteInfo(), str, has_mesh=True, has_port=True)
            tokens._write, tokens._exchange_with_peer = (Mock(return_value=succeed("")) for _ in range(2))
            exchange = tokens._exchange_again(present, replace(present, peer_server_addresses=(address,)), SECRET)
            self.successResultOf(Deferred.fromCoroutine(exchange))
            self.assertEqual(tokens._write.call_count, writes)
