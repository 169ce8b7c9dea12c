"""A datacenter gets another primary, which may have older data."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.secured import acl, ask
from tests.leader.roles import RoleLeader, identity
from tests.leader.sources import CONFIRM, DEFAULTS, DENY, NO_MESH, SourceTestCase
from txconsul.api.methods.operator import cluster
from txconsul.leader.takeover import PrimaryAgreement
from txconsul.state.descent import extends, stored_descent
from txconsul.testing import MemoryCluster

WEB, DB = "config/service-defaults/web", "config/service-intentions/db"


class ListTests(SynchronousTestCase):
    def test_extends(self):
        """
        C{extends} is true for a longer list with the same start, and false for an equal, shorter or different one. It
        is C{None} if the other list is empty or its start was assigned later.
        """
        for other, expected in (
            ("o a b", True),
            ("o a", False),
            ("o", False),
            ("o b c", False),
            ("p a b", False),
            ("assigned-p", None),
            ("", None),
        ):
            self.assertIs(extends(tuple(other.split()), ("o", "a")), expected, other)

    def test_ownUnknown(self):
        """C{extends} returns C{None} if the datacenter's own list is empty."""
        self.assertIsNone(extends(("o",), ()))

    def test_sameUnrecordedStart(self):
        """Lists with the same unrecorded start can be compared."""
        self.assertTrue(extends(("assigned-o", "a"), ("assigned-o",)))

    def test_stored(self):
        """Without a stored list, only a primary's origin starts one."""
        for leader, expected in (
            (RoleLeader(), ()),
            (RoleLeader().with_own_data(), ("o",)),
            (RoleLeader().with_own_data().with_primary("dc1"), ("assigned-o",)),
            (RoleLeader().with_own_data().with_primary("dc0"), ()),
            (RoleLeader().with_own_data().with_primary("dc0", identity("pa")), ("p", "a")),
        ):
            self.assertEqual(stored_descent(leader.store, "dc1"), expected)


@slow
class NewPrimaryTests(SourceTestCase):
    def begin(self, count=2, **keys):
        """Start so many datacenters with one entry, and return their servers."""
        keys |= {"primary_datacenter": "dc1"}
        self.cluster = MemoryCluster(datacenters=("dc1", "dc2", "dc3")[:count], configuration=keys)
        self.addCleanup(self.cluster.start().stop)
        self.cluster.advance(8)
        self.primary, self.secondary = self.cluster.servers[:2]
        self.put(self.primary, "config", DEFAULTS)
        self.cluster.advance(5)
        return self.cluster.servers

    def set_primary(self, name, *servers):
        for server in servers:
            server.kill()
            server.configuration["primary_datacenter"] = name
            server.configuration["retry_join_wan"] = [other.name for other in self.cluster.servers]
            server.start()
            self.cluster.advance(12)

    def statuses(self, path):
        return [ask(server, "GET", path).status for server in self.cluster.servers]

    def without_lists(self):
        self.patch(cluster, "stored_descent", lambda store, datacenter: ())

    def test_revokedToken(self):
        """When a promotion is undone, a token stays deleted in each datacenter until that one confirms."""
        _, two, three = self.begin(3, acl=acl(enable_token_replication=True))
        token = f"acl/token/{self.put(two, 'acl/token', {}).json()['AccessorID']}"
        self.set_primary("dc2", two, three)
        ask(three, "DELETE", token)
        self.set_primary("dc1", two, three)
        self.assertEqual(self.statuses(token), [200, 403, 403])
        self.put(three, CONFIRM)
        self.cluster.advance(10)
        self.assertEqual(self.statuses(token), [200, 403, 200])

    def test_unusedPromotion(self):
        """A promotion without writes is undone without a pause, although the old primary has new records."""
        one, two = self.begin()
        self.set_primary("dc2", two)
        self.put(one, "config", DENY)
        self.set_primary("dc1", two)
        self.assertEqual((self.statuses(DB), self.lines("paused")), ([200, 200], []))

    def test_promotedBack(self):
        """An orderly promotion back does not pause, also where the promotion before it was missed."""
        one, two, _ = self.begin(3, **NO_MESH)
        self.set_primary("dc2", two, one)
        self.set_primary("dc1", one)
        ask(one, "DELETE", WEB)
        self.set_primary("dc1", two)
        self.assertEqual((self.statuses(WEB), self.lines("paused")), ([404] * 3, []))

    def test_followedBeforePromotion(self):
        """A datacenter learns of a promotion that changes no record, so its own later one counts as newer."""
        one, two = self.begin(**NO_MESH)
        self.set_primary("dc2", one, two)
        self.set_primary("dc1", one)
        ask(one, "DELETE", WEB)
        self.set_primary("dc1", two)
        self.assertEqual((self.statuses(WEB), self.lines("paused")), ([404] * 2, []))

    def test_promotionPassedOn(self):
        """A datacenter that has learned of a promotion from the old primary follows the new one without a pause."""
        one, two, three = self.begin(3, **NO_MESH)
        self.set_primary("dc3", three, one)
        two.kill()
        ask(three, "DELETE", WEB)
        self.set_primary("dc3", two)
        self.assertEqual((self.statuses(WEB), self.lines("paused")), ([404] * 3, []))

    def test_undoneWithoutList(self):
        """A promoted datacenter also keeps its writes if the old primary reports no list."""
        self.without_lists()
        _, two = self.begin()
        self.set_primary("dc2", two)
        self.put(two, "config", DENY)
        self.set_primary("dc1", two)
        self.assertEqual((self.statuses(DB), self.paused()), ([404, 200], ["dc1"]))

    def test_unrecordedPromotion(self):
        """The others follow a datacenter that an earlier release has promoted."""

        async def store_nothing(agreement, id):
            pass

        self.patch(PrimaryAgreement, "store_promotion", store_nothing)
        one, two, three = self.begin(3)
        self.set_primary("dc2", two)
        ask(two, "DELETE", WEB)
        self.set_primary("dc2", one, three)
        self.assertEqual((self.statuses(WEB), self.lines("paused")), ([404] * 3, []))

    def assert_pauses_for_empty_primary(self, **keys):
        _, two, three = self.begin(3, **keys)
        three.configuration["primary_datacenter"] = "dc3"
        self.wipe(three, same_id=True)
        self.set_primary("dc3", two)
        self.assertEqual((self.has(WEB), self.paused()), (True, ["dc3"]))

    def test_emptyPrimary(self):
        """An empty primary with another name pauses replication, even without ACLs and a mesh."""
        self.assert_pauses_for_empty_primary(**NO_MESH)

    def test_emptyPrimaryWithoutList(self):
        """Replication pauses for an empty primary that reports no list of promotions but has different CA roots."""
        self.without_lists()
        self.assert_pauses_for_empty_primary()

    def test_refusedToken(self):
        """Replication pauses for a wiped new primary that refuses the replication token."""
        _, two, three = self.begin(3, acl=acl(enable_token_replication=True), **NO_MESH)
        three.configuration |= {"primary_datacenter": "dc3", "acl": acl(tokens={})}
        self.wipe(three, same_id=True)
        self.set_primary("dc3", two)
        self.assertEqual(self.paused(), ["dc3"])
