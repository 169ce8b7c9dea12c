"""The documentation of each metric."""

from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.generated_pages import metrics_table
from txconsul.metrics.names import METRICS, help_of

DOCUMENT = Path(__file__).resolve().parents[2] / "docs" / "metrics.md"


class NameTests(SynchronousTestCase):
    """The table of all metrics."""

    def test_documented(self) -> None:
        """The page C{docs/metrics.md} ends with the current generated table of metrics."""
        if not DOCUMENT.is_file():
            self.skipTest("the documents are not here")
        self.assertTrue(DOCUMENT.read_text(encoding="utf-8").endswith(metrics_table()), "run script/generate")

    def test_kinds(self) -> None:
        """Every metric has one of three kinds, and a description."""
        for name, it in METRICS.items():
            self.assertIn(it.kind, ("counter", "gauge", "sample"), name)
            self.assertTrue(it.help, name)

    def test_several(self) -> None:
        """
        C{help_of} finds a description for names that match a pattern and for an exact name, and none for an unknown
        name.
        """
        self.assertEqual(help_of("client.api.success.catalog_nodes"), help_of("client.api.success.x"))
        self.assertIsNotNone(help_of("cache.health-services.hit"))
        self.assertEqual(help_of("version"), "Always 1; the labels have the version")
        self.assertIsNone(help_of("no.such"))
