"""Which warnings fail a test in C{.ci/run}."""

import warnings
from pathlib import Path

from cryptography.utils import CryptographyDeprecationWarning
from twisted.trial.reporter import TestResult
from twisted.trial.unittest import SynchronousTestCase

import txconsul
from tests.deprecations import refuse_deprecated_calls

OWN_FILE = str(Path(txconsul.__file__).with_name("tap.py"))


def fails(text, category, path):
    """Return whether a test fails that causes this warning."""

    class Warned(SynchronousTestCase):
        def runTest(self):
            warnings.warn_explicit(text, category, path, 1)

    result = TestResult()
    with warnings.catch_warnings(action="ignore"):
        refuse_deprecated_calls()
        Warned().run(result)
    return not result.wasSuccessful()


class DeprecationTests(SynchronousTestCase):
    def test_ownCall(self):
        """A deprecated call of txconsul fails its test, also with cryptography's class of warnings."""
        for category in DeprecationWarning, CryptographyDeprecationWarning:
            self.assertTrue(fails("f is deprecated", category, OWN_FILE))

    def test_otherCallers(self):
        """A deprecated call of a test or a library does not fail, even below a folder called txconsul."""
        for path in __file__, "/txconsul/tests/test_x.py", "/txconsul/.venv/twisted/web.py":
            self.assertFalse(fails("f is deprecated", DeprecationWarning, path))

    def test_otherWarnings(self):
        """Warnings about the input, and those that deprecate nothing, do not fail."""
        self.assertFalse(fails("Parsed a serial number of 0", CryptographyDeprecationWarning, OWN_FILE))
        self.assertFalse(fails("The key is short", UserWarning, OWN_FILE))
