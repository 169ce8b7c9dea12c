"""The tutorial shows the code of examples/shop, which has its own tests."""

from __future__ import annotations

import re

from twisted.trial.unittest import SynchronousTestCase

from tests import ROOT

PAGE = ROOT / "docs" / "tutorial.md"
SHOP = ROOT / "examples" / "shop"


class TutorialTests(SynchronousTestCase):
    """The page and the example agree."""

    def test_code(self) -> None:
        """
        Each Python block of the tutorial equals a file of the example if it follows "Write", or is a part of one if it
        follows "From".
        """
        page = PAGE.read_text()
        shown = re.findall(r"(Write|From)\s`(\S+)`:\n\n```python\n(.*?)```", page, re.DOTALL)
        self.assertEqual(len(shown), page.count("```python"))
        for word, name, code in shown:
            compare = self.assertEqual if word == "Write" else self.assertIn
            compare(code, (SHOP / name).read_text())

    def test_policies(self) -> None:
        """The page shows each policy of the example."""
        shown = dict(re.findall(r"\$ cat (\S+\.hcl)\n(.*?)```", PAGE.read_text(), re.DOTALL))
        self.assertEqual(shown, {path.name: path.read_text() for path in SHOP.glob("*.hcl")})

    def test_complete(self) -> None:
        """The reader writes or copies every module of the example."""
        names = re.findall(r"(?:Write\s`|\.\./examples/shop/)(\w+\.py)", PAGE.read_text())
        self.assertEqual(sorted(names), sorted(path.name for path in SHOP.glob("*.py")))
