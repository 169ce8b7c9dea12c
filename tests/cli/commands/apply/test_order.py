"""The order of the changes of config entries, for C{apply} and for C{config write} with several files."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.cli.commands.apply.set_case import SetTestCase, defaults, entries, intentions, resolver, splitter
from txconsul.cli.commands.apply import entry_order
from txconsul.cli.commands.apply.findings import Findings
from txconsul.cli.commands.apply.kinds.config_entries import ENTRIES
from txconsul.cli.commands.apply.objects import SetChange
from txconsul.records.codec.config_entry import entry_from


class OrderTests(SynchronousTestCase):
    def order(self, before, after):
        """Return the changes from some entries to others, as the ends of their kinds with their names."""
        old, new = (
            {one.id: one for one in (ENTRIES.from_record(entry_from(fields), "") for fields in listed)}
            for listed in (before, after)
        )
        changes = [SetChange(one, old.get(id)) for id, one in new.items() if one != old.get(id)]
        changes += [SetChange(one, one, is_deletion=True) for id, one in old.items() if id not in new]
        self.findings = Findings()
        ordered = entry_order.order_entries(changes, [*old.values()], True, self.findings)
        return [str(change).removeprefix("service-") for change in ordered]

    def test_subsets(self):
        """A new subset is defined before it is used, and an old one is dropped after its last use."""
        one = [defaults("a"), resolver("a", "v1"), splitter("a", "v1")]
        two = [defaults("a"), resolver("a", "v1", "v2"), splitter("a", "v1", "v2")]
        self.assertEqual(self.order(one, two), ["resolver a", "splitter a"])
        self.assertEqual(self.order(two, one), ["splitter a", "resolver a"])

    def test_none(self):
        """Renaming a subset that is in use has no order."""
        self.order(*[[defaults("a"), resolver("a", name), splitter("a", name)] for name in ("v1", "v2")])
        self.assertEqual(len(self.findings.problems), 3)
        self.assertIn("two commits", self.findings.problems[-1].message)

    def test_otherUser(self):
        """The refusal to remove a subset names only the router that uses it, and does not advise two commits."""
        others = [defaults(name) for name in ("a", "pay", "mail")]
        for name, subset in (("pay", "v1"), ("mail", "v2")):
            routes = [{"Destination": {"Service": "a", "ServiceSubset": subset}}]
            others.append({"Kind": "service-router", "Name": name, "Routes": routes})
        self.order([*others, resolver("a", "v1", "v2")], [*others, resolver("a", "v2")])
        (problem,) = self.findings.problems
        self.assertIn("this would break the service-router pay, which must change first", problem.message)

    def test_wildcard(self):
        """Intentions that lose a source, or are deleted, change after those of C{*}, and the others before."""
        before = [intentions("*", web="deny"), intentions("a", web="deny", api="deny"), intentions("b", web="deny")]
        after = [intentions("*", api="allow"), intentions("a", api="deny"), intentions("c", api="deny")]
        self.assertEqual(self.order(before, after), [f"intentions {name}" for name in "c*ab"])
        self.assertEqual(self.findings, Findings())

    def test_gainsAndLoses(self):
        """Intentions that both gain and lose sources get a warning only while those of C{*} change."""
        before = [intentions("*", web="deny"), intentions("a", web="deny")]
        for wildcard, count in ((before[0], 0), (intentions("*", api="allow"), 1)):
            self.order(before, [wildcard, intentions("a", api="deny")])
            self.assertEqual(len(self.findings.warnings), count)

    def test_linear(self):
        """Changes that wait for others are not tried again after each of those."""
        tries, attempt = [], entry_order._try
        self.patch(entry_order, "_try", lambda *arguments: tries.append(1) or attempt(*arguments))
        names = [f"s{number}" for number in range(50)]
        before = [entry for name in names for entry in (defaults(name), splitter(name, ""))]
        self.assertEqual(len(self.order(before, [defaults(name, "tcp") for name in names])), 100)
        self.assertLess(len(tries), 500)


@slow
class SeveralFilesTests(SetTestCase):
    """C{config write} with several files."""

    def write(self, files, *flags):
        self.folder(files)
        return self.command("config", "write", *flags, *(str(self.root / path) for path in files))

    def test_ordered(self):
        """Entries are written in an order that the servers accept, and get no mark."""
        self.write(entries(splitter("a", "v1", "v2"), resolver("a", "v1", "v2"), defaults("a")))
        outcome = self.write(entries(resolver("a", "v1"), splitter("a", "v1")))
        self.assertEqual(outcome.out.decode().split()[3::4], ["service-splitter/a", "service-resolver/a"])
        self.assertNotIn("Meta", self.get("config/service-resolver/a"))

    def test_refused(self):
        """One problem prevents all writes."""
        for words, file in {
            "invalid config key": defaults("b", Colour=1),
            "must be 100": splitter("a", "") | {"Splits": [{"Weight": 1}]},
            "is also in": defaults("A"),
            "in no order": splitter("b", ""),
        }.items():
            outcome = self.write({"config/a.json": defaults("a"), "config/b.json": file})
            self.assertEqual((outcome.status, self.writes), (1, []))
            self.assertIn(words, outcome.err)

    def test_checkAndSet(self):
        """C{-cas} takes only one file."""
        self.assertIn("Too many arguments", self.write(entries(defaults("a"), defaults("b")), "-cas").err)
