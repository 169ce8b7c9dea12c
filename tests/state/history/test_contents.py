"""What a row keeps of its object, and the steps in which it is made."""

import json
from uuid import UUID

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.counting import at_most_lines
from tests.state.history.recording import Recording, api_keys, each_step, intentions
from txconsul.basics.steps import finish
from txconsul.records.acl.objects import ACLServiceIdentity, ACLToken, ACLTokenBatchSetRequest
from txconsul.records.codec import json as record_json
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.command import Command
from txconsul.state.history import contents, plain_values
from txconsul.state.history.rows import NAME_MAX
from txconsul.state.history.stored_rows import encode_row


class ContentTestCase(SynchronousTestCase):
    def setUp(self):
        self.server = Recording()

    def write_token(self, **fields):
        token = ACLToken(accessor_id=str(UUID(int=7)), secret_id=str(UUID(int=8)), **fields)
        self.server.apply(Command.ACL_TOKEN_SET, ACLTokenBatchSetRequest(tokens=(token,)))

    def row_after(self, *entries):
        for entry in entries:
            self.server.write_entry(entry)
        return self.server.rows()[-1]

    def contents(self, row):
        return [json.loads(bytes(text)) for text in contents.encoded_contents(row)]

    def names(self, row):
        return [[source["Name"] for source in content["Sources"]] for content in self.contents(row)]


class IntentionTests(ContentTestCase):
    def test_sources(self):
        """A row names the sources that were changed, removed or added, and tells those of peers apart."""
        after = intentions(2, Action="allow", Peer="east")
        after["Sources"][0]["Action"] = "deny"
        row = self.row_after(intentions(2, Action="allow"), after)
        self.assertEqual(row.sources, ("source0", "last", "peer:east/last"))

    def test_smallEntry(self):
        """The content of a small entry has all its sources."""
        row = self.row_after(intentions(1, Action="allow"), intentions(1, Action="deny"))
        self.assertEqual((self.names(row), row.is_partial), ([["source0", "last"]] * 2, False))

    def test_manySources(self):
        """The content of an entry with many sources has only those that have changed."""
        row = self.row_after(intentions(99), intentions(100))
        self.assertEqual((self.names(row), row.is_partial), ([[], ["source99"]], True))

    def test_jwt(self):
        """A change of the entry's own JWT requirement is a change of all its intentions."""
        row = self.row_after(intentions(60), intentions(60) | {"JWT": {"Providers": [{"Name": "idp"}]}})
        self.assertEqual(len(row.sources), 61)

    def test_reordering(self):
        """Another order of the sources gets no row."""
        for count in (3, 100):
            entry = intentions(count, Action="allow")
            row = self.row_after(entry)
            self.assertEqual(self.row_after(entry | {"Sources": entry["Sources"][::-1]}), row)

    def test_replacedCredential(self):
        """A source counts as changed if only its credential is."""
        before, after = intentions(1, Permissions=api_keys(1)), intentions(1, Permissions=api_keys(2)[1:])
        self.assertEqual(self.row_after(before, after).sources, ("last",))

    def test_costOfSmallChange(self):
        """The work for one intention does not grow with the permissions of another."""
        self.row_after(intentions(0, Permissions=api_keys(500)))
        self.server.write_entry(intentions(1, Permissions=api_keys(500)))
        with at_most_lines(1000):
            finish(self.server.history.catch_up())


class LargeObjectTests(ContentTestCase):
    @slow
    def test_steps(self):
        """Each kind of large object is recorded in short steps, with its content and without its credentials."""
        headers = [one["HTTP"]["Header"][0] for one in api_keys(2500)]
        entries = [
            intentions(0, Permissions=api_keys(2500)),
            {"Kind": "service-router", "Name": "db", "Routes": [{"Match": {"HTTP": {"Header": headers}}}] * 2},
            {"Kind": "proxy-defaults", "Name": "global", "Config": {f"token{at}": "hunter" for at in range(8000)}},
            {"Kind": "proxy-defaults", "Name": "global", "Config": {"a": "a://b " * 20_000 + "a://me:hunter@b"}},
        ]
        for entry in entries:
            for meta in ("created", "changed"):
                self.server.write_entry(entry | {"Meta": {"is": meta}})
                each_step(self.server.history.catch_up(), 80_000)
                self.assertEqual(self.contents(self.server.rows()[-1])[1]["Meta"], {"is": meta})
                self.assertNotIn("hunter", str(self.contents(self.server.rows()[-1])))

    @slow
    def test_stepsOfToken(self):
        """A token with very many identities is recorded in short steps."""
        self.write_token(service_identities=tuple(ACLServiceIdentity(service_name=f"s{at}") for at in range(20_000)))
        each_step(self.server.history.catch_up(), 80_000)
        self.assertEqual(len(self.contents(self.server.rows()[0])[1]["ServiceIdentities"]), 20_000)

    def test_sameValues(self):
        """Converting a record in parts gives the values of its JSON."""
        self.patch(plain_values, "STEP_BYTES", 0)
        config = {"a": [1.0, 0.5, None, {"b\udcff": "c\udcff"}, []], "d": {str(at): [at] for at in range(40)}}
        for fields in (
            intentions(40, Permissions=api_keys(3)),
            {"Kind": "proxy-defaults", "Name": "global", "Config": config},
            {"Kind": "service-resolver", "Name": "db", "ConnectTimeout": "5s", "Subsets": {"v1": {"Filter": "a"}}},
        ):
            entry = entry_from(fields)
            self.assertEqual(finish(plain_values.plain_value(entry)), json.loads(record_json.encode(entry)))


class BoundTests(ContentTestCase):
    def test_tooLarge(self):
        """A change whose content is too large keeps its row, with its sources."""
        self.patch(contents, "CONTENT_BYTES_MAX", 100)
        row = self.row_after(intentions(50))
        self.assertEqual((row.action, row.content, row.is_too_large, len(row.sources)), ("create", b"", True, 51))

    def test_longNames(self):
        """No name, former name, ID or source makes a row long."""
        long = "a" * 200_000
        self.write_token(name=long)
        self.write_token(name=long + "b")
        self.server.write_entry({"Kind": "service-defaults", "Name": long})
        self.server.write_entry(intentions(0, Name=long))
        self.assertEqual([len(encode_row(row)) < 5 * NAME_MAX for row in self.server.rows()], [True] * 4)

    def test_longNamesDiffer(self):
        """Entries whose long names differ only at their ends have different IDs."""
        rows = [self.row_after({"Kind": "service-defaults", "Name": "a" * 2000 + end}) for end in "bc"]
        self.assertNotEqual(rows[0].id, rows[1].id)

    def test_cutNameHasNoContent(self):
        """A cut name cannot decide who may see an entry's content, so its row has none."""
        self.assertEqual(self.row_after({"Kind": "service-defaults", "Name": "a" * 2000}).content, b"")

    def test_passwordAtCut(self):
        """The name of a token that is too large has no part of a password."""
        self.patch(contents, "RECORD_BYTES_MAX", 100)
        self.write_token(description=f"http://me:{'hunter' * 1000}@db")
        self.assertEqual(self.server.rows()[0].name, "http://")
