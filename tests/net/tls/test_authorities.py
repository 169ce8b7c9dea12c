"""Which trusted certificates OpenSSL gets, and when they must be chosen again."""

from types import SimpleNamespace

from OpenSSL import crypto
from twisted.trial.unittest import SynchronousTestCase

from tests.connect.making import NOW, supplied_root
from txconsul.net.tls import authorities
from txconsul.net.tls.authorities import CurrentAuthorities


class CurrentAuthoritiesTests(SynchronousTestCase):
    """One root has expired, and another one expires in 50 seconds."""

    def setUp(self):
        pems = [supplied_root(seed, seconds)["RootCert"] for seed, seconds in ((1, 10), (2, 100))]
        self.roots = [crypto.load_certificate(crypto.FILETYPE_PEM, pem.encode()) for pem in pems]
        self.now = NOW + 50
        self.patch(authorities, "time", SimpleNamespace(time=lambda: self.now))

    def test_expiredRoot(self):
        """An expired root stays, so that errors name its expiry."""
        self.assertEqual(CurrentAuthorities(self.roots).certificates, self.roots)

    def test_outdated(self):
        """
        The chosen authorities are not outdated by a root that had already expired, but are when another root expires.
        """
        current = CurrentAuthorities(self.roots)
        self.assertFalse(current.is_outdated)
        self.now += 100
        self.assertTrue(current.is_outdated)

    def test_fixedTime(self):
        """The current authorities are never outdated if all verifications have a fixed time."""
        current = CurrentAuthorities(self.roots, self.now)
        self.now += 100
        self.assertFalse(current.is_outdated)
