"""Tests of a path that hide no error."""

import os
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from txconsul.system.paths import exists, is_directory, is_file

TESTS = (exists, is_file, is_directory)


class PathTests(SynchronousTestCase):
    def test_kinds(self):
        """A file and a directory exist, and each has its own kind."""
        found = [[test(path) for test in TESTS] for path in (__file__, Path(__file__).parent)]
        self.assertEqual(found, [[True, True, False], [True, False, True]])

    def test_missing(self):
        """An unused name, a path below a file, and a name that no file can have are missing."""
        self.assertFalse(any(test(path) for test in TESTS for path in (self.mktemp(), f"{__file__}/below", "a\0")))

    def test_otherError(self):
        """Any other error is raised."""
        os.symlink("loop", loop := Path(self.mktemp()).with_name("loop"))
        for test in TESTS:
            self.assertRaises(OSError, test, loop)
