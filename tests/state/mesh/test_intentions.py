"""Changes of single intentions."""

from typing import Any

from tests.state.mesh.entries import EntriesTestCase
from txconsul.errors import InvalidRequest
from txconsul.language.go.time import pack_time
from txconsul.records.command import Command
from txconsul.records.config_entry.intentions import IntentionHTTPPermission, IntentionPermission, SourceIntention
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.mesh.intentions import Intention, IntentionMutation, IntentionRequest, precedence_order
from txconsul.records.mesh.virtual_ip import ServiceName

DB = ServiceName(name="db")
OLD, NEW = pack_time(10**18), pack_time(2 * 10**18)


class IntentionTests(EntriesTestCase):
    """A state with intentions as configuration entries."""

    def setUp(self) -> None:
        super().setUp()
        self.it.apply(Command.INTENTION, IntentionRequest(op="delete-all"))

    def mutate(self, op: str, source: str = "", id: str = "", **fields: Any) -> Any:
        """Change an intention for db, and return the result."""
        value = SourceIntention(name=source, **fields) if fields else None
        change = IntentionMutation(destination=DB, source=ServiceName(name=source), id=id, value=value)
        return self.it.apply(Command.INTENTION, IntentionRequest(op=op, mutation=change))

    def older(self, op: str, source: str, id: str, time: bytes, **fields: Any) -> Any:
        """The same in the older format; a new intention is identified only by its value."""
        times = {"legacy_create_time": time, "legacy_update_time": time}
        return self.mutate(op, source, id="" if op == "create" else id, legacy_id=id, action="deny", **times, **fields)

    def sources(self) -> list[tuple[str, str, int]]:
        """Return the current names, actions and precedences."""
        entry: Any = self.entries.get("service-intentions", "db")
        return [] if entry is None else [(one.name, one.action, one.precedence) for one in entry.sources]

    def test_changed(self) -> None:
        """
        The first intention for a destination creates its config entry, and deleting the last one deletes the entry. An
        exact source is listed before C{*}. Deleting a missing intention changes nothing.
        """
        self.assertIsNone(self.mutate("upsert", "*", action="deny"))
        self.assertIsNone(self.mutate("upsert", "web", action="deny"))
        self.assertIsNone(self.mutate("upsert", "web", action="allow"))
        self.assertEqual(self.sources(), [("web", "allow", 9), ("*", "deny", 8)])
        self.mutate("delete", "web")
        index = self.entries.index
        self.assertIsNone(self.mutate("delete", "web"))
        self.assertEqual((self.sources(), self.entries.index), ([("*", "deny", 8)], index))
        self.mutate("delete", "*")
        self.assertEqual(self.entries.list(), ())

    def test_refused(self) -> None:
        """A change that would be invalid in an entry is refused."""
        for op, fields, text in (
            ("upsert", {"action": "perhaps"}, "Sources[0].Action must be set to 'allow' or 'deny'"),
            ("turn", {"action": "allow"}, "Invalid Intention mutation operation 'turn'"),
            ("update", {"action": "allow"}, "Cannot modify non-existent intention: ''"),
        ):
            result = self.mutate(op, "web", **fields)
            self.assertIsInstance(result, InvalidRequest)
            self.assertEqual(str(result), text)
        self.assertEqual(self.sources(), [])

    def test_older(self) -> None:
        """
        Updating an intention in the older format, which has an ID, keeps its creation time. Creating one is refused if
        its source already has one, or if the destination has an intention in the new format.
        """
        self.assertIsNone(self.older("create", "web", "i1", OLD))
        self.assertIsNone(self.older("update", "web", "i1", NEW, description="d"))
        entry: Any = self.entries.get("service-intentions", "db")
        (source,) = entry.sources
        self.assertEqual((source.legacy_create_time, source.legacy_update_time), (OLD, NEW))
        self.assertEqual((source.description, source.legacy_meta), ("d", {}))
        self.assertIsInstance(self.older("create", "web", "i2", OLD), InvalidRequest)
        self.assertIsNone(self.mutate("delete", id="i1"))
        self.mutate("upsert", "api", action="allow")
        self.assertIn("cannot use legacy intention API", str(self.older("create", "web", "i3", OLD)))

    def test_read(self) -> None:
        """
        Intentions are listed by precedence: exact names, then any source, then any destination. Lookups by source or
        destination include the wildcards, and the first match decides whether a connection is allowed.
        """
        for source, destination, action in (
            ("*", "*", "deny"),
            ("web", "*", "allow"),
            ("*", "db", "allow"),
            ("web", "db", "deny"),
            ("web", "mail", "allow"),
        ):
            value = SourceIntention(name=source, action=action)
            change = IntentionMutation(
                destination=ServiceName(name=destination), source=ServiceName(name=source), value=value
            )
            self.it.apply(Command.INTENTION, IntentionRequest(op="upsert", mutation=change))
        intentions = self.it.store.intentions

        def pairs(found: list[Intention]) -> list[str]:
            return [f"{one.source_name}>{one.destination_name}" for one in found]

        every = sorted(intentions.each(), key=precedence_order)
        self.assertEqual(pairs(every), ["web>db", "web>mail", "*>db", "web>*", "*>*"])
        self.assertEqual(pairs(intentions.for_destination("db")), ["web>db", "*>db", "web>*", "*>*"])
        self.assertEqual(pairs(intentions.for_source("web")), ["web>db", "web>mail", "*>db", "web>*", "*>*"])
        self.assertEqual(pairs(intentions.for_source("api")), ["*>db", "*>*"])
        self.assertEqual(pairs(intentions.for_destination("*")), ["web>*", "*>*"])
        self.assertIsNone(intentions.of("api", "db"))
        allowed = {
            (source, destination): intentions.decision(source, destination, True).allowed
            for source in ("web", "api")
            for destination in ("db", "mail", "x")
        }
        self.assertEqual([pair for pair, may in allowed.items() if may], [("web", "mail"), ("web", "x"), ("api", "db")])

    def test_undecided(self) -> None:
        """
        Without an intention, the default applies; with permissions for requests, a connection is not allowed by name
        alone.
        """
        intentions = self.it.store.intentions
        for default in (True, False):
            self.assertEqual(intentions.decision("web", "db", default).allowed, default)
        http = ServiceConfigEntry(name="db", protocol="http").normalize()
        self.it.apply(Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=http))
        permission = IntentionPermission(action="allow", http=IntentionHTTPPermission(path_exact="/"))
        self.assertIsNone(self.mutate("upsert", "web", permissions=(permission,)))
        decision = intentions.decision("web", "db", True)
        self.assertEqual((decision.allowed, decision.has_permissions, decision.has_exact), (False, True, True))

    def test_id(self) -> None:
        """An intention with an id is found by it, ignoring case; an invalid id is an error."""
        id = "0a0b0c0d-1111-2222-3333-444455556666"
        self.older("create", "web", id, OLD)
        found = self.it.store.intentions.with_id(id.upper())
        assert found is not None
        self.assertEqual((found.id, found.source_name, found.created_at), (id, "web", OLD))
        self.assertIsNone(self.it.store.intentions.with_id(id.replace("a", "b")))
        self.assertRaises(InvalidRequest, self.it.store.intentions.with_id, "i1")

    def test_oldForm(self) -> None:
        """
        Writing an intention is refused until the system metadata records that intentions are stored as config entries.
        """
        self.it.store.tables.metadata.remove("intention-format")
        self.assertIsInstance(self.mutate("upsert", "web", action="allow"), InvalidRequest)
