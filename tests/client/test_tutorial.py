"""The tutorial shows the code of examples/shop, which has its own tests."""

import re

from twisted.trial.unittest import SynchronousTestCase

from tests import ROOT

PAGE = ROOT / "docs" / "tutorial.md"
SHOP = ROOT / "examples" / "shop"


class TutorialTests(SynchronousTestCase):
    """The page and the example agree."""

    def test_code(self) -> None:
        """Each Python block of the tutorial is a part of the file that the page names before it."""
        page = PAGE.read_text()
        shown = re.findall(r"From\s`(\S+)`:\n\n```python\n(.*?)```", page, re.DOTALL)
        self.assertEqual(len(shown), page.count("```python"))
        for name, code in shown:
            self.assertIn(code, (SHOP / name).read_text())

    def test_policies(self) -> None:
        """The page shows each policy of the example."""
        shown = dict(re.findall(r"\$ cat (\S+\.hcl)\n(.*?)(?=\$ |```)", PAGE.read_text(), re.DOTALL))
        self.assertEqual(shown, {path.name: path.read_text() for path in SHOP.glob("*.hcl")})

    def test_complete(self) -> None:
        """The page names every program and test module of the example."""
        names = set(re.findall(r"\w+\.py", PAGE.read_text()))
        self.assertEqual(names, {path.name for path in SHOP.glob("*.py")} - {"conftest.py"})
