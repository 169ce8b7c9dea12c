"""An error costs one resource, and says whose fault it is."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from txconsul.xds.omitted import Omitted, omit_on_error


@omit_on_error
def build(error: Exception) -> bytes:
    """Fail to build a resource."""
    raise error


class OmittedOnErrorTests(SynchronousTestCase):
    """The reasons that L{omit_on_error} gives."""

    def test_invalidValue(self) -> None:
        """A C{ValueError} comes from the user's configuration."""
        self.assertEqual(build(ValueError("too large")), Omitted("invalid value: too large"))

    def test_internalError(self) -> None:
        """A programming error names the function, and does not blame the configuration."""
        for error in AttributeError("a"), TypeError("b"):
            self.assertEqual(build(error), Omitted(f"internal error in {__name__}.build: {error!r}"))
