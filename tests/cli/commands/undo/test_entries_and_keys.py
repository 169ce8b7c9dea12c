"""C{txconsul undo} for config entries, intentions and keys."""

from tests import slow
from tests.agent.cluster.histories import defaults, intentions
from tests.cli.commands.undo.undo_case import UndoTestCase


def router(*routes):
    """Return a router with a route for each pair of a path and a credential."""
    matches = [{"PathPrefix": path, "Header": [{"Name": "Authorization", "Exact": secret}]} for path, secret in routes]
    return {"Kind": "service-router", "Name": "web", "Routes": [{"Match": {"HTTP": match}} for match in matches]}


class EntryTests(UndoTestCase):
    def test_changedSince(self):
        """An entry that has changed since stays, with status 2."""
        self.write("config", defaults("web", "tcp"))
        index = self.change("config", defaults("web", "http"))
        self.write("config", defaults("web", "grpc"))
        self.assertIn('Protocol: "http" -> "grpc"', self.command(2, "undo", index))
        self.assertEqual(self.read("config/service-defaults/web")["Protocol"], "grpc")

    def test_changedMeanwhile(self):
        """A write between the read and the write of an undo stays."""
        index, exchange = self.change("config", defaults("web")), self.exchange

        def interfere(request):
            if request.method == "DELETE":
                self.write("config", defaults("web", "grpc"))
            return exchange(request)

        self.exchange = interfere
        self.command(2, "undo", index)
        self.assertEqual(self.read("config/service-defaults/web")["Protocol"], "grpc")

    def test_dryRunNeedsWrite(self):
        """A dry run by a token that may only read the object shows none of its contents."""
        index = self.change("config", defaults("web", Meta={"note": "hunter2"}))
        reader = self.token_with('service "web" { policy = "read" }')
        self.assertNotIn("hunter2", self.command(1, "undo", "-dry-run", index, token=reader))

    def test_dryRunConflict(self):
        """A dry run fails if the servers would refuse the write."""
        index = self.change("config", defaults("web"))
        self.write("config", router(("/a", "s")))
        self.assertIn("does not permit advanced routing", self.command(1, "undo", "-dry-run", index))

    def test_untouchedSecret(self):
        """A route that was put before one with a credential is removed, and the other keeps its credential."""
        self.write("config", defaults("web"))
        self.write("config", router(("/a", "first")))
        expected = self.read("config/service-router/web")["Routes"]
        self.command(0, "undo", self.change("config", router(("/b", "second"), ("/a", "first"))))
        self.assertEqual(self.read("config/service-router/web")["Routes"], expected)

    def test_replacedSecret(self):
        """A change that has replaced a secret is not undone, although both states look the same."""
        self.write("config", defaults("web", Meta={"password": "a"}))
        self.assertIn("secret", self.command(1, "undo", self.change("config", defaults("web", Meta={"password": "b"}))))

    def test_laterSecret(self):
        """An entry whose secret was replaced after its creation is not deleted."""
        index = self.change("config", defaults("web", Meta={"password": "a"}))
        self.write("config", defaults("web", Meta={"password": "b"}))
        self.command(2, "undo", index)
        self.assertEqual(self.read("config/service-defaults/web")["Meta"], {"password": "b"})

    def test_pathOfKey(self):
        """The path of a certificate's key is no secret, so its change is undone."""
        entry = {"Kind": "file-system-certificate", "Name": "shop", "Certificate": "/a.crt", "PrivateKey": "/a.key"}
        self.write("config", entry)
        self.command(0, "undo", self.change("config", entry | {"PrivateKey": "/b.key"}))
        self.assertEqual(self.read("config/file-system-certificate/shop")["PrivateKey"], "/a.key")


class RestoreTests(UndoTestCase):
    def setUp(self):
        super().setUp()
        self.write("config", intentions("db", web="deny"))
        self.before = self.ask("GET", "snapshot").body
        self.write("config", intentions("db", web="allow"))
        self.repair = self.change("config", intentions("db", web="deny"))
        self.after = self.ask("GET", "snapshot").body

    def test_takenBack(self):
        """An undo does not bring back a state that a restore has discarded."""
        self.write("snapshot", self.before)
        self.assertIn("a restore has already taken it back", self.command(1, "undo", self.repair))

    def test_inSnapshot(self):
        """A change that the restored snapshot has can be undone."""
        self.write("snapshot", self.after)
        self.command(0, "undo", self.repair)
        self.assertEqual(self.actions(), {"web": "allow"})

    def test_broughtBack(self):
        """A change that a second restore has brought back can be undone."""
        self.write("snapshot", self.before)
        self.write("snapshot", self.after)
        self.command(0, "undo", self.repair)
        self.assertEqual(self.actions(), {"web": "allow"})


@slow
class IntentionTests(UndoTestCase):
    def test_otherSourcesStay(self):
        """Later changes of other sources neither block an undo nor are lost."""
        created = self.change("config", intentions("db", web="deny"))
        updated = self.change("config", intentions("db", web="allow"))
        self.write("config", intentions("db", web="allow", api="allow"))
        self.command(0, "undo", updated)
        self.assertEqual(self.actions(), {"web": "deny", "api": "allow"})
        self.command(0, "undo", created)
        self.assertEqual(self.actions(), {"api": "allow"})

    def test_otherFields(self):
        """Deleted intentions do not return into an entry with other settings, which would apply to them."""
        self.write("config", intentions("db", web="allow") | {"Meta": {"a": "1"}})
        deleted = self.change("config/service-intentions/db", method="DELETE")
        self.write("config", intentions("db", api="allow"))
        self.command(2, "undo", deleted)

    def test_besideID(self):
        """An intention without an ID returns beside one that has got an ID since."""
        self.write("config", intentions("db", web="deny"))
        deleted = self.change("config/service-intentions/db", method="DELETE")
        self.write(
            "connect/intentions", {"SourceName": "api", "DestinationName": "db", "Action": "allow"}, method="POST"
        )
        self.command(0, "undo", deleted)
        self.assertEqual(self.actions(), {"web": "deny", "api": "allow"})

    def test_withID(self):
        """After the undo of an intention with an ID, such intentions can still be created for its destination."""
        body = {"SourceName": "web", "DestinationName": "db", "Action": "allow"}
        id = self.write("connect/intentions", body, method="POST")["ID"]
        self.command(0, "undo", self.change(f"connect/intentions/{id}", body | {"SourceName": "api"}))
        self.write("connect/intentions", body | {"SourceName": "other"}, method="POST")
        self.assertEqual(self.read(f"connect/intentions/{id}")["SourceName"], "web")

    def create(self, source, **fields):
        """Create an intention with an ID, and return its path."""
        body = {"SourceName": source, "DestinationName": "db", "Action": "allow"} | fields
        return "connect/intentions/" + self.write("connect/intentions", body, method="POST")["ID"]

    def metas(self):
        return {one["SourceName"]: one.get("Meta") for one in self.read("connect/intentions")}

    def test_metaReturns(self):
        """A deleted intention with an ID returns with its C{Meta}."""
        self.command(0, "undo", self.change(self.create("web", Meta={"ticket": "7"}), method="DELETE"))
        self.assertEqual(self.metas(), {"web": {"ticket": "7"}})

    def test_metaOfOtherStays(self):
        """An intention keeps its ID and its C{Meta} when one without an ID returns beside it."""
        self.write("config", intentions("db", web="deny"))
        deleted = self.change("config/service-intentions/db", method="DELETE")
        path = self.create("api", Meta={"ticket": "7"})
        self.command(0, "undo", "-dry-run", deleted)
        self.command(0, "undo", deleted)
        self.assertEqual((self.read(path)["Meta"], self.actions()["web"]), ({"ticket": "7"}, "deny"))

    def test_metaCannotReturn(self):
        """A config entry that has dropped an intention's C{Meta} is not undone without it."""
        self.create("web", Meta={"ticket": "7"})
        for action in "allow", "deny":
            index = self.change("config", intentions("db", web=action))
            self.assertIn('"web" would lose its Meta', self.refusal(index))
            self.assertEqual(self.actions(), {"web": action})
            self.delete("config/service-intentions/db")
            self.create("web", Meta={"ticket": "7"})

    def test_largeEntry(self):
        """A change of a large entry, whose row has only the touched sources, leaves the others and their order."""
        actions = {f"caller{number}": "deny" for number in range(80)}
        self.write("config", intentions("db", **actions))
        index = self.change("config", intentions("db", **actions | {"caller40": "allow", "new": "allow"}))
        self.command(0, "undo", index)
        self.assertEqual([*self.actions().items()], [*actions.items()])

    def test_formerPlace(self):
        """A deleted intention of a small entry returns to its place."""
        self.write("config", intentions("db", a="deny", b="deny", c="deny"))
        self.command(0, "undo", self.change("config", intentions("db", a="deny", c="deny")))
        self.assertEqual([*self.actions()], ["a", "b", "c"])


class ExpiryTests(UndoTestCase):
    def expiry(self, key):
        return self.read(f"txconsul/kv?prefix={key}")["Keys"][0].get("ExpiresAt")

    def give_ttl(self, key):
        self.write(f"txconsul/kv/{key}?ttl=20s", b"same")
        return self.last("kind=key")

    def test_ttlIsTakenAway(self):
        """A key that has got a TTL with its old value lasts again."""
        self.write("kv/a", b"same")
        self.command(0, "undo", self.give_ttl("a"))
        self.assertFalse(self.expiry("a"))

    def test_shownAsTime(self):
        """The history shows a key's expiry as a time."""
        self.give_ttl("a")
        self.assertRegex(self.command(0, "history", "key", "a"), r'ExpiresAt: \(not set\) -> "2023-\S+Z"')

    def test_ttlReturns(self):
        """A key that has lost its TTL gets its former time of expiry, and a second undo has nothing to do."""
        self.give_ttl("a")
        former, index = self.expiry("a"), self.change("kv/a", b"same")
        self.cluster.advance(5)
        self.command(0, "undo", index)
        self.assertLess(abs(self.expiry("a") - former), 500)
        self.assertIn("Nothing to do", self.command(0, "undo", index))

    def test_laterTTL(self):
        """A key that has got a TTL after its change counts as changed since."""
        index = self.change("kv/a", b"same")
        self.give_ttl("a")
        self.command(2, "undo", index)

    def test_expiredByTheChange(self):
        """A lasting key returns although the TTL that the change has given it has ended."""
        self.write("kv/a", b"same")
        index = self.give_ttl("a")
        self.cluster.advance(25)
        self.assertIsNone(self.read("kv/a"))
        self.command(0, "undo", index)
        self.assertFalse(self.expiry("a"))

    def test_treeWithExpiredKey(self):
        """The lasting keys of a tree return, but an expired one gives status 1."""
        self.write("kv/shop/a")
        self.give_ttl("shop/b")
        index = self.change("kv/shop/?recurse", method="DELETE")
        self.cluster.advance(25)
        self.assertIn("Expired: shop/b", self.refusal(index))
        self.assertEqual(self.read("kv/?keys"), ["shop/a"])


@slow
class KeyTests(UndoTestCase):
    def setUp(self):
        super().setUp()
        for key in "ab":
            self.write(f"kv/{key}", key)
        self.deletion = self.change("kv/?recurse", method="DELETE")

    def test_changedSince(self):
        """No key of a write comes back if one has changed since."""
        self.write("kv/b", b"new")
        self.command(2, "undo", self.deletion)
        self.assertEqual(self.read("kv/?keys"), ["b"])

    def test_permissionForAll(self):
        """No key comes back if the token may not write one of them, or read it."""
        for other in ("read", "deny"):
            token = self.token_with(f'key "a" {{ policy = "write" }} key "b" {{ policy = "{other}" }}')
            self.command(1, "undo", self.deletion, token=token)
        self.assertEqual(self.read("kv/?keys"), [])

    def test_lock(self):
        """A key that was locked does not come back."""
        self.write(f"kv/lock?acquire={self.write('session/create', {})['ID']}")
        self.assertIn("Locked: lock", self.command(1, "undo", self.change("kv/lock", method="DELETE")))

    def test_many(self):
        """The keys of a large tree come back, also those whose names are not UTF-8."""
        for number in range(70):
            self.write(f"kv/shop/{number}", str(number))
        self.write("kv/shop/%FF", b"raw")
        self.command(0, "undo", self.change("kv/shop/?recurse", method="DELETE"))
        self.assertEqual((len(self.read("kv/shop/?keys")), self.ask("GET", "kv/shop/%FF?raw").body), (71, b"raw"))
