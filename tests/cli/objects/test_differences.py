"""How texts and lists are compared for a reader."""

import json
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import new_seeds, slow
from txconsul.cli.objects.differences import item_differences, line_differences


def shown(old, new):
    return [*line_differences(old.split("\n"), new.split("\n"))]


def rules(indent="  ", **policies):
    return "".join(f'key "{name}" {{\n{indent}policy = "{policy}"\n}}\n' for name, policy in policies.items())


class HeadingTests(SynchronousTestCase):
    def test_rule(self):
        """A changed line is shown below its rule, whether or not it is indented."""
        for indent in "  ", "":
            old, new = (rules(indent, news="read", wages=one, rooms="read") for one in ("read", "write"))
            self.assertEqual(
                shown(old, new), ['  key "wages" {', f'- {indent}policy = "read"', f'+ {indent}policy = "write"']
            )

    def test_contentOfRemovedRule(self):
        """A rule that gets the policy of a removed neighbour is shown with that policy."""
        lines = shown(rules(a="read", b="write"), rules(a="write"))
        self.assertEqual(lines[:3], ['  key "a" {', '-   policy = "read"', '+   policy = "write"'])

    def test_renamedRule(self):
        """A rule for another name is shown with its policy."""
        self.assertIn('+   policy = "write"', shown(rules(a="write"), rules(b="write")))

    def test_nested(self):
        """All headings of a line are shown, and each only once."""
        old, new = (f"db:\n  main:\n    a: {one}\n    b: 0\n    c: {one}\nweb:\n  a: 1" for one in (1, 2))
        self.assertEqual(
            shown(old, new), ["  db:", "    main:", "-     a: 1", "+     a: 2", "-     c: 1", "+     c: 2"]
        )

    def test_section(self):
        """A line in brackets is the heading of the lines up to the next one."""
        old, new = (f"[web]\nport = 1\n\n[db]\nhost = h\nport = {one}" for one in (1, 2))
        self.assertEqual(shown(old, new), ["  [db]", "- port = 1", "+ port = 2"])

    def test_objectInList(self):
        """An object in a list is shown with its first field."""
        old, new = (json.dumps([{"name": "a", "on": 1}, {"name": "b", "on": one}], indent=1) for one in (1, 0))
        self.assertEqual(shown(old, new), ["  [", "   {", '    "name": "b",', '-   "on": 1', '+   "on": 0'])

    def test_bracketsInTexts(self):
        """A bracket in a quoted text or a comment opens no block."""
        old, new = (f'a = "{{"\nb = 1 # [\nc = {one}' for one in (1, 2))
        self.assertEqual(shown(old, new), ["- c = 1", "+ c = 2"])


class CountedLine(str):
    """Counts how often lines are compared or looked up."""

    __slots__ = ()
    uses = 0

    def __eq__(self, other):
        CountedLine.uses += 1
        return str.__eq__(self, other)

    def __hash__(self):
        CountedLine.uses += 1
        return str.__hash__(self)


class AlignmentTests(SynchronousTestCase):
    def test_nothingIsMissed(self):
        """Without the removed and the added items, two lists have the same ones. Only equal lists show none."""
        for seed in new_seeds(200):
            rng = Random(seed)
            old, new = ([str(rng.randrange(6)) for _ in range(rng.randrange(8))] for _ in "12")
            lines = [*item_differences(old, new)]
            removed, added = ([line[2:] for line in lines if line[0] == sign] for sign in "-+")
            self.assertEqual((sorted(old + added), not lines), (sorted(new + removed), old == new), f"seed {seed}")

    def test_oneEditAmongRepeatedItems(self):
        """One new or removed item is one line, also if no item is unique."""
        items = [*"abab" * 5]
        for at in range(len(items)):
            shorter = items[:at] + items[at + 1 :]
            self.assertEqual([*item_differences(items, shorter)], [f"- {items[at]}"])
            self.assertEqual([*item_differences(shorter, items)], [f"+ {items[at]}"])

    @slow
    def test_proportional(self):
        """Four times as many items need at most five times as many comparisons, whether or not they repeat."""

        def uses(count, variety):
            rng, CountedLine.uses = Random(1), 0
            [*item_differences(*([CountedLine(rng.randrange(variety or count)) for _ in range(count)] for _ in "12"))]
            return CountedLine.uses

        for variety in 2, 150, 0:
            self.assertLess(uses(2000, variety), 5 * uses(500, variety))
