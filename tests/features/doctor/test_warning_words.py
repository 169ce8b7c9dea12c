"""The core of an agent names a warning by a code. The doctor has the words for it."""

import re

from twisted.trial.unittest import SynchronousTestCase

from tests.sources import PACKAGE
from txconsul.features.doctor.rules.warnings import WARNINGS
from txconsul.records.operator import client_problems

#: The code that passes the codes of its warnings on in variables.
INDIRECT = ("agent/protection", "configuration")
_CONSTANT = re.compile(r"\b[A-Z][A-Z_]+\b")


def texts_below(folder):
    """Return the source of each module below a folder of the package, by its path in the package."""
    return {path.relative_to(PACKAGE).as_posix(): path.read_text() for path in (PACKAGE / folder).rglob("*.py")}


def first_arguments():
    """Return the path and the first argument of each call of C{AgentWarnings.add}."""
    texts = texts_below("agent") | texts_below("assembly") | texts_below("features")
    return [(path, name) for path, text in texts.items() for name in re.findall(r"warnings\.add\(\s*([\w.]+)", text)]


class WarningWordsTests(SynchronousTestCase):
    def test_constants(self):
        """Each code that a module adds to an agent's warnings has words."""
        codes = {getattr(client_problems, name) for _, name in first_arguments() if _CONSTANT.fullmatch(name)}
        self.assertIn(client_problems.NEEDS_RESTART, codes)
        self.assertEqual(codes - WARNINGS.keys(), set())

    def test_variables(self):
        """Only the folders in C{INDIRECT} add a warning whose code is in a variable."""
        paths = [path for path, name in first_arguments() if not _CONSTANT.fullmatch(name)]
        self.assertEqual([path for path in paths if not path.startswith(INDIRECT)], [])

    def test_indirect(self):
        """Each code that the folders in C{INDIRECT} import has words."""
        text = "".join(text for folder in INDIRECT for text in texts_below(folder).values())
        imported = " ".join(re.findall(r"client_problems import (\([^)]*|.*)", text))
        codes = {getattr(client_problems, name) for name in _CONSTANT.findall(imported)}
        self.assertIn(client_problems.WEAKER_TLS, codes)
        self.assertEqual(codes - WARNINGS.keys(), set())
