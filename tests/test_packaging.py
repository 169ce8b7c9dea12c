"""
What is installed is what is here.
"""

from configparser import ConfigParser
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

ROOT = Path(__file__).resolve().parent.parent


class PackagingTests(SynchronousTestCase):
    """C{setup.cfg} beside the tree."""

    def test_everyFileOfTheUIIsInstalled(self) -> None:
        """The package data patterns in C{setup.cfg} match exactly the files below C{txconsul/api/ui/web}."""
        configuration = ConfigParser()
        configuration.read(ROOT / "setup.cfg")
        package = ROOT / "txconsul" / "api" / "ui"
        patterns = configuration["options.package_data"]["txconsul.api.ui"].split(", ")
        listed = {path for pattern in patterns for path in package.glob(pattern) if path.is_file()}
        self.assertEqual(listed, {path for path in (package / "web").rglob("*") if path.is_file()})
