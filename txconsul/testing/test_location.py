"""Keeps C{trial txconsul} from passing without a test."""

from typing import NoReturn


def testSuite() -> NoReturn:
    """Fail, and name the right command."""
    raise LookupError("The tests of txconsul are in its repository. There, run: trial -j3 tests.suites.basic")
