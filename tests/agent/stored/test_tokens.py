"""How long a client agent keeps the tokens of its services, and the certificates for them."""

from tests import slow
from tests.agent.cluster.secured import ROOT, ask
from tests.agent.stored.restarting import WEB, RestartingTestCase
from txconsul.agent.stored.items import secret_hash

MAX_AGE = 30


@slow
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
        """
        The files of a service's former token and certificate are deleted after the maximum age, while those of its
        present token stay without being rewritten. Even if the old files are put back, only the present token works
        after a restart without servers.
        """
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
        """
        The agent deletes the files of a deleted token although its service makes no requests. The agent's periodic
        check does not change the token's time of last use.
        """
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
        """
        A stored token is deleted when a server refuses it, but not when a request with it gets "ACL not found" for
        another token.
        """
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
        """
        The stored DNS answer of a prepared query is deleted after the maximum age without requests, while that of a
        service stays.
        """
        super().begin(cache={"persist_max_age": f"{MAX_AGE}s"})
        ask(self.server, "POST", "query", {"Name": "all", "Service": {"Service": "db"}})
        self.resolve("all.query")
        self.resolve("db.service")
        self.cluster.advance(1)
        self.assertEqual(len(self.files("dns")), 2)
        self.cluster.advance(MAX_AGE + 5)
        self.assertEqual(len(self.files("dns")), 1)
