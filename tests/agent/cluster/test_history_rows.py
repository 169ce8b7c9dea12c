"""The sources, links and causes in the history's rows, as the route shows them."""

from msgspec.structs import replace

from tests.agent.cluster.histories import HistoryTestCase, defaults, intentions
from txconsul.client import HistoryEntry
from txconsul.records.history import ShownChange
from txconsul.state.history import rows as history_rows
from txconsul.state.history import sources

WEB = "kind=intention&name=db&source=web"


class SourceTests(HistoryTestCase):
    def setUp(self):
        self.start(1, 0)
        self.write("config", intentions("db", cron="deny", web="deny"))
        self.write("config", intentions("db", cron="allow", web="deny"))

    def sources(self, query, *token):
        return [row.get("Sources") for row in self.rows(query, *token)]

    def forget(self, **fields):
        """Replace fields of all rows."""
        history, changed = self.leader.agent.server.context.history, history_rows.ChangeRows()
        self.rows()
        for row in history.rows:
            changed.add(replace(row, **fields) if row.kind == "service-intentions" else row)
        history.rows = changed

    def test_filter(self):
        """A search by source leaves out the changes of other sources."""
        self.assertEqual(self.sources(WEB), [["cron", "web"]])

    def test_sourceAction(self):
        """A row says what has happened to its intentions. One of 0.17.0 gets that from its content."""
        for actions in ({"cron": "allow"}, {"cron": "allow", "api": "deny"}, {"cron": "allow", "web": "deny"}):
            self.write("config", intentions("db", **actions))
        for _ in range(2):
            found = [row["SourceAction"] for row in self.rows("kind=intention")]
            self.assertEqual(found, ["update", "create", "delete", "update", "create"])
            self.forget(source_action="")

    def test_actionOfOwnSource(self):
        """A token that may read only one source gets the action of that source."""
        self.write("config", intentions("db", cron="deny"))
        row = self.rows(WEB, self.token_with('service "web" { policy = "read" }'))[0]
        self.assertEqual(row["SourceAction"], "delete")

    def test_needsKind(self):
        """A source is refused for other kinds."""
        self.assertEqual(self.ask("GET", "txconsul/history?source=web").status, 400)

    def test_unnamedSource(self):
        """The filter is exact also for the sources that a row only counts."""
        self.patch(sources, "SOURCES_MAX", 1)
        self.write("config", intentions("db", a="deny", b="deny", cron="allow", web="deny"))
        self.write("config", intentions("db", a="allow", b="deny", cron="allow", web="allow"))
        self.assertEqual(self.sources(WEB), [["a"], ["cron", "web"]])

    def test_sourcesFromContent(self):
        """A row without sources, as of 0.16.0, gets them from its content."""
        self.forget(sources=None, source_action="")
        self.assertEqual(self.sources("kind=intention"), [["cron"], ["cron", "web"]])

    def test_unknownSources(self):
        """A row whose sources cannot be known is listed for any source."""
        self.forget(sources=None, content=b"")
        self.assertEqual(self.sources(WEB), [None, None])

    def test_readerOfSource(self):
        """A token that may read an intention by its source gets its changes, without other sources or contents."""
        (row,) = self.rows(f"{WEB}&content=true", self.token_with('service "web" { policy = "read" }'))
        self.assertEqual((row["Sources"], row["After"], row["Omitted"]), (["web"], None, "denied"))

    def test_readerOfSourceAndUnknown(self):
        """A token that may read only the source gets no row that may concern only others, and learns that."""
        token = self.token_with('service "web" { policy = "read" }')
        self.forget(sources=None, content=b"")
        page = self.page(WEB, token)
        self.assertEqual((page["Changes"], page["Filtered"]), ([], True))

    def test_readerOfOtherSource(self):
        """A token that may read neither side is refused. A peer's service is not the one of that name."""
        token = self.token_with('service_prefix "" { policy = "read" } service "db" { policy = "deny" }')
        for query, secret in (
            ("kind=intention&name=db&source=peer:east/web", token),
            ("kind=intention&name=db", token),
            (WEB, self.token_with('service "cron" { policy = "read" }')),
        ):
            self.assertEqual(self.ask("GET", f"txconsul/history?{query}", b"", secret).status, 403, query)

    def test_readerOfOtherSourceWithoutName(self):
        """Without a destination, a token that may read neither side gets no row."""
        self.assertEqual(self.rows("kind=intention&source=web", self.token_with('service "a" { policy = "read" }')), [])

    def test_partial(self):
        """A row says that its contents have only some sources."""
        for action in ("deny", "allow"):
            self.write("config", intentions("db", web=action, **{f"s{number}": "deny" for number in range(60)}))
        self.assertEqual([row.get("Partial") for row in self.rows("kind=intention&content=true&limit=2")], [True, None])


class LinkTests(HistoryTestCase):
    def setUp(self):
        self.start(1, 0)
        self.links = [{"ID": self.write("acl/policy", {"Name": name})["ID"], "Name": name} for name in ("a", "b")]
        self.path = "acl/token/" + self.write("acl/token", {"Policies": self.links})["AccessorID"]

    def test_removedHiddenLink(self):
        """A write that only drops the link to a deleted policy has a row, which shows that link."""
        self.delete(f"acl/policy/{self.links[1]['ID']}")
        self.write(self.path, self.read(self.path))
        row = self.rows("content=true")[0]
        self.assertEqual([row[side].get("DeletedPolicies") for side in ("Before", "After")], [self.links[1:], None])

    def test_addedHiddenLink(self):
        """A write that only adds such a link has a row too."""
        self.write(self.path, {"Policies": self.links[:1]})
        self.delete(f"acl/policy/{self.links[1]['ID']}")
        self.write(f"{self.path}?undelete=true", {"Policies": self.links})
        self.assertEqual(self.rows("content=true")[0]["After"]["DeletedPolicies"][0]["ID"], self.links[1]["ID"])

    def test_reordering(self):
        """Another order of the links gets no row."""
        self.write(self.path, {"Policies": self.links[::-1]})
        self.assertEqual(self.rows()[0]["Action"], "create")


class FieldTests(HistoryTestCase):
    def setUp(self):
        self.start(1, 0)

    def test_restore(self):
        """A restore has its snapshot's index as a number."""
        saved = self.ask("GET", "snapshot")
        self.write("snapshot", saved.body)
        self.assertEqual(self.rows()[0]["SnapshotIndex"], int(saved.headers["x-consul-index"]))

    def test_gap(self):
        """A gap has its cause as a code, and in words."""
        self.patch(history_rows, "BYTES_MAX", 1)
        self.write("config", defaults("web"))
        (row,) = self.rows("kind=service-defaults")
        self.assertEqual((row["Cause"], row["Name"]), ("full", "the history was full"))

    def test_longName(self):
        """An entry whose name is cut in its row is found by its whole name."""
        self.write("config", defaults("A" * 2000))
        self.assertEqual(len(self.rows(f"kind=service-defaults&name={'a' * 2000}")), 1)

    def test_client(self):
        """The client's entry has an attribute for each field of a change."""
        self.assertEqual({*HistoryEntry.__struct_encode_fields__} - {"_other"}, {*ShownChange.__annotations__})
