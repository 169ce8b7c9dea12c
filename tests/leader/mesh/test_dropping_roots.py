"""When a leader refuses to replace the CA's key or to drop old roots, and which other datacenters it names."""

from random import Random
from unittest.mock import AsyncMock, Mock

from msgspec.structs import replace
from twisted.internet.defer import Deferred, succeed
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from tests.leader.mesh.two_authorities import TwoAuthoritiesTestCase
from txconsul.api.methods.mesh.ca_rotation import KeyNotReplaced, RootsNotDropped
from txconsul.connect.ca.root_records import active_closing_mark, distrust_obstacle
from txconsul.connect.ca.signing import new_key
from txconsul.errors import Unavailable
from txconsul.leader.mesh import root_distribution
from txconsul.leader.mesh.root_distribution import RootDistribution
from txconsul.records.mesh.ca import CARoot
from txconsul.records.mesh.closing_mark import closing_mark, with_closing_mark
from txconsul.records.secure.cluster import ForgottenDatacenter
from txconsul.serf.messages import MemberStatus


class RefusalTests(TwoAuthoritiesTestCase):
    def setUp(self):
        super().setUp()
        self.state = self.first._state

    def old_and_active(self):
        """Replace the primary's key, and return both roots."""
        self.successResultOf(self.first.replace_key())
        return sorted(self.state.roots(), key=lambda root: root.active)

    def test_noRoot(self):
        """A CA without a root has an obstacle to a drop."""
        self.assertEqual(distrust_obstacle([]), "the CA has no root yet")

    def test_dropWithoutRoot(self):
        """A drop before the CA has a root is refused."""
        self.patch(self.state, "active_root", lambda: None)
        self.failureResultOf(self.first.distrust("", 1), RootsNotDropped)

    def test_announcedRoot(self):
        """The root that a new primary has only announced is not dropped as an old one."""
        other, active = self.old_and_active()
        self.assertIn("not active yet", distrust_obstacle([replace(other, signing_key_id=""), active]))

    def test_sharedIssuer(self):
        """An old root is not dropped if the active one comes with its certificate, as the roots of Vault may."""
        old, active = self.old_and_active()
        bundled = replace(active, root_cert=active.root_cert + old.root_cert)
        self.assertIn("shares a key", distrust_obstacle([old, bundled]))

    def test_dropNotStored(self):
        """A drop fails if its write has had no effect."""
        _, active = self.old_and_active()
        self.patch(self.state, "store_roots", AsyncMock())
        self.failureResultOf(self.first.distrust(active.id, 1), Unavailable)

    def test_newRootNotStored(self):
        """A replacement fails if the write of its root has had no effect."""
        self.patch(self.state, "store_roots", AsyncMock())
        self.failureResultOf(self.first.replace_key(), Unavailable)

    def test_otherRootStored(self):
        """A replacement fails if another leader's root was stored in place of its own."""
        store = self.state.store_roots
        self.patch(self.state, "store_roots", lambda roots: store([*roots[:-1], replace(roots[-1], id="other")]))
        self.failureResultOf(self.first.replace_key(), Unavailable)

    def test_stillSecondary(self):
        """A new primary that still signs as a secondary does not replace its key."""
        self.patch(self.state, "signs_as_secondary", AsyncMock(return_value=True))
        self.failureResultOf(self.first.replace_key(), KeyNotReplaced)

    def test_otherProvider(self):
        """The key of an external provider is not replaced."""
        configuration = replace(self.state.configuration(), provider="vault")
        self.patch(self.first, "_initialize", AsyncMock())
        self.patch(self.state, "configuration", lambda: configuration)
        self.failureResultOf(self.first.replace_key(), KeyNotReplaced)

    def test_otherRootID(self):
        """A drop that names a replaced root is refused."""
        old, _ = self.old_and_active()
        self.failureResultOf(self.first.distrust(old.id, 1), RootsNotDropped)

    def test_sameKeyID(self):
        """A drop is refused if an old root has the key ID of the active one, as with the same intermediate."""
        old, active = self.old_and_active()
        self.patch(self.state, "roots", lambda: (replace(old, signing_key_id=active.signing_key_id), active))
        self.assertIn("shares a key", self.failureResultOf(self.first.distrust(active.id, 1)).getErrorMessage())

    def test_changedMeanwhile(self):
        """A replacement fails if the roots have changed while it made the key."""
        provider = self.successResultOf(Deferred.fromCoroutine(self.state.provider(self.state.configuration())))
        next_root, roots = type(provider).next_root, self.state.roots()

        def change_roots(*arguments):
            self.successResultOf(Deferred.fromCoroutine(self.state.store_roots([replace(roots[0], name="other")])))
            return next_root(*arguments)

        self.patch(type(provider), "next_root", change_roots)
        self.failureResultOf(self.first.replace_key(), Unavailable)


class DropTests(TwoAuthoritiesTestCase):
    def drop(self, authority, closing_mark):
        return authority.distrust(self.first._state.active_root().id, closing_mark)

    def marks(self):
        return [closing_mark(root.name) for root in self.first._state.roots()]

    def test_repeated(self):
        """A repeated drop keeps the closing mark, so that it closes no connections."""
        self.successResultOf(self.first.replace_key())
        for mark in (7, 9):
            self.successResultOf(self.drop(self.first, mark))
        self.assertEqual(self.marks(), [7])

    def test_markOfActiveRoot(self):
        """The closing mark that a new root gets is that of the active one."""
        roots = [CARoot(name=with_closing_mark("root", mark), active=mark == 2) for mark in (1, 2, 3)]
        self.assertEqual(active_closing_mark(roots), 2)

    def test_configuredKey(self):
        """A replacement of the key removes C{PrivateKey} from the configuration, and nothing else."""
        self.successResultOf(self.configure(self.primary, PrivateKey=new_key("ec", 256, Random(5).randbytes)[1]))
        before = self.first._state.configuration().config
        self.successResultOf(self.first.replace_key())
        self.assertEqual(before.keys() - self.first._state.configuration().config.keys(), {"PrivateKey"})

    def test_secondary(self):
        """A secondary refuses a drop until it has seen that of the primary."""
        self.authority.startService()
        self.successResultOf(self.first.replace_key())
        self.pass_time(1, 3)
        self.failureResultOf(self.drop(self.authority, 1), Unavailable)
        self.successResultOf(self.drop(self.first, 1))
        self.pass_time(1, 3)
        self.successResultOf(self.drop(self.authority, 1))


class DatacenterTests(SynchronousTestCase):
    """The leader of C{dc1} knows one server each of C{dc2} and C{dc3}."""

    def setUp(self):
        served, alive = Served(), MemberStatus.ALIVE
        self.wan = [Mock(datacenter=name, status=alive, primary_datacenter="dc1") for name in ("dc2", "dc3")]
        agreement = Mock(datacenter="dc1", wan=lambda: self.wan, replaced=str)
        self.distribution = RootDistribution(served.store, Mock(), agreement, int, served.clock)

    def test_left(self):
        """A datacenter whose servers have all left is not among the others."""
        self.wan[0].status = MemberStatus.LEFT
        self.assertEqual(self.distribution.other_datacenters(), ["dc3"])

    def test_forgotten(self):
        """A forgotten datacenter is not among the others."""
        state = Mock(cluster=Mock(forgotten=[ForgottenDatacenter(name="dc2")]))
        self.patch(root_distribution, "secure_state", lambda store: state)
        self.assertEqual(self.distribution.other_datacenters(), ["dc3"])

    def test_lostPrimary(self):
        """A new root awaits each silent datacenter except the lost primary."""
        self.wan[0].primary_datacenter = "dc2"
        self.patch(self.distribution, "_roots_in", lambda datacenters: succeed(dict.fromkeys(datacenters)))
        asking = Deferred.fromCoroutine(self.distribution.uninformed(CARoot(), is_followed=False))
        self.assertEqual([one.text for one in self.successResultOf(asking)], ["datacenter dc3 does not respond"])
