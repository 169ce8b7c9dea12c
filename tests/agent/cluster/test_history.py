"""The history of changes, as the route shows it."""

import gzip
import json
import zlib
from datetime import datetime

import msgpack
from twisted.internet.defer import maybeDeferred
from twisted.internet.protocol import Factory, Protocol

from tests import slow
from tests.agent.cluster.histories import EVENTS, HistoryTestCase, defaults
from tests.agent.grpc_services.calling import ROOT, SERVER_PORT
from tests.agent.grpc_services.messages import AUTH_METHOD, LOGIN, Method, bearer_token
from txconsul.errors import PermissionDenied
from txconsul.net.dialing import DialTarget, dial
from txconsul.records.codec.gomsgpack import pack
from txconsul.records.history import HistoryRequest
from txconsul.records.query import Context
from txconsul.state.history import rows as history_rows
from txconsul.state.history.authors import LEADER, author_of
from txconsul.state.kv_events import changes, large_writes
from txconsul.testing.memory_agent import BEGAN_UTC

DAY = 86400
FORGED = {"TxconsulAuthor": json.dumps(["token", "00000000-0000-0000-0000-00000000beef", "Bob", ""])}


def authors(rows):
    return [row["Author"]["AccessorID"] or row["Author"]["Type"] for row in rows]


class _LoginWithField(Method):
    def encode(self, **fields):
        """Add the author as a field that the message does not declare."""
        return b"\x7a%c%b" % (len(forged := pack(FORGED)), forged) + super().encode(**fields)


@slow
class AuthorTests(HistoryTestCase):
    via = "client1"

    def setUp(self):
        self.start(3, 1, kv_events=EVENTS)
        self.ann, self.ann_id = self.admin("Ann")

    def test_eachWrite(self):
        """Each way to write through a client agent has the caller's token as its author."""
        start, write = self.last(), lambda *request, **how: self.write(*request, token=self.ann, **how)
        write("config", defaults("web"))
        write("connect/intentions/exact?source=a&destination=b", {"Action": "allow"})
        write("connect/intentions", {"SourceName": "a", "DestinationName": "c", "Action": "deny"}, method="POST")
        paths = [
            "config/service-defaults/web",
            f"acl/token/{write(f'acl/token/{self.ann_id}/clone', {})['AccessorID']}",
        ]
        paths += [f"acl/{kind}/{write(f'acl/{kind}', {'Name': 'n'})['ID']}" for kind in ("policy", "role")]
        write("acl/auth-method", AUTH_METHOD)
        rule = write("acl/binding-rule", {"AuthMethod": "pods", "BindType": "role", "BindName": "n"})
        write("kv/a", b"1")
        write("txn", [{"KV": {"Verb": "set", "Key": "b"}}])
        for path in (*paths, f"acl/binding-rule/{rule['ID']}", "acl/auth-method/pods", "kv/a"):
            self.delete(path, self.ann)
        self.assertEqual(authors(self.rows(f"after={start}") + self.rows("kind=key")), [self.ann_id] * 17)

    def test_forgedByHTTP(self):
        """An author in a value, a parameter or a header is ignored. As a field of an object, it is refused."""
        self.assertEqual(self.ask("PUT", "acl/policy", {**FORGED, "Name": "p"}, self.ann).status, 400)
        for path, body in ("acl/policy", {"Name": "p"}), ("kv/a", pack(FORGED)):
            self.assertEqual(self.ask("PUT", f"{path}?TxconsulAuthor=Bob", body, self.ann, **FORGED).status, 200)
        self.write("config", defaults("web", Meta=FORGED), self.ann)
        self.assertEqual(authors(self.rows("limit=2") + self.rows("kind=key")), [self.ann_id] * 3)

    def test_forgedByRPC(self):
        """An author as the first field of a call is ignored, at the leader and at a follower."""
        for server in (self.leader, self.follower):
            common = {**FORGED, "Datacenter": "dc1", "Token": self.ann}
            entry = pack("service-defaults") + pack(common | {"Op": "upsert", "Entry": defaults(server.name)})
            self.send(server, "ConfigEntry.Apply", entry)
            self.send(server, "ACL.PolicySet", common | {"Policy": {**FORGED, "Name": server.name}})
            self.send(server, "KVS.Apply", common | {"Op": "set", "DirEnt": {"Key": server.name}})
        rows = self.rows("limit=4") + self.rows("kind=key")
        self.assertEqual(authors(rows), [self.ann_id] * 6)

    def send(self, server, method, body):
        """Make a call in Consul's format, and wait for its effect."""
        protocol = Protocol()
        dial(self.cluster.client, DialTarget(server.address, SERVER_PORT), Factory.forProtocol(lambda: protocol), 5.0)
        self.cluster.until(lambda: protocol.transport is not None)
        protocol.transport.write(b"\0" + msgpack.packb({"ServiceMethod": method, "Seq": 1}) + pack(body))
        self.cluster.advance(1)
        protocol.transport.loseConnection()

    def test_forgedByGRPC(self):
        """An author in a login by gRPC is neither that of its command, nor of the changes by its token."""
        self.add_auth_method()
        fields = {"auth_method": "pods", "bearer_token": bearer_token("web"), "meta": FORGED}
        token = self.call(self.follower, _LoginWithField(*LOGIN), **fields).token
        (login,) = [one.data for one in self.leader.disk.log.entries if token.accessor_id.encode() in (one.data or b"")]
        self.write("config", defaults("web"), token.secret_id)
        author = self.rows()[0]["Author"]
        self.assertEqual(
            (author_of(login), author["AccessorID"], author["AuthMethod"]), (LEADER, token.accessor_id, "pods")
        )

    def test_session(self):
        """The end of a session is the author of its key's deletion."""
        session = self.write("session/create", {"Behavior": "delete"})["ID"]
        self.write(f"kv/lock?acquire={session}", b"", self.ann)
        self.write(f"session/destroy/{session}")
        self.assertEqual(authors(self.rows("kind=key")), ["session", self.ann_id])

    def test_restore(self):
        """After a restore, each server has the changes that it took back, and the same row for the restore."""
        saved = self.ask("GET", "snapshot").body
        self.write("config", defaults("web"))
        self.write("snapshot", saved, self.ann)
        self.cluster.advance(10)
        self.follower.kill()
        next(server for server in self.cluster.servers if not server.is_up).start()
        self.cluster.advance(20)
        expected = self.rows("content=true")
        self.assertEqual([row["Action"] for row in expected[:2]], ["restore", "create"])
        self.assertEqual(authors(expected[:1]), [self.ann_id])
        for server in self.cluster.servers:
            self.via = server.name
            self.assertEqual(self.rows("content=true&stale"), expected)


@slow
class ReplicationTests(HistoryTestCase):
    def test_copies(self):
        """Replication is the author of a secondary datacenter's entries, policies and keys."""
        self.start(1, 0, ("dc1", "dc2"), kv_events=EVENTS)
        secondary = self.cluster["dc2-server1"]
        self.cluster.result(secondary.stop())
        secondary.configuration["kv_replication"] = [{"source_datacenter": "dc1", "prefix": "shop/"}]
        secondary.configuration["retry_join_wan"] = ["server1"]
        secondary.start()
        for path, body in ("config", defaults("web")), ("acl/policy", {"Name": "p"}), ("kv/shop/a", b"1"):
            self.write(path, body)
        self.cluster.advance(60)
        queries = ("kind=service-defaults", "kind=policy&name=p", "kind=key&name=shop/a")
        self.assertEqual([authors(self.rows(f"{query}&dc=dc2")) for query in queries], [["replication"]] * 3)


class ReadingTests(HistoryTestCase):
    def setUp(self):
        self.start(1, 0, kv_events=EVENTS)
        self.write("config", defaults("web", Meta={"note": "harmless"}))
        self.write("config", defaults("db"))

    def test_unreadable(self):
        """A token gets only the changes of objects that it may read, and learns that others are left out."""
        page = self.page("", self.token_with('service "web" { policy = "read" }'))
        self.assertEqual(([row["Name"] for row in page["Changes"]], page["Filtered"]), (["web"], True))

    def test_refused(self):
        """A request that names what the token may not read is refused."""
        token, other = self.token_with('service "web" { policy = "read" }'), self.rows()[0]["Author"]["AccessorID"]
        for query in ("kind=policy", "kind=service-defaults&name=db", "kind=key&name=a", f"by={other}"):
            self.assertEqual(self.ask("GET", f"txconsul/history?{query}", b"", token).status, 403, query)

    def test_byName(self):
        """The changes of one config entry need only the permission to read it."""
        rows = self.rows("kind=service-defaults&name=web", self.token_with('service "web" { policy = "read" }'))
        self.assertEqual([row["Name"] for row in rows], ["web"])

    def test_entryAsPrefix(self):
        """A call that marks the name of an unreadable config entry as a prefix is refused too."""
        request = HistoryRequest(datacenter="dc1", kind="service-defaults", name=b"db", is_prefix=True)
        context = Context(token=self.token_with('service "web" { policy = "read" }'))
        answer = maybeDeferred(self.leader.agent.server.context.ask, "History.List", request, context)
        self.cluster.advance(1)
        self.failureResultOf(answer, PermissionDenied)

    def test_gapForAll(self):
        """A token that reads only some entries of a kind learns that changes of that kind were dropped."""
        token = self.token_with('service "web" { policy = "read" }')
        self.patch(history_rows, "BYTES_MAX", 1)
        self.write("config", defaults("web"))
        self.assertEqual([row["Action"] for row in self.rows("kind=service-defaults", token)], ["gap"])

    def test_restoreForAll(self):
        """A token without C{acl:read} learns of a restore."""
        token = self.token_with('service "web" { policy = "read" }')
        self.write("snapshot", self.ask("GET", "snapshot").body)
        self.assertEqual(self.rows("", token)[0]["Action"], "restore")

    def test_bootstrapEntry(self):
        """The leader is the author of an entry from the configuration."""
        self.start(1, 0, config_entries={"bootstrap": [defaults("web")]})
        self.assertEqual(authors(self.rows("kind=service-defaults")), ["leader"])

    def test_otherAuthors(self):
        """Without C{acl:read}, other authors have only their type."""
        (row,) = self.rows("", self.token_with('service "web" { policy = "write" }'))
        self.assertEqual(row["Author"], {"Type": "token", "AccessorID": "", "Name": "", "AuthMethod": ""})

    def test_contentNeedsWrite(self):
        """Only a token that may write an object gets its contents."""
        token = self.token_with('acl = "read" service "web" { policy = "read" } service "db" { policy = "write" }')
        rows = self.rows("content=true", token)
        self.assertEqual([row["Name"] for row in rows if row["Before"] or row["After"]], ["db"])
        self.assertEqual({row.get("Omitted") for row in rows if row["Name"] != "db"}, {"denied"})

    def test_contentOfOtherCase(self):
        """A change that has renamed an entry needs the permission for both names."""
        self.write("config", defaults("WEB"))
        rows = self.rows("content=true", self.token_with('service "WEB" { policy = "write" }'))
        self.assertEqual([row.get("Omitted") for row in rows], ["denied"])

    def test_unreadableKeys(self):
        """A token gets only the changes of keys that it may read."""
        for key in "ab":
            self.write(f"kv/{key}", b"1")
        page = self.page("kind=key", self.token_with('key "a" { policy = "read" }'))
        self.assertEqual(([row["Name"] for row in page["Changes"]], page["Filtered"]), (["a"], True))

    def test_keyListPolicy(self):
        """With C{enable_key_list_policy}, a token gets the names of only those keys that it may list."""
        self.start(1, 0, kv_events=EVENTS, acl={"enable_key_list_policy": True})
        for key in ("a/1", "b/1"):
            self.write(f"kv/{key}", b"1")
        token = self.token_with('key_prefix "a/" { policy = "list" } key_prefix "b/" { policy = "read" }')
        self.assertEqual([row["Name"] for row in self.rows("kind=key", token)], ["a/1"])
        self.assertEqual(self.ask("GET", "txconsul/history?kind=key&prefix=b/", b"", token).status, 403)

    def test_namedKeyWithListPolicy(self):
        """With C{enable_key_list_policy}, the changes of a key that the request names need only C{read}."""
        self.start(1, 0, kv_events=EVENTS, acl={"enable_key_list_policy": True})
        self.write("kv/a", b"1")
        rows = self.rows("kind=key&name=a", self.token_with('key "a" { policy = "read" }'))
        self.assertEqual([row["Name"] for row in rows], ["a"])

    def test_listsAllKeys(self):
        """With C{enable_key_list_policy}, a token that may list the empty prefix gets each key that it may read."""
        self.start(1, 0, kv_events=EVENTS, acl={"enable_key_list_policy": True})
        self.write("kv/a", b"1")
        token = self.token_with('key_prefix "" { policy = "list" } key "a" { policy = "read" }')
        self.assertEqual([row["Name"] for row in self.rows("kind=key", token)], ["a"])

    def test_secrets(self):
        """No row has a token's secret, an auth method's settings, or a credential of a config entry."""
        secret = self.write("acl/token", {"Description": "https://ci:hunter2@example.com"})["SecretID"]
        self.add_auth_method()
        self.write("config", defaults("web", Meta={"password": "hunter2"}))
        text = json.dumps(self.rows("content=true"))
        self.assertEqual([one for one in (secret, ROOT, "hunter2", "PUBLIC KEY") if one in text], [])

    def test_formerName(self):
        """A renamed policy is found by each of its names and by its ID."""
        id = self.write("acl/policy", {"Name": "old"})["ID"]
        self.write(f"acl/policy/{id}", {"Name": "new"})
        self.assertEqual([len(self.rows(f"kind=policy&name={name}")) for name in ("OLD", "new", id)], [2, 2, 2])

    def test_pages(self):
        """The pages together have each row once."""
        for key in "abc":
            self.write(f"kv/{key}", b"1")
        for query in ("", "kind=key"):
            rows, page = [], {"Next": 10**9}
            while page["Next"]:
                page = self.page(f"{query}&limit=1&before={page['Next']}")
                rows += page["Changes"]
            self.assertEqual(rows, self.rows(query))

    def test_badParameters(self):
        """A parameter that cannot be meant so gets status 400."""
        for query in ("kind=a", "name=a", "prefix=a", "by=ann", "since=1h", "limit=-1", "after=x"):
            self.assertEqual(self.ask("GET", f"txconsul/history?{query}").status, 400, query)

    def test_transaction(self):
        """A key that a transaction writes twice has one row, from its first state to its last."""
        self.write("kv/a?flags=1", b"")
        self.write("txn", [{"KV": {"Verb": "set", "Key": "a", "Value": value}} for value in ("MQ==", "Mg==")])
        row, _ = self.rows("kind=key&content=true")
        self.assertEqual((row["Before"]["Flags"], row["Before"]["Value"], row["After"]["Value"]), (1, None, "Mg=="))

    def test_tooManyEvents(self):
        """A write with too many events is a gap if memory has no room for it."""
        self.patch(changes, "EVENTS_MAX", 1)
        self.patch(large_writes, "BYTES_MAX", 0)
        self.write("txn", [{"KV": {"Verb": "set", "Key": key}} for key in "ab"])
        self.assertEqual([row["Action"] for row in self.rows("kind=key")], ["gap"])


@slow
class TimeTests(HistoryTestCase):
    def setUp(self):
        self.start(1, 0)
        self.server = self.cluster["server1"]

    def restart(self, downtime, **settings):
        self.cluster.result(self.server.stop())
        self.cluster.advance(downtime)
        self.server.configuration |= settings
        self.server.start()
        self.cluster.advance(20)

    def pass_days(self, days):
        """Move the server's clock, and write one entry that the history does not record."""
        self.server.wall_offset += days * DAY
        self.write("kv/a", str(self.server.wall_offset))

    def assertDeletedAt(self, seconds):
        row = self.rows("kind=key&name=a")[0]
        for text in row["Time"], self.read("txconsul/kv/history?key=a")["Changes"][0]["Time"]:
            self.assertApproximates(datetime.fromisoformat(text).timestamp(), BEGAN_UTC + seconds, 1)

    def test_afterDowntime(self):
        """A key's change after a server's downtime has its true time."""
        self.restart(0, kv_events=EVENTS)
        self.write("kv/a", b"1")
        self.restart(600)
        self.delete("kv/a")
        self.assertDeletedAt(self.cluster.clock.now)

    def test_beforeEvents(self):
        """A deletion from before C{kv_events} was enabled has its true time."""
        self.write("kv/a", b"1")
        self.delete("kv/a")
        deleted_at = self.cluster.clock.now
        self.restart(600, kv_events=EVENTS)
        self.assertDeletedAt(deleted_at)

    def test_expiry(self):
        """After 30 days, a change keeps only its row, and cannot be undone."""
        self.write("config", defaults("web"))
        self.pass_days(29)
        self.assertTrue(self.rows("content=true")[0]["After"])
        self.pass_days(2)
        row = self.rows("content=true")[0]
        self.assertEqual((row["Name"], row["After"], row["Omitted"]), ("web", None, "expired"))
        self.assertIn("30 days", self.command(1, "undo", row["Index"]))

    def contents(self):
        return [row.content for row in self.server.agent.server.machine.history.rows if row.content]

    def test_expiryInSnapshot(self):
        """A snapshot has no content that is older than 30 days."""
        self.write("config", defaults("web"))
        self.cluster.advance(1)
        content = self.contents()[-1]
        self.assertIn(b"web", zlib.decompress(content))
        self.assertIn(content, gzip.decompress(self.ask("GET", "snapshot").body))
        self.pass_days(31)
        self.assertNotIn(content, gzip.decompress(self.ask("GET", "snapshot").body))

    def test_expiryInMemory(self):
        """A server drops old contents although nobody reads the history."""
        self.cluster.advance(61)
        self.pass_days(31)
        self.cluster.advance(61)
        self.pass_days(1)
        self.assertEqual(self.contents(), [])
