"""When a restore keeps the mesh's running CA."""

from twisted.logger import capturedLogs
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from tests.leader.restoring import freeze, restore, upload_of
from txconsul.leader.restore import OpenRestore
from txconsul.leader.restored_ca import KEPT_LOCKOUT, SavedCA, has_newer_roots
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.command import Command
from txconsul.records.mesh.ca import CAConfiguration, CARoot
from txconsul.records.mesh.closing_mark import with_closing_mark
from txconsul.state import snapshot_editing


def roots(ids, index, mark=0):
    """Return a root for each letter. The first one is active."""
    return [CARoot(id=id, name=with_closing_mark("", mark), active=id == ids[0], modify_index=index) for id in ids]


def server_with(own, domain="domain"):
    """Return a server with these roots. Without a trust domain, its CA has no configuration."""
    served = Served()
    if domain:
        served.store.tables.ca_config.put("", CAConfiguration(cluster_id=domain, provider="consul"))
    for root in own:
        served.store.tables.ca_roots.put(root.id, root)
    served.context.propose(Command.REGISTER, RegisterRequest(node="other-record", address="a"))
    return served


class SecuredTests(SynchronousTestCase):
    def has_newer(self, own, saved, *, is_secondary=False, domain="domain"):
        running = server_with(own, domain).store.tables
        return has_newer_roots(running, SavedCA(roots=saved, trust_domain="domain"), is_secondary=is_secondary)

    def test_notInitialized(self):
        """The running CA is not newer if either side has no roots yet, or if it has no configuration."""
        self.assertFalse(self.has_newer([], roots("a", 1)))
        self.assertFalse(self.has_newer(roots("b", 2), []))
        self.assertFalse(self.has_newer(roots("b", 2), roots("a", 1), domain=""))

    def test_writtenAgain(self):
        """The same roots are not newer when they were written again, as for a new intermediate certificate."""
        for is_secondary in (False, True):
            self.assertFalse(self.has_newer(roots("ab", 2), roots("ab", 1), is_secondary=is_secondary))

    def test_otherActive(self):
        """The same roots are newer if another one of them has become active."""
        self.assertTrue(self.has_newer(roots("ab", 2), roots("ba", 1)))

    def test_lowerIndex(self):
        """Other roots with a lower index are newer only at a secondary, which has them from the primary."""
        for saved in (roots("a", 2), roots("ba", 2)):
            self.assertTrue(self.has_newer(roots("b", 1), saved, is_secondary=True))
            self.assertFalse(self.has_newer(roots("b", 1), saved))

    def test_lockout(self):
        """The side with the later lockout is the newer one, whatever its index."""
        self.assertTrue(self.has_newer(roots("b", 1, mark=7), roots("a", 2, mark=6)))
        self.assertFalse(self.has_newer(roots("ba", 2), roots("c", 1, mark=6)))


class OpenTests(SynchronousTestCase):
    """A cluster that is not secured. A lockout has the mark 100 and the index 10."""

    def restore(self, own, saved, *, domain="domain", index=5, seconds=50):
        """Return the IDs of the roots after a restore, and its notices."""
        served = server_with(own, domain)
        self.upload = upload_of(freeze(server_with(saved)), index=index, id=f"1-{index}-{seconds}000")
        self.patch(snapshot_editing, "_STEP_RECORDS", 1)
        notices = restore(self, served, OpenRestore(served.context), self.upload)
        return "".join(sorted(served.store.tables.ca_roots.rows)), notices

    def test_lockout(self):
        """Roots that a lockout has dropped stay dropped, also if the snapshot has their successor."""
        for saved in (roots("a", 1), roots("ba", 1), roots("a", 1, mark=40)):
            self.assertEqual(self.restore(roots("b", 10, mark=100), saved), ("b", (KEPT_LOCKOUT,)))

    def test_logged(self):
        """The leader logs that it keeps the CA, and nothing if it does not."""
        for mark, expected in ((40, 2), (100, 0)):
            with capturedLogs() as events:
                self.restore(roots("b", 10, mark=100), roots("a", 1, mark=mark))
            self.assertEqual(len([one for one in events if one["log_namespace"] == "txconsul.leader"]), expected)

    def test_indexOrTimeIsLater(self):
        """A lockout holds if only the snapshot's time is later, or only its index, as after a return to older data."""
        for later in ({"index": 20}, {"seconds": 200}):
            self.assertEqual(self.restore(roots("b", 10, mark=100), roots("a", 1), **later)[0], "b")

    def test_replacedAfterLockout(self):
        """A restore undoes a replacement of the key, although an earlier lockout has left its mark."""
        self.assertEqual(self.restore(roots("cb", 12, mark=100), roots("b", 10, mark=100), index=11), ("b", ()))

    def test_otherTrustDomain(self):
        """The CA of another trust domain is restored."""
        self.assertEqual(self.restore(roots("b", 10, mark=100), roots("a", 1), domain="other"), ("a", ()))

    def test_noLockout(self):
        """Without a lockout, a restore undoes a replacement of the key, and does not copy the snapshot."""
        self.assertEqual((self.restore(roots("ba", 10), roots("a", 1)), self.upload.copy.tell()), (("a", ()), 0))

    def test_laterSnapshot(self):
        """A snapshot from after the lockout is not copied."""
        own = roots("b", 10, mark=100)
        self.restore(own, own, index=10, seconds=100)
        self.assertEqual(self.upload.copy.tell(), 0)
