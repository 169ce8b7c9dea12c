"""C{txconsul undo} for the objects of a set."""

from tests import slow
from tests.cli.commands.apply.set_case import PADDING, defaults, intentions, reads
from tests.cli.commands.undo.undo_case import UndoTestCase

#: For each kind, the query for its rows, and two versions of a set's file.
VERSIONS = {
    "kind=key&name=shop/a": ("keys/a", "12"),
    "kind=policy": ("policies/a.hcl", [*map(reads, "12")]),
    "kind=role": ("roles/a.json", [{"Description": one} for one in "12"]),
    "kind=service-defaults": ("config/a.json", [defaults("a", one) for one in ("tcp", "http")]),
    "kind=intention": ("config/db.json", [intentions("db", web=one) for one in ("deny", "allow")]),
}


@slow
class SetTests(UndoTestCase):
    def apply(self, files, *flags, status=0):
        return self.command(status, "apply", *flags, self.folder(files))

    def test_nextRun(self):
        """After an undo, which warns of that, the next run stops unless the files agree."""
        for query, (path, (good, bad)) in VERSIONS.items():
            for data in good, bad:
                self.apply({path: data})
            output = self.command(0, "undo", self.last(query))
            self.assertRegex(output, '"shop".*If the result differs.*"txconsul apply" will stop')
            self.assertIn("somebody has changed it", self.apply({path: bad}, status=1))
            self.apply({path: good})

    def test_pruned(self):
        """A pruned entry returns into its set: C{-prune} stops, and a run with its file succeeds."""
        files = {"config/a.json": defaults("a")} | PADDING
        self.apply(files)
        self.apply(PADDING, "-prune")
        self.command(0, "undo", self.last())
        self.apply(PADDING, "-prune", status=1)
        self.apply(files)

    def test_marksAreNotShown(self):
        """Neither the history nor an undo shows a mark."""
        for query, (path, (good, bad)) in [*VERSIONS.items()][1:]:
            for data in good, bad:
                self.apply({path: data})
            row = self.rows(query)[0]
            output = self.command(0, "history", row["Kind"], row["ID"]) + self.command(
                0, "undo", "-dry-run", row["Index"]
            )
            self.assertNotIn("txconsul-set", output)

    def test_laterRunWithOtherKeys(self):
        """A key is undone after a later run, also by a token that may not read the set's receipt."""
        for value in "12":
            self.apply({"keys/a": value})
        index = self.last("kind=key&name=shop/a")
        self.apply({"keys/a": "2", "keys/b": ""})
        self.command(0, "undo", index, token=self.token_with('key_prefix "shop/" { policy = "write" }'))
        self.assertEqual(self.ask("GET", "kv/shop/a?raw").body, b"1")

    def test_laterRunWithOtherIntentions(self):
        """An intention is undone after a later run has changed another one, and the entry keeps its present mark."""
        for actions in {"web": "deny"}, {"web": "allow"}:
            self.apply({"config/db.json": intentions("db", **actions)})
        index = self.last()
        self.apply({"config/db.json": intentions("db", web="allow", api="allow")})
        meta = self.read("config/service-intentions/db")["Meta"]
        self.command(0, "undo", index)
        self.assertEqual(self.actions(), {"web": "deny", "api": "allow"})
        self.assertEqual(self.read("config/service-intentions/db")["Meta"], meta)

    def test_returnedIntention(self):
        """The files agree with an intention that has returned to another place of a large entry."""
        actions = {f"caller{number}": "deny" for number in range(80)}
        files = {"config/db.json": intentions("db", web="deny", **actions)}
        self.apply(files)
        self.apply({"config/db.json": intentions("db", **actions)})
        self.command(0, "undo", self.last())
        self.apply(files)

    def test_adoption(self):
        """A run that has only marked an object leaves nothing to undo."""
        self.write("config", defaults("a"))
        self.apply({"config/a.json": defaults("a")}, "-adopt")
        self.assertIn("Nothing to do", self.command(0, "undo", self.last()))

    def test_recordStays(self):
        """A run's write of its record is not taken back."""
        self.apply({"keys/a": "1"})
        record = self.read("kv/txconsul/sets/shop/keys")
        self.assertIn("Nothing to do", self.command(0, "undo", record[0]["ModifyIndex"]))
        self.assertEqual(self.read("kv/txconsul/sets/shop/keys"), record)

    def test_deletedRecord(self):
        """A record that was deleted with all keys returns with them, so that the set still has its keys."""
        self.apply({"keys/a": "1"})
        self.command(0, "undo", self.change("kv/?recurse", method="DELETE"))
        self.apply({"keys/a": "1"})

    def test_newerRecord(self):
        """A record that a later run has written again neither blocks the undo of its deletion nor is replaced."""
        self.write("kv/other")
        self.apply({"keys/a": "1"})
        index = self.change("kv/?recurse", method="DELETE")
        self.apply({"keys/b": "1"})
        record = self.read("kv/txconsul/sets/shop/keys")
        self.command(0, "undo", index)
        self.assertEqual(self.read("kv/txconsul/sets/shop/keys"), record)
