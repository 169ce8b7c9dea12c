"""How long a client agent keeps the tokens of its services, and the certificates for them."""

from __future__ import annotations

from tests.agent.cluster.secured import ROOT, ask
from tests.agent.stored.restarting import WEB, RestartingTestCase
from txconsul.agent.stored.items import secret_hash

MAX_AGE = 30


class StoredTokenTests(RestartingTestCase):
    def begin(self, **more):
        """Register C{web} with a token, and get its certificate with that."""
        super().begin(**more)
        self.old = self.token(WEB)
        self.use(self.old)

    def use(self, token):
        self.assertEqual(self.register(token), 200)
        self.assertEqual(self.leaf(token), 200)
        self.cluster.advance(1)

    def register(self, token):
        return ask(self.client, "PUT", "agent/service/register", {"Name": "web"}, token["SecretID"]).status

    def leaf(self, token):
        return ask(self.client, "GET", "agent/connect/ca/leaf/web", secret=token["SecretID"]).status

    def delete(self, token):
        self.assertEqual(ask(self.server, "DELETE", f"acl/token/{token['AccessorID']}").status, 200)

    def kinds(self, token):
        """The kinds of the files for a token."""
        hash = secret_hash(token["SecretID"]).encode()
        return sorted(name.partition("-")[0] for name, data in self.disk.contents.items() if hash in data)

    def test_replaced(self):
        """A former token and its certificate end after the maximum age. The present ones stay, and are not written."""
        self.begin(cache={"persist_max_age": f"{MAX_AGE}s"})
        copies, new = self.disk.contents, self.token(WEB)
        self.use(new)
        self.delete(self.old)
        self.disk.writes.clear()
        self.cluster.advance(MAX_AGE + 5)
        self.use(new)
        self.cluster.advance(1)
        self.assertEqual((self.kinds(self.old), self.kinds(new)), ([], ["leaf", "token"]))
        self.assertEqual({name.partition("-")[0] for _, name in self.disk.writes}, {"contact"})
        self.cluster.advance(2 * MAX_AGE)
        self.stop_servers()
        for name in copies.keys() - self.disk.contents.keys():
            self.disk.overwrite(name, copies[name])
        self.reboot()
        self.assertEqual((self.leaf(new), self.register(new)), (200, 200))
        self.assertNotIn(200, (self.leaf(self.old), self.register(self.old)))

    def test_idleService(self):
        """The agent finds out that the token of an idle service is deleted. Asking is no use of the token."""
        self.begin(cache={"persist_max_age": f"{MAX_AGE}s"})
        self.cluster.advance(5)
        uses, accessor = self.server.agent.context.token_uses, self.old["AccessorID"]
        before = uses.last(accessor)
        self.cluster.advance(10)
        self.assertEqual((uses.last(accessor), self.kinds(self.old)), (before, ["leaf", "token"]))
        self.delete(self.old)
        self.cluster.advance(7)
        self.assertEqual(self.kinds(self.old), [])

    def test_refused(self):
        """Any refusal by a server deletes the token, but not one that is about another token."""
        self.begin()
        secret = self.old["SecretID"]
        self.assertIn(b"ACL not found", ask(self.client, "GET", f"acl/token/{secret}").body)
        self.assertIn("token", self.kinds({"SecretID": ROOT}))
        self.delete(self.old)
        self.assertEqual(ask(self.client, "GET", "kv/a", secret=secret).status, 403)
        self.assertNotIn("token", self.kinds(self.old))
        ask(self.client, "PUT", "agent/service/register", {"Name": "db"})
        self.cluster.advance(1)
        self.assertEqual(self.kinds(self.old), [])

    def test_responsesOfRefusedToken(self):
        """The stored responses of a token are deleted with it, also those that nobody has read since the start."""
        self.begin()
        secret = self.old["SecretID"]
        self.authorize(secret)
        self.cluster.advance(1)
        self.reboot()
        self.cluster.advance(3)
        self.assertIn("response", self.kinds(self.old))
        self.delete(self.old)
        self.assertEqual(ask(self.client, "GET", "kv/a", secret=secret).status, 403)
        self.assertNotIn("response", self.kinds(self.old))

    def test_preparedQuery(self):
        """An answer that is not refreshed in the background ages from its last request."""
        super().begin(cache={"persist_max_age": f"{MAX_AGE}s"})
        ask(self.server, "POST", "query", {"Name": "all", "Service": {"Service": "db"}})
        self.resolve("all.query")
        self.resolve("db.service")
        self.cluster.advance(1)
        self.assertEqual(len(self.files("dns")), 2)
        self.cluster.advance(MAX_AGE + 5)
        self.assertEqual(len(self.files("dns")), 1)
