"""The decisions of L{VerifiedSource} in dc1, whose settings name dc0 as the primary."""

from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
from twisted.internet.defer import Deferred, succeed
from twisted.trial.unittest import SynchronousTestCase

from tests.door.guarded import an_id
from tests.leader.roles import RoleLeader, identity, member
from txconsul.errors import InvalidRequest
from txconsul.leader import replication_sources
from txconsul.leader.cluster_identity import ClusterIdentity, SeenIdentity, own_identity
from txconsul.leader.replication import ReplicationLoss, ReplicationPaused
from txconsul.leader.replication_sources import CHECK_SECONDS, PROMOTION_SECONDS, ReplicationSources
from txconsul.leader.replicator import Replicator
from txconsul.records.acl.objects import ACLToken, ACLTokenBatchSetRequest
from txconsul.records.command import Command
from txconsul.records.operator.metadata_keys import IDENTITY_KEYS, PRIMARY_KEY
from txconsul.records.operator.replication_sources import PendingDeletions
from txconsul.serf.messages import MemberStatus
from txconsul.state.descent import promoted_without, promotion_id, stored_descent

REFUSED = {"servers": "Permission denied"}


def following(datacenter, descent="", **fields):
    return RoleLeader().with_primary(datacenter, identity(descent, **fields))


class VerifyingTestCase(SynchronousTestCase):
    """
    @ivar reads: how often the identity of the source was read.
    @ivar diverged_at: the argument with which the losses were counted.
    """

    def source(self, leader, seen, errors=(), datacenter="dc0", losses=(("keys", 1),)):
        """Return a source that shows an identity, with one replication for each loss."""

        async def read_identity(ask, datacenter, token, is_primary):
            self.reads += 1
            return SeenIdentity(seen, dict(errors))

        self.patch(replication_sources, "read_identity", read_identity)
        self.reads, self.sources = 0, ReplicationSources(leader.context, list, leader.agreement)
        for loss in losses:
            self.sources.add(self.replication(datacenter, ReplicationLoss(*loss)))
        return self.sources.of(datacenter)

    def replication(self, datacenter, loss):
        async def count(diverged_at):
            self.diverged_at = diverged_at
            return loss

        return SimpleNamespace(datacenter=datacenter, loss=count, pending_deletions=lambda: succeed(PendingDeletions()))

    def assert_follows(self, source):
        self.successResultOf(source.before_query(0))

    def assert_pauses(self, source):
        self.failureResultOf(source.before_query(0), ReplicationPaused)


class AcceptanceTests(VerifyingTestCase):
    def test_presentPrimary(self):
        """Replication follows the current primary while it shows the stored origin, and pauses if it shows another."""
        leader = following("dc0", "o", origin="o")
        self.assert_follows(self.source(leader, identity("o", origin="o")))
        self.assert_pauses(self.source(leader, identity("p", origin="p")))

    def test_factsKept(self):
        """
        Replication follows a primary that shows no ACL identity, and still pauses if it later shows a different one
        than that stored.
        """
        leader = following("dc0", acls="1")
        self.assert_follows(self.source(leader, identity()))
        self.assert_pauses(self.source(leader, identity(acls="2")))

    def test_nothingToConfirm(self):
        """The confirmation of a source that is followed announces no deletions."""
        source = self.source(following("dc0", "oa"), identity("oa"))
        self.assertEqual(self.successResultOf(source.confirm(dry_run=True)).deletions, ())

    def test_otherPromoted(self):
        """Only the promoted datacenter protects its keys from the former primary."""
        store = following("dc0", "oa").with_metadata(PRIMARY_KEY, "dc2").store
        self.assertEqual([name for name in ("dc1", "dc2") if promoted_without(store, name, "dc0")], ["dc2"])

    def test_newerPrimary(self):
        """A primary with a newer descent replaces the stored one."""
        for leader in (following("dc9", "o"), RoleLeader().with_own_data()):
            self.assert_follows(self.source(leader, identity("oa")))
            self.assertEqual(leader.agreement.stored(), "dc0")

    def test_promotionPassedOn(self):
        """The same descent is enough only if it ends with the promotion of the new primary."""
        promoted, other = (("o", promotion_id("a", name, 0)) for name in ("dc0", "dc8"))
        self.assert_follows(self.source(following("dc9", promoted), identity(promoted)))
        self.assert_pauses(self.source(following("dc9", promoted), identity("o")))
        self.assert_pauses(self.source(following("dc9", other), identity(other)))

    def test_newServersOfPrimary(self):
        """The present primary is recognized by its ACLs, also as a source of keys."""
        self.assert_follows(self.source(following("dc0", acls="1"), identity(servers=("b",), acls="1")))

    def test_identityLeftBehind(self):
        """
        Replication pauses for a new primary with no newer descent, even if its identity is stored from an earlier time.
        """
        for leader in (following("dc9", "oa"), RoleLeader().with_own_data()):
            self.assert_pauses(self.source(leader.with_identity("dc0", identity("o")), identity("o")))

    def test_noIdentityYet(self):
        """A secondary without a stored identity compares the roots that it has copied."""
        leader = RoleLeader().with_primary("dc0").with_root()
        self.assert_pauses(self.source(leader, identity(roots="s")))
        self.assert_follows(self.source(leader, identity(roots="r")))

    def test_activeTrustDomain(self):
        """The own trust domain is that of the active root."""
        leader = RoleLeader().with_root("q", "former", active=False).with_root()
        self.assertEqual(own_identity(leader.store).trust_domain, "t.consul")

    def test_hiddenDescent(self):
        """A new primary that shows no descent pauses only if it refuses the token, and there is one to compare."""
        self.assert_pauses(self.source(following("dc9", "o"), ClusterIdentity(), REFUSED))
        self.assert_follows(self.source(following("dc9", "o"), identity()))
        self.assert_follows(self.source(following("dc9"), ClusterIdentity(), REFUSED))

    def test_votersDisagree(self):
        """Not even an operator can make a secondary of a datacenter that a voter still treats as the primary."""
        leader = RoleLeader().with_own_data()
        leader.voter.primary_datacenter = "dc1"
        self.failureResultOf(self.source(leader, identity("p")).confirm(dry_run=False), InvalidRequest)
        self.assertEqual(leader.agreement.stored(), "")

    def test_sourceOfKeys(self):
        """Following another datacenter as a source of keys does not store any datacenter as the accepted primary."""
        leader = RoleLeader().with_own_data()
        self.assert_follows(self.source(leader, identity("p"), datacenter="dc5"))
        self.assertEqual(leader.agreement.stored(), "")

    def test_keysWhileVotersDisagree(self):
        """A source of keys does not wait until the voters agree on the primary."""
        leader = RoleLeader().with_own_data()
        leader.voter.primary_datacenter = "dc1"
        self.assert_follows(self.source(leader, identity("p"), datacenter="dc5"))

    def test_nothingNew(self):
        """A check that learns nothing writes nothing."""
        leader = following("dc0", "o")
        written = leader.consensus.last_index
        self.assert_follows(self.source(leader, identity("o")))
        self.assert_follows(self.source(leader, ClusterIdentity(), REFUSED, datacenter="dc5"))
        self.assertEqual(leader.consensus.last_index, written)


class HiddenDescentTests(VerifyingTestCase):
    """The list of promotions that is stored while the token may not read that of the primary."""

    def hiding(self, leader, losses=(), **facts):
        return self.source(leader, identity(servers=(), **facts), REFUSED, losses=losses)

    def assert_descent(self, leader, descent):
        self.assertEqual((leader.agreement.stored(), stored_descent(leader.store, "dc1")), ("dc0", tuple(descent)))

    def test_followed(self):
        """
        A datacenter that follows a primary which hides its descent keeps its own descent list, whatever its role was.
        """
        for leader, descent in (
            (RoleLeader().with_own_data(), "o"),
            *[(following(primary, "oa", roots="r"), "oa") for primary in ("dc0", "dc1", "dc9")],
        ):
            source = self.hiding(leader.with_root(), roots="rs")
            for _ in range(2):
                self.assert_follows(source)
                self.assert_descent(leader, descent)

    def test_confirmed(self):
        """A datacenter keeps its descent list after an operator confirms a primary that hides its own."""
        leader = following("dc9", "oa")
        self.successResultOf(self.hiding(leader).confirm(dry_run=False))
        self.assert_descent(leader, "oa")

    def test_overlappingChecks(self):
        """A check that ends after another has accepted the primary keeps the list too."""
        leader, loss = following("dc9", "oa"), Deferred()
        source = self.hiding(leader, losses=[("keys", 0)])
        results = [succeed(ReplicationLoss("keys", 0)), loss]
        source.replications[0].loss = lambda diverged_at: results.pop()
        first = Deferred.fromCoroutine(source.before_query(0))
        self.assert_follows(source)
        loss.callback(ReplicationLoss("keys", 0))
        self.successResultOf(first)
        self.assert_descent(leader, "oa")

    def test_readableLater(self):
        """A datacenter adopts the primary's descent list once the primary, which hid it at first, shows it."""
        leader = following("dc9", "o")
        self.assert_follows(self.hiding(leader))
        self.assert_follows(self.source(leader, identity("oa")))
        self.assert_descent(leader, "oa")

    def test_primaryWithoutList(self):
        """The list is dropped if the new primary shows that it has none, as Consul does."""
        leader = following("dc9", "o")
        self.assert_follows(self.source(leader, identity()))
        self.assert_descent(leader, "")

    def test_otherCluster(self):
        """The list is dropped for a cluster that is known to have other data."""
        for leader in (following("dc9", "o").with_root(cluster="u"), following("dc0", "o", acls="1")):
            self.assert_follows(self.hiding(leader, roots="s", acls="2"))
            self.assert_descent(leader, "")


class LossTests(VerifyingTestCase):
    def divergence(self, leader, seen):
        """Return the index after which deletions here count as a loss."""
        self.assert_pauses(self.source(leader, seen))
        return self.diverged_at

    def test_sinceAcceptance(self):
        """Deletions count since the last change of the primary, if the new one has not seen what followed it."""
        for leader, seen in (
            (following("dc9", "oa"), identity("o")),
            (following("dc1", "oa"), identity("oa")),
            (following("dc1", "oa").with_root(active=False).with_root("s"), identity(roots="r")),
        ):
            accepted = leader.store.tables.metadata.rows[PRIMARY_KEY].modify_index
            self.assertEqual(self.divergence(leader, seen), accepted, seen)

    def test_twoPromotionsMissed(self):
        """All deletions count if the new primary has missed an earlier promotion too."""
        self.assertEqual(self.divergence(following("dc9", "oab"), identity("o")), 0)

    def test_notDiverged(self):
        """No deletion counts against a primary that has missed nothing, is unrelated, or has the present name."""
        for leader, seen in (
            (following("dc9", "oa"), identity("oa")),
            (following("dc1", "oa").with_root(), identity(roots="rs")),
            (following("dc9", "oa"), identity("p")),
            (following("dc0", "oa", origin="1"), identity("o", origin="2")),
        ):
            self.assertIsNone(self.divergence(leader, seen), seen)

    def test_nothingLost(self):
        """An unknown cluster is followed if no replication loses a record."""
        self.assert_follows(self.source(following("dc9", "o"), identity("p"), losses=[("keys", 0)]))

    def test_described(self):
        """The operator sees each loss, and why one is uncertain."""
        source = self.source(RoleLeader().with_own_data(), identity("p"), losses=[("keys", 1), ("roles", 2, "denied")])
        self.assertEqual(
            self.successResultOf(source.confirm(dry_run=True)).own_losses,
            "1 of its keys, up to 2 of its roles (they cannot be compared: denied)",
        )


class PromotedSourceOfKeysTests(VerifyingTestCase):
    """Keys were copied from a dc0 with the origin C{k}. Now a dc0 is the primary, with a newer descent."""

    def promoted(self, leader, origin, **options):
        leader.with_metadata(f"{IDENTITY_KEYS}keys/dc0", msgspec.json.encode(identity(origin="k")).decode())
        return self.source(leader, identity(("o", promotion_id("a", "dc0", 5)), origin=origin), **options)

    def confirm(self, source):
        return self.successResultOf(Deferred.fromCoroutine(source.confirm(False)))

    def test_rebuilt(self):
        """The copied keys follow only the cluster from which they are."""
        self.assert_follows(self.promoted(following("dc9", "o"), "k"))
        self.assert_pauses(self.promoted(following("dc9", "o"), "other"))

    def test_noKeysAnyMore(self):
        """If only other records are replicated now, there is nothing to confirm."""
        source = self.promoted(following("dc9", "o"), "other", losses=())
        source.replications.append(Mock(spec=Replicator))
        self.assertFalse(self.confirm(source).paused)

    def with_token(self, leader):
        token = ACLToken(accessor_id=an_id(1), secret_id="secret")
        leader.context.propose(Command.ACL_TOKEN_SET, ACLTokenBatchSetRequest(tokens=(token,)))
        return leader

    def test_tokensNotGivenUp(self):
        """A confirmation that concerns only keys does not give up the tokens that the primary never had."""
        source = self.promoted(self.with_token(RoleLeader().with_own_data()), "other")
        self.assertEqual((self.confirm(source).paused, source.shared_until()), (True, 5))

    def test_tokensGivenUp(self):
        """The confirmation of an unrelated primary gives up all tokens only if it has counted them as a loss."""
        for leader, gives_up in ((RoleLeader().with_own_data(), True), (following("dc9", "o"), False)):
            source = self.source(self.with_token(leader), identity("p"))
            self.confirm(source)
            self.assertEqual(source.shared_until() > 0, gives_up)


class GossipTests(VerifyingTestCase):
    def reads_with(self, leader, server):
        """Return how often the identity is read when a server is in the WAN pool."""
        self.source(leader, identity())
        leader.wan.append(server)
        self.sources.startService()
        return self.reads

    def test_newServer(self):
        """Only a new, living server of the source is a reason to read its identity again."""
        for server, reads in (
            (member("b", "dc0", "dc0"), 1),
            (member("a", "dc0", "dc0"), 0),
            (member("b", "dc5", "dc0"), 0),
            (member("b", "dc0", "dc0", MemberStatus.FAILED), 0),
        ):
            self.assertEqual(self.reads_with(following("dc0"), server), reads, server)

    def test_betterFacts(self):
        """A new server does not matter if the source is known by more than its servers."""
        for fact in ("origin", "acls", "roots"):
            self.assertEqual(self.reads_with(following("dc0", **{fact: "1"}), member("b", "dc0", "dc0")), 0, fact)

    def test_expectedPromotion(self):
        """After the primary's servers have named another one, its identity is read for a limited time."""
        leader = following("dc0", origin="1")
        self.reads_with(leader, member("a", "dc0", "dc9"))
        leader.wan.clear()
        leader.clock.pump([CHECK_SECONDS] * 100)
        self.assertEqual(self.reads, PROMOTION_SECONDS / CHECK_SECONDS)

    def test_notAcceptedByGossip(self):
        """A change in gossip does not start the check that would accept a new primary."""
        self.assertEqual(self.reads_with(following("dc9"), member("a", "dc0", "dc9")), 0)
