"""Addresses at which something else than an agent's HTTP API responds."""

from tests.client.simulated import ClientTestCase
from txconsul.client import Client, ClientError, Transaction
from txconsul.client.agents.connections import AgentConnections
from txconsul.net.http_client.response import Response

LOG = "txconsul.client"
#: All that can report that something does not exist, or that it has changed something.
OPERATIONS = {
    "get": lambda client: client.kv.get("a"),
    "get_all": lambda client: client.kv.get_all("a"),
    "put": lambda client: client.kv.put("a", "1"),
    "delete": lambda client: client.kv.delete("a"),
    "delete_all": lambda client: client.kv.delete_all("a"),
    "transact": lambda client: client.kv.transact(Transaction().delete("a")),
    "scan": lambda client: anext(client.kv.scan("a")),
    "event_position": lambda client: client.kv.event_position("a"),
    "watch": lambda client: anext(client.kv.watch("a")),
    "watch_config": lambda client: anext(client.kv.watch_config("a/")),
    "watch_config of a key": lambda client: anext(client.kv.watch_config("a", int | None)),
    "leader": lambda client: client.election("a").leader(),
    "watch of the leader": lambda client: anext(client.election("a").watch()),
    "lock": lambda client: client.lock("a").__aenter__(),
    "semaphore": lambda client: client.semaphore("a", 2).__aenter__(),
    "renew": lambda client: client.sessions.renew("11111111-1111-1111-1111-111111111111"),
    "register": lambda client: client.services.register("a"),
    "deregister": lambda client: client.services.deregister("a"),
    "healthy": lambda client: client.services.healthy("a"),
    "watch of a service": lambda client: anext(client.services.watch("a")),
}


class WrongAddressTests(ClientTestCase):
    def at(self, *paths):
        """A client with these paths behind the server's address."""
        addresses = [f"http://{self.cluster['server1'].address}:8500{path}" for path in paths]
        return Client(addresses, network=self.program.network, environment={})

    def respond(self, status, body):
        """Put another web server at all addresses. Return a function that removes it."""

        async def request(*arguments):
            return Response(status, "", {"server": "other"}, body, len(body))

        return self.patch(AgentConnections, "request", request).restore

    def accepted(self, client):
        """The operations that do not fail with a permanent error."""
        names = []
        for name, operation in OPERATIONS.items():
            try:
                self.result(operation(client), 5)
            except ClientError as error:
                if not error.is_temporary:
                    continue
            names.append(name)
        return names

    def test_wrongPath(self):
        """
        With a wrong path in the agent's address, each operation fails with a permanent error instead of reporting a
        missing key. The error names the address.
        """
        self.assertEqual(self.accepted(self.at("/v1")), [])
        error = self.assertRaises(ClientError, self.result, self.at("/v1").kv.get("a"))
        self.assertIn(":8500/v1 is not the address of an agent's HTTP API: 404", str(error))

    def test_pathOfKeys(self):
        """Below C{/v1/kv} the agent would report missing keys itself, so such an address is refused."""
        for path in ("/v1/kv", "/v1/kv/", "/v1/kv/web"):
            self.assertIn(path, str(self.assertRaises(ValueError, self.at, path)))

    def test_slash(self):
        """A slash at the end of an address causes no redirect, which would turn a write into a read."""
        self.assertTrue(self.result(self.at("/").kv.put("a", "1")))

    def test_otherServer(self):
        """
        If another web server responds instead of an agent, each operation fails with a permanent error. Only
        C{register} and C{deregister}, which expect no content, accept a plain "ok".
        """
        for status, body in ((404, b""), (200, b"<!DOCTYPE html>"), (200, b"[]"), (200, b"{}\n"), (200, b"null")):
            self.respond(status, body)
            self.assertEqual(self.accepted(self.client), [], body)
        self.respond(200, b"ok")
        self.assertEqual(self.accepted(self.client), ["register", "deregister"])  # their responses have no content

    def test_nextAgent(self):
        """If the first of two addresses has a wrong path, a read succeeds at the second."""
        self.result(self.client.kv.put("a", "1"))
        self.assertEqual(self.result(self.at("/v1", "").kv.get("a")).text, "1")

    def test_proxyWithoutAgent(self):
        """While a proxy responds with 404, a watch keeps its value, and a lock stays held."""
        self.result(self.client.kv.put("a", "1"))
        watch, lock = self.client.kv.watch("a"), self.client.lock("jobs")
        self.result(anext(watch))
        self.result(lock.__aenter__())
        with self.assertLogs(LOG, "WARNING"):
            remove = self.respond(404, b"404 page not found")
            following = anext(watch)
            self.cluster.advance(7)
        remove()
        self.cluster["server1"].ask("PUT", "/v1/kv/a", "2")
        self.assertEqual(self.result(following, 5).text, "2")
        self.assertTrue(lock.is_held)
        self.result(lock.__aexit__(None, None, None))
