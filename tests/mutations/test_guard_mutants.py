"""The check C{tox -e mutate} finds the conditions of a module, and its lists name code that exists."""

import ast
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests import ROOT, slow
from tests.mutations.guards import scope
from tests.mutations.guards.conditions import PROBE, Probed
from tests.mutations.guards.results import Results, explained

SOURCE = """
def admit(authorizer, name, rows):
    authorizer.require("write", name)
    if not name or name == "root":
        raise ValueError(name)
    if rows is None:
        rows = []
    return [row for row in rows if authorizer.may("read", row)]
"""


class ConditionTests(SynchronousTestCase):
    """The mutants of a module."""

    def test_changes(self) -> None:
        """
        Mutants delete a call of C{require}, and force the conditions that lead to an error or filter rows, but no other
        condition. With C{only_permissions}, only the lines that use the authorizer have mutants.
        """
        self.assertEqual(
            [mutant.change for mutant in Probed("a.py", SOURCE, only_permissions=False).mutants],
            [
                "authorizer.require('write', name) -> deleted",
                "not name or name == 'root' -> True",
                "not name or name == 'root' -> False",
                "not name -> False",
                "name == 'root' -> False",
                "authorizer.may('read', row) -> True",
                "authorizer.may('read', row) -> False",
            ],
        )
        self.assertEqual([one.line for one in Probed("a.py", SOURCE, only_permissions=True).mutants], [3, 8, 8])

    def test_connections(self) -> None:
        """
        In a module under C{agent/lifecycle}, mutants also delete calls and assignments to other objects. The same
        source in another folder has no mutants.
        """
        source = "def f(self, a):\n self.a = b = a\n a.listen(b)\n self.a.on_end = b\n log.info('')"
        connecting, other = (
            [one.change for one in Probed(f"txconsul/agent/{folder}/a.py", source, only_permissions=False).mutants]
            for folder in ("lifecycle", "local")
        )
        self.assertEqual((connecting, other), (["a.listen(b) -> deleted", "self.a.on_end = b -> deleted"], []))

    def test_nested(self) -> None:
        """A condition has mutants even if the call of C{require} that it guards is nested in a C{with} statement."""
        source = "def f(a):\n if a:\n  with b:\n   require(a)"
        self.assertEqual([one.line for one in Probed("a.py", source, only_permissions=True).mutants], [2, 2, 4])

    def test_methodNamedAll(self) -> None:
        """A call of a method named C{all} without arguments gets two mutants and causes no error."""
        self.assertEqual(len(Probed("a.py", "def f(a):\n return a.all()", only_permissions=False).mutants), 2)

    def test_probes(self) -> None:
        """A probe can skip a call, and replace the value of a condition."""
        module = Probed("a.py", SOURCE, only_permissions=False)
        forced = {mutant.place: mutant.value for mutant in (module.mutants[0], module.mutants[4])}
        names = {PROBE: forced.get}
        exec(compile(ast.fix_missing_locations(module.tree), "a.py", "exec"), names)
        self.assertEqual(names["admit"](None, "root", None), [])
        self.assertRaises(ValueError, names["admit"], None, "", None)

    def test_keys(self) -> None:
        """
        A mutant keeps its key when its function moves within the file, and gets a new one when the function's text
        changes.
        """
        plain, moved, changed = (
            {mutant.key for mutant in Probed("a.py", text, only_permissions=False).mutants}
            for text in (SOURCE, "\n\n" + SOURCE, SOURCE.replace("[]", "()"))
        )
        self.assertEqual((plain - moved, plain & changed), (set(), set()))

    def test_noResults(self) -> None:
        """A mutant is alive until a test has failed for it."""
        mutants = Probed("a.py", SOURCE, only_permissions=False).mutants
        self.assertEqual(Results(Path(self.mktemp())).alive(mutants), mutants)


@slow
class ListTests(SynchronousTestCase):
    """The declared code and the explained survivors."""

    def test_declared(self) -> None:
        """Each file pattern in the scope of the mutation check matches at least one file of the package."""
        patterns = (*scope.DECIDING, *scope.CHECKING_PERMISSIONS)
        self.assertEqual([one for one in patterns if not list((ROOT / "txconsul").glob(one))], [])

    def test_explained(self) -> None:
        """Each explained mutant exists, and has a reason."""
        reasons = explained()
        paths = {"txconsul/" + name.split()[0] for name in reasons}
        modules = [Probed(path, (ROOT / path).read_text(), only_permissions=False) for path in paths]
        names = {mutant.name for module in modules for mutant in module.mutants}
        self.assertEqual([name for name, reason in reasons.items() if not reason or name not in names], [])
