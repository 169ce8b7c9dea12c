"""Cluster peerings, and the separate catalogs of imported services."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.state.driving import Driven
from txconsul.errors import InvalidRequest
from txconsul.language.go.time import pack_time
from txconsul.records.catalog.services import NodeService, ServiceConnect
from txconsul.records.command import Command
from txconsul.records.peering import (
    DELETING,
    ESTABLISHING,
    PENDING,
    TERMINATED,
    EstablishSecret,
    ExchangeSecret,
    GenerateTokenSecret,
    Peering,
    PeeringDeleteRequest,
    PeeringTerminateByIDRequest,
    PeeringTrustBundle,
    PeeringTrustBundleDeleteRequest,
    PeeringTrustBundleWriteRequest,
    PeeringWriteRequest,
    PromotePendingSecret,
    SecretsWriteRequest,
)
from txconsul.state.db.watches import peer_key, service, table
from txconsul.state.store import DELETED_PEERS_KEPT

ONE, TWO = "11111111-aaaa-4aaa-8aaa-000000000001", "11111111-aaaa-4aaa-8aaa-000000000002"
THEN = pack_time(1_700_000_000_000_000_000)


class Peered(Driven):
    """A state with commands for peerings."""

    def peering(self, name: str = "east", id: str = ONE, secrets: Any = None, **fields: Any) -> Any:
        """Write a peering, and return the error if it is refused."""
        request = PeeringWriteRequest(peering=Peering(id=id, name=name, **fields), secrets_request=secrets)
        return self.apply(Command.PEERING_WRITE, request)

    def secret(self, **what: Any) -> Any:
        """Change the secrets of the first peering."""
        return self.apply(Command.PEERING_SECRETS_WRITE, SecretsWriteRequest(peer_id=ONE, **what))


class PeeringTests(SynchronousTestCase):
    """The peerings in the state."""

    def setUp(self) -> None:
        """Create an empty state."""
        self.it = Peered()

    def refused(self, result: Any, words: str) -> None:
        """Check that the command was refused with this text."""
        self.assertIsInstance(result, InvalidRequest)
        self.assertIn(words, str(result))

    def test_written(self) -> None:
        """
        A new peering is pending, and is found by name or ID in any case. A later write that has no state keeps the
        stored state. Writes raise the index and wake the table's watch.
        """
        it, peerings = self.it, self.it.store.peerings
        woken = it.watch(table("peering"))
        self.assertIsNone(it.peering(meta={"a": "b"}))
        found: Any = peerings.by_name("EAST")
        self.assertEqual((found.state, found.create_index, found.modify_index), (PENDING, 1, 1))
        it.peering(state=ESTABLISHING)
        it.peering(meta={"c": "d"})
        found = peerings.get(ONE.upper())
        self.assertEqual(
            (found.state, found.meta, found.create_index, found.modify_index), (ESTABLISHING, {"c": "d"}, 1, 3)
        )
        self.assertEqual((len(woken), peerings.index, [one.name for one in peerings.all()]), (1, 3, ["east"]))

    def test_clashes(self) -> None:
        """
        Writing a peering is refused if its name is empty, its name or ID is taken, it changes from accepting to
        dialing, its state and deletion time do not match, or it is new and already marked for deletion.
        """
        it = self.it
        it.peering()
        self.refused(it.peering(id=TWO), 'already exists with the name "east"')
        self.refused(it.peering(name="west"), "already exists with the ID")
        self.refused(it.peering(peer_server_addresses=("a:1",)), "dialing mode from false to true")
        self.refused(it.peering(name="new", id=TWO, state=DELETING), "Missing deletion time")
        self.refused(it.peering(name="new", id=TWO, state=DELETING, deleted_at=THEN), "marked for deletion")
        self.refused(it.peering(deleted_at=THEN), "Unexpected state")
        self.refused(it.peering(name=""), "Missing Peering Name")

    def test_ends(self) -> None:
        """
        A peering can be deleted only after it was marked for deletion, which removes its secrets and refuses further
        writes. A peering that is terminated instead stays stored, but is not active.
        """
        it, peerings = self.it, self.it.store.peerings
        it.peering(
            secrets=SecretsWriteRequest(peer_id=ONE, generate_token=GenerateTokenSecret(establishment_secret="s"))
        )
        delete = PeeringDeleteRequest(name="east")
        self.refused(it.apply(Command.PEERING_DELETE, delete), "without first marking")
        self.assertTrue(peerings.is_secret("s"))
        it.peering(state=DELETING, deleted_at=THEN)
        self.assertFalse(peerings.is_secret("s"))
        self.refused(it.peering(), "marked for deletion")
        bundle = PeeringTrustBundleWriteRequest(peering_trust_bundle=PeeringTrustBundle(peer_name="east"))
        self.refused(it.apply(Command.PEERING_TRUST_BUNDLE_WRITE, bundle), "marked for deletion")
        it.apply(Command.PEERING_DELETE, delete)
        self.assertEqual(peerings.all(), [])
        it.peering()
        it.apply(Command.PEERING_TERMINATE_BY_ID, PeeringTerminateByIDRequest(id=ONE))
        found: Any = peerings.by_name("east")
        self.assertEqual((found.state, found.is_active), (TERMINATED, False))

    def test_trust(self) -> None:
        """The trust bundle is stored separately and in the peering."""
        it, peerings = self.it, self.it.store.peerings
        bundle = PeeringTrustBundle(peer_name="east", trust_domain="t", root_pems=("PEM", "PEM\n"))
        request = PeeringTrustBundleWriteRequest(peering_trust_bundle=bundle)
        self.refused(it.apply(Command.PEERING_TRUST_BUNDLE_WRITE, request), "unknown peering east")
        it.peering()
        it.apply(Command.PEERING_TRUST_BUNDLE_WRITE, request)
        found: Any = peerings.by_name("east")
        self.assertEqual(found.peer_ca_pems, ("PEM\n", "PEM\n"))
        known: Any = peerings.trust_bundle("East")
        self.assertEqual((known.trust_domain, known.create_index), ("t", 3))
        it.apply(Command.PEERING_TRUST_BUNDLE_DELETE, PeeringTrustBundleDeleteRequest(name="east"))
        self.assertIsNone(peerings.trust_bundle("east"))

    def test_secretsOfWhoIsDialled(self) -> None:
        """
        The establishment secret of a token is exchanged once for a stream secret, which is valid from its first use.
        """
        it = self.it
        self.refused(it.secret(generate_token=GenerateTokenSecret(establishment_secret="a")), "unknown peering")
        it.peering()
        for secret in ("a", "b"):  # the second token replaces the first one
            self.assertIsNone(it.secret(generate_token=GenerateTokenSecret(establishment_secret=secret)))
        self.refused(it.secret(generate_token=GenerateTokenSecret(establishment_secret="b")), "already in use")
        exchange = lambda old, new: it.secret(  # noqa: E731
            exchange_secret=ExchangeSecret(establishment_secret=old, pending_stream_secret=new)
        )
        self.refused(exchange("a", "c"), "invalid establishment secret")
        self.assertIsNone(exchange("b", "c"))
        self.refused(exchange("b", "d"), "already established")
        self.refused(it.secret(promote_pending=PromotePendingSecret(active_stream_secret="x")), "invalid pending")
        self.assertIsNone(it.secret(promote_pending=PromotePendingSecret(active_stream_secret="c")))
        self.assertEqual(it.store.peerings.secrets(ONE).ids, ("c",))
        self.refused(it.secret(establish=EstablishSecret(active_stream_secret="e")), "should not have called")
        self.refused(it.secret(), "unexpected request type")

    def test_secretsOfWhoDials(self) -> None:
        """
        A peering that dials its peer stores the stream secret that it is given, and refuses the secret of a new token.
        """
        self.it.peering(peer_server_addresses=("a:1",))
        self.assertIsNone(self.it.secret(establish=EstablishSecret(active_stream_secret="e")))
        self.assertEqual(self.it.store.peerings.secrets(ONE).ids, ("e",))
        self.refused(self.it.secret(generate_token=GenerateTokenSecret(establishment_secret="a")), "dialing peer")


class ImportedTests(SynchronousTestCase):
    """The catalog of an imported peer."""

    def test_apart(self) -> None:
        """
        A service that is imported from a peer is separate from a local one with the same node and name: each has its
        own instances, index, watches and virtual IP, and removing the imported one keeps the local one.
        """
        it = Driven()
        it.switch_virtual_ips_on()
        ours, theirs = it.watch(service("web")), it.watch(peer_key("east", service("web")))
        here = NodeService(id="web1", service="web", port=80, connect=ServiceConnect(native=True))
        there = NodeService(id="web1", service="web", port=81, connect=ServiceConnect(native=True), peer_name="East")
        it.register("n1", service=here)
        self.assertEqual((len(ours), len(theirs)), (1, 0))
        it.register("n1", service=there, peer_name="East", address="10.9.9.9")
        self.assertEqual((len(ours), len(theirs)), (1, 1))
        for store, port, index in ((it.store, 80, 2), (it.store.of_peer("EAST"), 81, 3)):
            found_index, found = store.catalog.check_service_nodes("web")
            self.assertEqual([one.service.port for one in found if one.service], [port])
            self.assertEqual(found_index, index)
        self.assertEqual(len({it.store.virtual_ips.of_service("web", peer) for peer in ("", "east")}), 2)
        self.assertEqual([row.name for row in it.store.of_peer("east").listings.services.rows()], ["web"])
        it.deregister("n1", peer_name="East")
        self.assertEqual(it.store.of_peer("east").listings.services.rows(), [])
        self.assertEqual(len(it.store.catalog.check_service_nodes("web")[1]), 1)
        self.assertEqual(it.store.virtual_ips.of_service("web", "east"), "")
        self.assertEqual(it.store.index, it.index)

    def test_deletedPeers(self) -> None:
        """
        Only the last C{DELETED_PEERS_KEPT} deleted peerings keep their empty catalogs, with their indexes. The catalog
        of a deleted peering that still has a node is not dropped.
        """
        it = Peered()
        it.switch_virtual_ips_on()
        names = [f"peer{number}" for number in range(DELETED_PEERS_KEPT + 3)]
        for empty, name in enumerate(names):
            it.peering(name)
            it.register("n1", peer_name=name)
            if name != names[0]:
                it.deregister("n1", peer_name=name)
            it.peering(name, state=DELETING, deleted_at=THEN)
            it.apply(Command.PEERING_DELETE, PeeringDeleteRequest(name=name))
            self.assertEqual(len(it.store.tables.imported), 1 + min(empty, DELETED_PEERS_KEPT))
        self.assertEqual([*it.store.tables.imported], [names[0], *names[3:]])
        self.assertEqual(it.store.of_peer_for_reading(names[-1]).catalog.nodes(), (it.index - 2, []))
        it.register("n1", service=NodeService(id="web", service="web", connect=ServiceConnect(native=True)))
        self.assertNotEqual(it.store.virtual_ips.of_service("web"), "")

    def test_refused(self) -> None:
        """Registering a peer's service on a local node is refused, and adds no node to the peer's catalog."""
        it = Driven()
        lost = NodeService(id="web1", service="web", peer_name="east")
        self.assertIsInstance(it.register("n1", service=lost, peer_name=""), InvalidRequest)
        self.assertEqual(it.store.of_peer("east").catalog.nodes(), (1, []))
