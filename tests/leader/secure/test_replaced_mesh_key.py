"""Which roots of the mesh count as replaced since a snapshot."""

from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from txconsul.leader.secure.replaced_mesh_key import has_newer_roots
from txconsul.leader.secure.saved_contents import SavedContents
from txconsul.records.mesh.ca import CAConfiguration, CARoot


def roots(ids, index):
    """Return a root for each letter. The first one is active."""
    return [CARoot(id=id, active=id == ids[0], modify_index=index) for id in ids]


class RootTests(SynchronousTestCase):
    def has_newer(self, own, saved, *, is_secondary=False, is_configured=True):
        running = Served().store.tables
        if is_configured:
            running.ca_config.put("", CAConfiguration(cluster_id="domain"))
        for root in own:
            running.ca_roots.put(root.id, root)
        return has_newer_roots(running, SavedContents(1, roots=saved, trust_domain="domain"), is_secondary=is_secondary)

    def test_notInitialized(self):
        """The running CA is not newer if either side has no roots yet, or if it has no configuration."""
        self.assertFalse(self.has_newer([], roots("a", 1)))
        self.assertFalse(self.has_newer(roots("b", 2), []))
        self.assertFalse(self.has_newer(roots("b", 2), roots("a", 1), is_configured=False))

    def test_writtenAgain(self):
        """The same roots are not newer when they were written again, as for a new intermediate certificate."""
        for is_secondary in (False, True):
            self.assertFalse(self.has_newer(roots("ab", 2), roots("ab", 1), is_secondary=is_secondary))

    def test_otherActive(self):
        """The same roots are newer if another one of them has become active."""
        self.assertTrue(self.has_newer(roots("ab", 2), roots("ba", 1)))

    def test_lowerIndex(self):
        """Another active root with a lower index is newer only at a secondary, which has it from the primary."""
        self.assertTrue(self.has_newer(roots("b", 1), roots("a", 2), is_secondary=True))
        self.assertFalse(self.has_newer(roots("b", 1), roots("a", 2)))
