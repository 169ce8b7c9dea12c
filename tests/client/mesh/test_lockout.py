"""Which connections a drop of old roots locks out."""

import ssl
from types import SimpleNamespace

from twisted.trial.unittest import SynchronousTestCase

from tests.client.mesh.roots import NEW, OLD, response_with, roots_with, verified_by
from txconsul.client.mesh.lockout import NO_ROOTS, Verification, closing_mark_of
from txconsul.records.mesh.closing_mark import with_closing_mark


class VerificationTests(SynchronousTestCase):
    def test_drop(self):
        """A drop locks out a connection only if its root is gone, or is unknown as in a resumed session."""
        verdicts = {root: verified_by(root).is_locked_out(roots_with(NEW, mark=1)) for root in (OLD, NEW, None)}
        self.assertEqual(verdicts, {OLD: True, NEW: False, None: True})

    def test_crossSigned(self):
        """The last certificate of the chain counts, even if an earlier one is still trusted."""
        verification = Verification(SimpleNamespace(get_verified_chain=lambda: [b"leaf", NEW, OLD]), 0)
        self.assertTrue(verification.is_locked_out(roots_with(NEW, mark=1)))

    def test_afterDrop(self):
        """A session that was resumed after a drop is not locked out by that drop."""
        self.assertFalse(verified_by(None, mark=1).is_locked_out(roots_with(NEW, mark=1)))

    def test_retiredRoot(self):
        """A root that is retired in the ordinary way locks out nothing, even if it has outlasted a drop."""
        verification = verified_by(NEW)
        later = roots_with(NEW, mark=1), roots_with(b"newest", mark=1), roots_with(b"newest", mark=2)
        self.assertEqual([*map(verification.is_locked_out, later)], [False, False, True])

    def test_final(self):
        """A connection stays locked out if its root returns."""
        verification = verified_by(OLD)
        later = roots_with(NEW, mark=1), roots_with(OLD, mark=0), roots_with(OLD, mark=2)
        self.assertEqual([*map(verification.is_locked_out, later)], [True] * 3)


class TrustedRootsTests(SynchronousTestCase):
    def test_closingMark(self):
        """The closing mark is that of the active root."""
        roots = [{"Name": with_closing_mark("root", mark), "Active": mark == 2} for mark in (1, 2, 3)]
        self.assertEqual(closing_mark_of({"Roots": roots}), 2)

    def test_rootWithIssuer(self):
        """Each certificate of a root is trusted, as when Vault sends one with its issuer."""
        response = response_with(NEW, mark=1)
        response["Roots"][0]["RootCert"] += ssl.DER_cert_to_PEM_cert(b"issuer")
        self.assertEqual(NO_ROOTS.updated(response, 0).certificates, {NEW, b"issuer"})

    def test_refusedToken(self):
        """Roots that are withdrawn and read again, as with a refused token, stay the same object."""
        roots = roots_with(NEW, mark=1)
        self.assertIs(roots.updated(None, 1).updated(response_with(NEW, mark=1), 2), roots)

    def test_timeOfDrop(self):
        """The time of a drop is that at which its mark has arrived, whatever changes later."""
        roots = roots_with(OLD, mark=0).updated(response_with(NEW, mark=1), 7)
        self.assertEqual(roots.updated(response_with(NEW, b"newest", mark=1), 9).dropped_at, 7)
