"""Today's agents on the data of each release."""

import json
from pathlib import Path
from typing import Any

import msgspec

from tests.real.process import ProcessTestCase, until
from tests.released.agents import (
    DELETED_ACCESSOR,
    DEMOTED_ACCESSOR,
    EARLIER_ACCESSOR,
    SECURED_HOSTS,
    TAKEN_ACCESSOR,
    WITH_EVENTS,
    ConfiguredServer,
    FederatedServer,
    PlainServer,
    SecuredAgents,
    system_metadata,
)
from tests.released.releases import DATA, for_each, read_requests, releases, unpack
from tests.released.responses import differences
from txconsul.agent.stored.files import decode_file, decode_value
from txconsul.agent.stored.item_records import ContactNote
from txconsul.agent.tokens.former_tokens import TokenHolders
from txconsul.features.calls.destination import StoredCalls
from txconsul.leader.secure.restored_tokens import REGAINED
from txconsul.records.mesh.closing_mark import closing_mark
from txconsul.records.operator.metadata_keys import CALLS_KEYS


class PlainTestCase(ProcessTestCase):
    """Starts a server on a release's data."""

    def from_directory(self, release: Path) -> PlainServer:
        """Start a server on the data directory."""
        unpack(release / "data.tar.gz", self.data)
        return self._start(release)

    def from_snapshot(self, release: Path) -> PlainServer:
        """Restore the snapshot. The server has its own services, or anti-entropy would remove them from the catalog."""
        own = ("format", "services", "checks", "sidecar-ports", "exposed-ports")
        unpack(release / "data.tar.gz", self.data, only=own)
        server = self._start(release)
        server.command("snapshot", "restore", str(release / "backup.snap"))
        return server

    def _start(self, release: Path) -> PlainServer:
        server = PlainServer(self, json.loads((release / "agent.json").read_bytes()))
        server.start()
        return server


@for_each(releases())
class PlainDataTests(PlainTestCase):
    """A server responds as the release did."""

    def check_directory(self, release: Path) -> None:
        """It starts on the data directory."""
        self.compare(self.from_directory(release), read_requests(release))

    def check_snapshot(self, release: Path) -> None:
        """It restores the snapshot."""
        requests = [one for one in read_requests(release) if one.get("after_restore", True)]
        self.compare(self.from_snapshot(release), requests)

    def test_killed(self) -> None:
        """
        A server starts on the data of a killed release, which has objects in a Raft snapshot and in the later log.
        """
        unpack(DATA / "killed-0.1.0.tar.gz", self.data)
        self.started(kv_events={"enabled": True, "max_age": "876000h"}, server_rejoin_age_max="876000h")
        for target, lines in json.loads((self.data / "answers.json").read_bytes()).items():
            self.assertEqual([*map(json.loads, self.ask("GET", f"/v1/{target}").body.splitlines())], lines, target)

    def compare(self, server: PlainServer, requests: list[dict[str, Any]]) -> None:
        """Wait until all responses are the recorded ones."""
        until(lambda: not differences(server, requests), lambda: "\n".join(differences(server, requests)))


@for_each(releases(since=(0, 16, 0)))
class AppliedSetTests(PlainTestCase):
    """A server to which a set was applied."""

    def assertCreatedByToken(self, server: PlainServer, query: str) -> None:
        """Check that the history has one creation that matches a query, and that it names the management token."""
        rows = server.ask("GET", f"/v1/txconsul/history?{query}").json()["Changes"]
        accessor = server.ask("GET", "/v1/acl/token/self").json()["AccessorID"]
        self.assertEqual([row["Author"]["AccessorID"] for row in rows if row["Action"] == "create"], [accessor])

    def check_record(self, release: Path) -> None:
        """The set still knows its objects."""
        self.assertIn("0 changes, 2 unchanged", self.from_directory(release).apply_set())

    def check_historyInDirectory(self, release: Path) -> None:
        """The data directory has the author of a config entry."""
        self.assertCreatedByToken(self.from_directory(release), "kind=service-defaults&name=applied")

    def check_historyInSnapshot(self, release: Path) -> None:
        """The snapshot has the author of a config entry."""
        self.assertCreatedByToken(self.from_snapshot(release), "kind=service-defaults&name=applied")

    def check_historyOfKey(self, release: Path) -> None:
        """The data directory has the author of a key."""
        self.assertCreatedByToken(self.from_directory(release), "kind=key&name=applied/colour")


@for_each(releases(since=(0, 11, 0)))
class ConfiguredDataTests(ProcessTestCase):
    """A server remembers what its configuration has caused."""

    def server(self, release: Path) -> ConfiguredServer:
        """Return the server, which is not started yet."""
        unpack(release / "configured.tar.gz", self.data)
        return ConfiguredServer(self)

    def check_sparedArchive(self, release: Path) -> None:
        """It deletes its own old archives, but not the one that it found when it was founded."""
        server = self.server(release)
        recorded = server.archives()
        server.start()
        self.comes(lambda: server.archives() & recorded, {server.spared})

    def check_editedTags(self, release: Path) -> None:
        """It notices that the tags in its file were edited, and replaces those in the catalog."""
        server = self.server(release)
        server.start(tag="edited")
        self.comes(server.tags, ["edited"])

    def check_watchWithNewToken(self, release: Path) -> None:
        """A watch with another token does not repeat what its handler has got."""
        server = self.server(release)
        server.start(token="new")
        self.comes(lambda: server.handled("results"), [b"recorded"])
        self.ask("PUT", "/v1/kv/watched", b"new")
        self.comes(lambda: server.handled("changes"), [b"new"])


@for_each(releases(since=(0, 3, 0)))
class SecuredDataTests(ProcessTestCase):
    """A secured server and its client agent."""

    def check_start(self, release: Path) -> None:
        """Both work without a new invitation, also if their certificates have expired."""
        unpack(release / "secured.tar.gz", self.data)
        agents = SecuredAgents(self)
        agents.start("server")
        agents.start("client")
        agents.expect("client", "GET", "/v1/kv/kept?raw&consistent", b"^secured$")
        agents.expect("client", "PUT", "/v1/kv/new", b"^true$", b"x")
        agents.expect("client", "GET", "/v1/agent/services", b'"till"')
        agents.expect("server", "GET", "/v1/catalog/service/till", b'"till"')
        agents.expect("client", "GET", "/v1/agent/connect/ca/leaf/till", b"BEGIN CERTIFICATE")
        for name in SECURED_HOSTS:
            agents.expect("server", "GET", "/v1/operator/agents", f'"Name":"{name}"'.encode())


class DeletionTestCase(ProcessTestCase):
    """A secured server that has deleted management tokens."""

    def restore(self, release: Path, snapshot: str) -> None:
        """Restore a snapshot from before the deletions, and keep its notices and the list of tokens."""
        unpack(release / "secured.tar.gz", self.data)
        agents = SecuredAgents(self)
        agents.start("server")
        agents.expect("server", "GET", "/v1/acl/tokens?consistent", b"AccessorID")
        self.notices = agents.expect("server", "PUT", "/v1/snapshot", b"", (self.data / snapshot).read_bytes()).body
        self.tokens = agents.command("acl", "token", "list")

    def assertReturns(self, accessor: str) -> None:
        """Check that a token exists again, and that the notice says so."""
        self.assertIn(accessor, self.tokens)
        self.assertRegex(self.notices.decode(), f'{REGAINED}: [^"]*{accessor}')

    def assertNarrowedToken(self, release: Path, accessor: str) -> None:
        """Check that a token that was narrowed and then deleted returns only if its release has left no note."""
        if release in releases(since=(0, 18, 0)):
            self.assertNotIn(accessor, self.tokens)
        else:
            self.assertReturns(accessor)


@for_each(releases(since=(0, 15, 0)))
class DeletionNoteTests(DeletionTestCase):
    """The notes of deleted tokens."""

    def check_restore(self, release: Path) -> None:
        """A restore brings back no token with a note, and names one without."""
        self.restore(release, "before-deletion.snap")
        self.assertNotIn(DELETED_ACCESSOR, self.tokens)
        if release in releases(since=(0, 16, 0)):
            self.assertNarrowedToken(release, DEMOTED_ACCESSOR)


@for_each(releases(since=(0, 17, 0)))
class SecondRestoreTests(DeletionTestCase):
    """A secured server that has restored an earlier snapshot. 0.17.0 has stored a record of that, which is ignored."""

    def check_restore(self, release: Path) -> None:
        """A token that the first restore has taken away comes back, and is named."""
        self.restore(release, "before-restore.snap")
        self.assertReturns(TAKEN_ACCESSOR)
        self.assertNarrowedToken(release, EARLIER_ACCESSOR)


@for_each(releases(since=(0, 17, 0)))
class SecuredAdditionsTests(ProcessTestCase):
    """The rest of what the secured agents have stored."""

    def agents(self, release: Path) -> SecuredAgents:
        """Return the agents, which are not started yet."""
        unpack(release / "secured.tar.gz", self.data)
        return SecuredAgents(self)

    def check_history(self, release: Path) -> None:
        """The rows of the history have their fields, and a large write hides no changes of other keys."""
        (agents := self.agents(release)).start("server", *WITH_EVENTS)

        def rows(query: str) -> list[dict[str, Any]]:
            return agents.expect("server", "GET", f"/v1/txconsul/history?{query}", b"").json()["Changes"]

        change = rows("kind=service-intentions&name=popular")[0]
        self.assertEqual((change["Sources"][-1], change["MoreSources"]), ("caller-099", 2))
        self.assertIn(("invitation", "create"), [(row["Kind"], row["Action"]) for row in rows("kind=invitation")])
        self.assertEqual([row["SnapshotIndex"] > 0 for row in rows("") if row["Action"] == "restore"], [True])
        gaps = [row["ID"] for row in rows("kind=key&prefix=large/") if row.get("Cause") == "large-write"]
        self.assertEqual(gaps, ["large/"])
        deletion, creation, *_ = rows("kind=key&name=expiring&content=true")
        self.assertEqual(deletion["Before"]["ExpiresAt"], creation["After"]["ExpiresAt"])

    def check_closingMark(self, release: Path) -> None:
        """The only root of the mesh has its mark, without which Envoys would drain their connections."""
        (agents := self.agents(release)).start("server")
        roots = agents.expect("server", "GET", "/v1/connect/ca/roots", b"Name").json()["Roots"]
        self.assertEqual([closing_mark(root["Name"]) > 0 for root in roots], [True])

    def check_secondFounder(self, release: Path) -> None:
        """A server that has found the cluster founds no other while that one is down."""
        self.agents(release).refuse_second_founder()

    def check_calls(self, release: Path) -> None:
        """The record of calls can be read. A running server would drop its rows after 100 days."""
        unpack(release / "secured.tar.gz", self.data)
        entry = system_metadata(self.data / "before-deletion.snap")[CALLS_KEYS + "till"]
        rows = msgspec.json.decode(entry, type=StoredCalls).rows
        self.assertEqual([row[:-1] for row in rows], [("web", "", "dc1", True, 3)])

    def check_cache(self, release: Path) -> None:
        """The client agent's cache has the trust domain and the services of a token. An agent would drop old items."""
        unpack(release / "secured.tar.gz", self.data)

        def items[T](kind: str, record: type[T]) -> list[T]:
            files = self.data.glob(f"client/cache/{kind}-*")
            return [decode_value(decode_file(file.read_bytes(), 1 << 20).data, record) for file in files]

        (note,) = items("contact", ContactNote)
        self.assertRegex(note.cluster.trust_domain, r"\.consul$")
        self.assertIn("till", [name for holders in items("token", TokenHolders) for name in holders.names])


@for_each(releases(since=(0, 10, 0)))
class FederatedDataTests(ProcessTestCase):
    """The promoted datacenter C{dc2}, and its secondary C{dc1}."""

    def servers(self, release: Path) -> tuple[FederatedServer, FederatedServer]:
        """Return the servers of the secondary and of the primary, which are not started yet."""
        unpack(release / "federated.tar.gz", self.data)
        return FederatedServer(self, "dc1"), FederatedServer(self, "dc2")

    def check_replication(self, release: Path) -> None:
        """The secondary has its copies while it is alone, and follows the primary when that returns."""
        secondary, primary = self.servers(release)
        secondary.start(primary="dc2")
        secondary.expect("GET", "/v1/acl/policies", b'"after-promotion"')
        primary.start(primary="dc2")
        primary.replicate_to(secondary, "after-upgrade")

    def check_promotions(self, release: Path) -> None:
        """A promotion of the secondary extends its stored list. The primary is down, so it cannot supply the list."""
        secondary, _ = self.servers(release)
        secondary.start(primary="dc1")
        promotions = until(lambda: secondary.promotions("dc1"), lambda: "dc1 is not promoted")
        self.assertEqual(promotions[:-1], json.loads((self.data / "promotions.json").read_bytes()))

    def check_defaultToken(self, release: Path) -> None:
        """An agent without a default token restores a service and a check in the catalog with their stored ones."""
        _, server = self.servers(release)
        server.start(primary="dc2")
        for field in ("ServiceID", "CheckID"):
            server.expect("PUT", "/v1/catalog/deregister", b"^true", {"Node": "server", field: "tokenless"})
        server.stop()
        server.start(primary="dc2")  # anti-entropy runs at the start
        server.expect("GET", "/v1/catalog/service/tokenless", b'"ServiceID":"tokenless"')
        server.expect("GET", "/v1/health/node/server", b'"CheckID":"tokenless"')
