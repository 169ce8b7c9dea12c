"""A write of an intention by name never changes a peer's source with that name."""

from tests.api.methods.acl.permitted import EndpointTestCase, permitted
from txconsul.door.authorizer import ALLOW_ALL
from txconsul.door.method_registry import NoCommit
from txconsul.errors import BadRequest, NotYetWritten, PermissionDenied
from txconsul.records.command import Command
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry, SourceIntention
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.mesh.intentions import Intention
from txconsul.state.mesh.intentions import Intentions


class StoredSourceTests(EndpointTestCase):
    """The stored entry has a peer's source."""

    def setUp(self):
        super().setUp()
        self.patch(Intentions, "in_entries", True)

    def allow(self, name, *peers):
        sources = tuple(SourceIntention(name=name, peer=peer, action="allow") for peer in peers)
        entry = ServiceIntentionsConfigEntry(name="db", sources=sources).normalize()
        self.served.write(Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=entry))

    def prepare(self, op, source="web", destination="db", authorizer=ALLOW_ALL):
        intention = Intention(source_name=source, destination_name=destination, action="deny")
        return self.call("Intention.Apply", authorizer, op=op, intention=intention)

    def test_peer_first(self):
        """
        A write of an intention is refused if a peer's source with the same name comes first in the stored entry. The
        error names the config entry.
        """
        for op, peers in (("upsert", ["east"]), ("upsert", ["east", ""]), ("delete", ["east", ""])):
            for source, destination in (("web", "db"), ("*", "db"), ("web", "DB")):
                self.allow(source, *peers)
                error = self.assertRaises(BadRequest, self.prepare, op, source, destination)
                self.assertIn('service-intentions config entry "db"', str(error))

    def test_harmless(self):
        """
        A write of an intention changes only the local source, not the peer's, if the local one comes first or the
        name's letter case differs.
        """
        for op, source, action in (("upsert", "web", "deny"), ("delete", "web", None), ("upsert", "WEB", "deny")):
            self.allow("web", "", "east")
            self.served.write(Command.INTENTION, self.prepare(op, source))
            local, remote = self.store.intentions.of(source, "db"), self.store.intentions.of("web", "db", "east")
            self.assertEqual((local and local.action, remote.action), (action, "allow"))

    def test_behind_deletion(self):
        """A write waits for a deletion of the local source only if a peer's source follows that one."""
        self.allow("web", "", "east")
        self.served.consensus.waiting = [self.prepare("upsert")]
        self.served.consensus.waiting = [self.prepare("delete", destination="DB")]
        for op in ("upsert", "delete"):
            self.assertRaises(NotYetWritten, self.prepare, op)
        self.allow("web", "")
        self.prepare("delete")

    def test_behind_entry(self):
        """A write waits for an entry of its destination that has a peer's source with its name."""
        entry = ServiceIntentionsConfigEntry(name="DB", sources=(SourceIntention(name="web", peer="east"),))
        self.served.consensus.waiting = [ConfigEntryRequest(op="upsert", entry=entry)]
        self.assertRaises(NotYetWritten, self.prepare, "upsert")
        self.prepare("upsert", source="api")
        self.prepare("upsert", destination="api")

    def test_nothing_to_delete(self):
        """Without a local source, a deletion succeeds and changes nothing."""
        self.allow("web", "east")
        self.assertIsInstance(self.prepare("delete"), NoCommit)

    def test_permission_first(self):
        """A token without permission gets C{PermissionDenied}, not the error about the peer's source."""
        self.allow("web", "east", "")
        for op in ("upsert", "delete"):
            self.assertRaises(PermissionDenied, self.prepare, op, authorizer=permitted())

    def test_behind_other_deletion(self):
        """A write does not wait for the deletion of another source."""
        self.allow("api", "")
        deletion = self.prepare("delete", source="api")
        self.allow("web", "", "east")
        self.served.consensus.waiting = [deletion]
        self.assertEqual(self.prepare("upsert").op, "upsert")
