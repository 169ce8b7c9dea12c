"""When a leader refuses to replace the CA's key or to drop old roots, and which other datacenters it names."""

from unittest.mock import AsyncMock, Mock

from msgspec.structs import replace
from twisted.internet.defer import Deferred, succeed
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from tests.leader.mesh.two_authorities import TwoAuthoritiesTestCase
from txconsul.api.methods.mesh.ca_rotation import KeyNotReplaced, RootsNotDropped
from txconsul.connect.ca.root_records import distrust_obstacle
from txconsul.errors import Unavailable
from txconsul.leader.mesh import root_distribution
from txconsul.leader.mesh.root_distribution import RootDistribution
from txconsul.records.mesh.ca import CARoot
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
