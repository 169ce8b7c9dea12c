"""Rules about all remedies: each is used, is followed by a test or listed, and names only sections that exist."""

import ast
import inspect
import pkgutil
import re
from importlib import import_module

from twisted.trial.unittest import SynchronousTestCase

import tests.remedies
import txconsul.remedies
from tests import slow
from tests.remedies import FOLLOWED
from tests.sources import PACKAGE, modules

DOCS = PACKAGE.parent / "docs"
#: Words of the steps that have done harm when one message worded them by itself.
STEPS = re.compile(
    r"txconsul (force-leave|acl set-agent-token|operator (remove-agent|raft remove-peer|datacenter (forget|confirm)))"
    r"|empty data directory|ForceWithoutCrossSigning with"
)
#: The modules outside of C{txconsul.remedies} that may have such words, and why.
OTHER_PLACES = {
    "txconsul.agent.server.read_replica": "it introduces the steps of start_empty",
    "txconsul.leader.secure.removal": "a refusal names the right command",
    "txconsul.features.doctor.rules.wording": "findings are recognized by a command",
}


def modules_of(package):
    return [import_module(f"{package.__name__}.{one.name}") for one in pkgutil.iter_modules(package.__path__)]


def all_remedies():
    return {
        function
        for module in modules_of(txconsul.remedies)
        if module.__name__ != "txconsul.remedies.wording"
        for name, function in inspect.getmembers(module, inspect.isfunction)
        if function.__module__ == module.__name__ and not name.startswith("_")
    }


def untested():
    """Import all tests of remedies, which fills C{FOLLOWED}, and return the remedies that they list as untested."""
    return {remedy for module in modules_of(tests.remedies) for remedy in getattr(module, "UNTESTED", ())}


def names(remedies):
    return sorted(f"{remedy.__module__}.{remedy.__name__}" for remedy in remedies)


def sources():
    return [path.read_text() for path in modules().values() if path.is_relative_to(PACKAGE)]


def texts_in(path):
    """Return the strings of a module, without docstrings, and so without the help of commands."""
    tree = ast.parse(path.read_text())
    docstrings = {node.value for node in ast.walk(tree) if isinstance(node, ast.Expr)}
    return [str(node.value) for node in ast.walk(tree) if isinstance(node, ast.Constant) and node not in docstrings]


@slow
class RemedyTests(SynchronousTestCase):
    def test_followedOrListed(self):
        """Each remedy is followed by a test, or is listed as untested."""
        listed = untested()
        self.assertEqual(names(all_remedies() - listed - FOLLOWED), [])

    def test_notBoth(self):
        """A remedy that a test follows is not listed as untested."""
        listed = untested()
        self.assertEqual(names(listed & FOLLOWED), [])

    def test_used(self):
        """Each remedy is called somewhere in the package."""
        called = {name for source in sources() for name in re.findall(r"(?<!def )\b(\w+)\(", source)}
        self.assertEqual(names(remedy for remedy in all_remedies() if remedy.__name__ not in called), [])

    def test_sections(self):
        """Each section of the manual that a message names exists."""
        sections = {
            tuple(map(ast.literal_eval, node.args))
            for source in sources()
            if "manual(" in source
            for node in ast.walk(ast.parse(source))
            if isinstance(node, ast.Call) and getattr(node.func, "id", "") == "manual"
        }
        self.assertIn(("acl.md", "Switch it on"), sections)
        for page, heading in sections:
            self.assertIn(heading, re.findall(r"^#+ (.*)$", (DOCS / page).read_text(), re.MULTILINE), page)

    def test_oneHome(self):
        """Only the remedies word the steps that remove an agent or a datacenter, empty a directory or set a token."""
        places = {
            name
            for name, path in modules().items()
            if name.startswith("txconsul.") and not name.startswith("txconsul.remedies")
            if STEPS.search(path.read_text()) and any(map(STEPS.search, texts_in(path)))
        }
        self.assertEqual(places, set(OTHER_PLACES))
