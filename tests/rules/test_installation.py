"""What users are told to install. No index has txconsul, so that name would give an error or a stranger's package."""

import re

from twisted.trial.unittest import SynchronousTestCase

from tests import ROOT

#: An extra after the project's name, or that name as an argument of an installer.
_FROM_INDEX = re.compile(
    r"\btxconsul\[[\w, -]+\]|\b(?:pip[3x]?|uv|uv tool|poetry) (?:install|add)(?: [-\w.]+)* ['\"]?txconsul(?![\w/-])"
)
#: What users read, also in error messages.
_FOLDERS = ("benchmarks", "contrib", "docs", "examples", "http_reference", "twisted", "txconsul")
_SUFFIXES = ("", ".md", ".py", ".js", ".sh", ".yaml", ".service", ".bugfix", ".feature", ".removal")


class InstallationTests(SynchronousTestCase):
    """The commands that install txconsul and its optional libraries."""

    def test_notFromIndex(self) -> None:
        """No page, example or error message names txconsul as a package of an index."""
        paths = [*ROOT.glob("*.md"), *(path for folder in _FOLDERS for path in (ROOT / folder).rglob("*"))]
        found = [
            f"{path.relative_to(ROOT)}: {match[0]}"
            for path in paths
            if path.suffix in _SUFFIXES and path.is_file()
            for text in [path.read_text("utf-8", "replace")]
            if "txconsul[" in text or "install" in text or " add " in text
            for match in _FROM_INDEX.finditer(text)
        ]
        self.assertEqual(found, [], "name the library itself, or write pip install '.[EXTRA]' for a checkout")

    def test_pattern(self) -> None:
        """The rule finds the project's name, but not a checkout or another package."""
        wrong = ("the extra txconsul[aws]", "pip install txconsul", "pip install -U 'txconsul>=1'", "uv add txconsul")
        right = ("pip install '.[aws]'", "pip install ./txconsul", "pip install -e examples/txconsul-example")
        self.assertEqual(tuple(filter(_FROM_INDEX.search, wrong + right)), wrong)
