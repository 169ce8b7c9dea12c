"""The decisions of L{VerifiedSource} in dc1, whose settings name dc0 as the primary."""

from __future__ import annotations

from types import SimpleNamespace

from twisted.internet.defer import Deferred, succeed
from twisted.trial.unittest import SynchronousTestCase

from tests.leader.roles import RoleLeader, identity, member
from txconsul.errors import InvalidRequest
from txconsul.leader import replication_sources
from txconsul.leader.cluster_identity import ClusterIdentity, SeenIdentity, own_identity
from txconsul.leader.replication import ReplicationLoss, ReplicationPaused
from txconsul.leader.replication_sources import CHECK_SECONDS, PROMOTION_SECONDS, ReplicationSources
from txconsul.records.operator.replication_sources import PendingDeletions
from txconsul.serf.messages import MemberStatus
from txconsul.state.descent import PRIMARY_KEY, stored_descent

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
        """The present primary is compared by its identity. It needs no newer descent."""
        leader = following("dc0", "o", origin="o")
        self.assert_follows(self.source(leader, identity("o", origin="o")))
        self.assert_pauses(self.source(leader, identity("p", origin="p")))

    def test_factsKept(self):
        """A fact that the primary does not show for a while still identifies it later."""
        leader = following("dc0", acls="1")
        self.assert_follows(self.source(leader, identity()))
        self.assert_pauses(self.source(leader, identity(acls="2")))

    def test_newerPrimary(self):
        """A primary with a newer descent replaces the stored one."""
        for leader in (following("dc9", "o"), RoleLeader().with_own_data()):
            self.assert_follows(self.source(leader, identity("oa")))
            self.assertEqual(leader.agreement.stored(), "dc0")

    def test_identityLeftBehind(self):
        """A stored identity does not make a datacenter the primary whose data are here."""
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
        """To accept a source of keys does not accept the primary."""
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
        """A datacenter keeps its list, whatever its role was."""
        for leader, descent in (
            (RoleLeader().with_own_data(), "o"),
            *[(following(primary, "oa", roots="r"), "oa") for primary in ("dc0", "dc1", "dc9")],
        ):
            source = self.hiding(leader.with_root(), roots="rs")
            for _ in range(2):
                self.assert_follows(source)
                self.assert_descent(leader, descent)

    def test_confirmed(self):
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
