"""The providers that find other agents in a cloud."""

from twisted.trial.unittest import SynchronousTestCase

from tests.real.isolation import run_isolated


class IsolatedTests(SynchronousTestCase):
    """The tests of C{cloud_cases}."""

    def test_cases(self) -> None:
        """The tests of C{cloud_cases} pass where no other machine can be reached."""
        run_isolated(self, "tests.interop.clouds.cloud_cases", "botocore", "kubernetes", "moto")

    def test_libraries(self) -> None:
        """The tests of C{library_cases} pass where no other machine can be reached."""
        run_isolated(self, "tests.interop.clouds.library_cases", "botocore", "kubernetes")
