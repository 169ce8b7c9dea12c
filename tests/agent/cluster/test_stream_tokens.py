"""Streams without a token follow the default token, and waiting queries of an agent notice a deleted token."""

import gc

from twisted.internet.defer import Deferred

from tests import slow
from tests.agent.cluster.token_streams import TokenTestCase
from txconsul.agent.tokens.stream_tokens import StreamTokens
from txconsul.api.http.kv import events


@slow
class ClientStreamTests(TokenTestCase):
    def test_replaced(self):
        """Streams lose nothing if the former token is deleted right after its replacement."""
        keys, mesh = self.follow_keys(), self.subscribe()
        self.set_default(self.new["SecretID"])
        self.delete_old()
        self.put("a")
        self.cluster.advance(15)
        self.put("b")
        self.assertEqual((keys.keys, keys.is_open, mesh.is_withdrawn, mesh.is_open), (["a", "b"], True, False, True))

    def test_cleared(self):
        """Streams lose their access with the default token."""
        keys, mesh = self.follow_keys(), self.subscribe()
        self.set_default("")
        self.put("a")
        self.assertEqual((keys.keys, keys.is_open, mesh.is_withdrawn), ([], True, True))

    def test_brieflyCleared(self):
        """The events from the time without a token follow when it is back."""
        keys = self.follow_keys()
        self.put("a")
        self.set_default("")
        self.put("b")
        self.cluster.advance(25)
        self.set_default(self.old["SecretID"])
        self.put("c")
        self.assertEqual(keys.keys, ["a", "b", "c"])

    def test_unknown(self):
        """A token that the servers do not know ends the access."""
        keys, mesh = self.follow_keys(), self.subscribe()
        self.set_default("22222222-1111-4111-8111-111111111111")
        self.cluster.advance(3)
        self.put("a")
        self.assertEqual((keys.keys, keys.is_open, mesh.is_withdrawn), ([], False, True))

    def test_equal(self):
        """Setting the same token sends nothing."""
        keys, mesh = self.follow_keys(), self.subscribe()
        before = keys.text, mesh.text
        self.set_default(self.old["SecretID"])
        self.cluster.advance(1)
        self.assertEqual((keys.text, mesh.text), before)

    def test_ownToken(self):
        """A stream keeps its own token, even if that was the default token too."""
        query = f"?token={self.old['SecretID']}"
        keys, mesh = self.follow_keys(query), self.subscribe(query)
        self.set_default("")
        self.put("a")
        self.assertEqual((keys.keys, mesh.is_withdrawn), (["a"], False))

    def test_freed(self):
        """A stream of key events is freed without the garbage collector when its client disconnects."""
        gc.collect()
        if gc.isenabled():
            gc.disable()
            self.addCleanup(gc.enable)
        before = sum(type(one) is events._Stream for one in gc.get_objects())
        self.follow_keys().transport.loseConnection()
        self.cluster.advance(30)
        self.assertEqual(sum(type(one) is events._Stream for one in gc.get_objects()), before)


@slow
class ServerStreamTests(ClientStreamTests):
    name = "server1"


@slow
class OutageTests(TokenTestCase):
    def replace_in_outage(self, secret):
        mesh = self.subscribe()
        self.cluster.part(["server1"], ["client1"])
        self.set_default(secret)
        self.cluster.advance(60)
        self.assertFalse(mesh.is_withdrawn, mesh.text)
        return mesh

    def test_valid(self):
        """A subscription loses nothing, even if its former token is deleted before the servers are back."""
        mesh = self.replace_in_outage(self.new["SecretID"])
        self.delete_old()
        self.cluster.mend()
        self.cluster.advance(90)
        self.assertFalse(mesh.is_withdrawn, mesh.text)

    def test_unknown(self):
        """An unknown token takes effect when the servers are back."""
        mesh = self.replace_in_outage("22222222-1111-4111-8111-111111111111")
        self.cluster.mend()
        self.cluster.until(lambda: mesh.is_withdrawn, 90)

    def test_restartedServer(self):
        """A token that was set while the server was down is in use after its restart."""
        mesh, server = self.subscribe(), self.cluster["server1"]
        server.kill()
        self.set_default(self.new["SecretID"])
        self.cluster.advance(20)
        server.start()
        self.cluster.advance(40)
        self.delete_old()
        self.cluster.advance(30)
        self.assertFalse(mesh.is_withdrawn, mesh.text)

    def test_stopped(self):
        """An agent that stops no longer tries to have a new token checked."""
        self.replace_in_outage(self.new["SecretID"])
        tokens = self.agent.agent._serving.api.stream_tokens
        self.cluster.result(self.agent.stop())
        self.assertIsNone(tokens._switching)


class DeletedBeforeCheckTests(TokenTestCase):
    """The default token is replaced, and the check of the new one does not end."""

    def setUp(self):
        super().setUp()
        self.keys = self.follow_keys()
        self.patch(StreamTokens, "_is_checked", lambda tokens, token: Deferred())
        self.set_default(self.new["SecretID"])

    def test_denied(self):
        """A stream of keys goes on with the new token if the former one is deleted."""
        self.delete_old()
        self.cluster.advance(15)
        self.put("a")
        self.assertEqual((self.keys.keys, self.keys.is_open), (["a"], True))

    def test_otherFailure(self):
        """A stream of keys does not take the unchecked token because of an outage. It ends, as with any token."""
        changed = []
        self.patch(events._Stream, "_change_token", lambda stream, token: changed.append(token))
        self.cluster["server1"].kill()
        self.cluster.until(lambda: not self.keys.is_open, 120)
        self.assertEqual(changed, [])


@slow
class DeniedQueryTests(TokenTestCase):
    def test_notRepeated(self):
        """A query that is denied for the present default token causes no more calls than one without parameters."""
        self.set_default("")
        asked = self.cluster["server1"].agent.server.door.asked
        calls = []
        for path in ("/v1/kv/a", "/v1/kv/b?raw"):
            before = asked["KVS.Get"]
            self.assertEqual(self.agent.ask("GET", path).status, 403)
            calls.append(asked["KVS.Get"] - before)
        self.assertEqual(calls[0], calls[1])


@slow
class RepeatedQueryTests(TokenTestCase):
    """Queries without a token wait at a client agent."""

    def test_cached(self):
        """Each query that the cache serves succeeds if the default token is replaced, and the former one is deleted."""
        self.ask("PUT", "config", {"Kind": "service-defaults", "Name": "web"})
        paths = [
            *(f"{route}/web?" for route in ("catalog/service", "catalog/connect", "health/service", "health/connect")),
            *("catalog/services?", "discovery-chain/web?", "config/service-defaults/web?", "health/ingress/web?"),
            *("connect/intentions/match?by=destination&name=web&", "agent/connect/ca/leaf/web?"),
        ]
        waiting = {}
        for path in paths:
            index = self.agent.ask("GET", f"/v1/{path}cached").headers["x-consul-index"]
            waiting[path] = self.agent.request("GET", f"/v1/{path}cached&index={index}&wait=40s")
        self.cluster.advance(1)
        self.set_default(self.new["SecretID"])
        self.delete_old()
        statuses = {path: self.cluster.result(response).status for path, response in waiting.items()}
        self.assertEqual(statuses, dict.fromkeys(paths, 200))


class RepeatedQueryAtServerTests(RepeatedQueryTests):
    name = "server1"


@slow
class AsyncCacheOutageTests(OutageTests):
    down_policy = "async-cache"


@slow
class AllowingOutageTests(OutageTests):
    down_policy = "allow"


@slow
class WaitingQueryTests(TokenTestCase):
    status_without_servers = 200

    def wait_for_service(self, meanwhile):
        """Return the status of a query that waits until its token's TTL is over and its service changes."""
        self.ask("PUT", "agent/service/register", {"Name": "web"}, self.agent)
        digest = self.agent.ask("GET", "/v1/agent/service/web").json()["ContentHash"]
        waiting = self.agent.request("GET", f"/v1/agent/service/web?hash={digest}")
        self.cluster.advance(1)
        meanwhile()
        self.cluster.advance(15)
        self.ask("PUT", "agent/service/register", {"Name": "web", "Port": 1}, self.agent)
        return self.cluster.result(waiting, 5).status

    def test_withoutServers(self):
        """Without servers, C{down_policy} decides when the wait is over."""
        self.ask("PUT", "agent/service/register", {"Name": "web"}, self.agent)
        digest = self.agent.ask("GET", "/v1/agent/service/web").json()["ContentHash"]
        waiting = self.agent.request("GET", f"/v1/agent/service/web?hash={digest}&wait=20s")
        self.cluster.advance(1)
        self.cluster["server1"].kill()
        self.assertEqual(self.cluster.result(waiting, 40).status, self.status_without_servers)

    def test_validToken(self):
        """A token that is only outdated in the cache gets the change."""
        self.assertEqual(self.wait_for_service(lambda: None), 200)

    def test_service(self):
        """A deleted token does not get the changed service."""
        self.assertEqual(self.wait_for_service(self.delete_old), 403)

    def test_events(self):
        """A deleted token does not get a new event."""
        waiting = self.agent.request("GET", "/v1/event/list?index=1")
        self.cluster.advance(1)
        self.delete_old()
        self.cluster.advance(15)
        self.ask("PUT", "event/fire/a")
        self.assertEqual(self.cluster.result(waiting, 5).status, 403)


@slow
class AsyncCacheTests(WaitingQueryTests):
    down_policy = "async-cache"


@slow
class DenyingTests(WaitingQueryTests):
    down_policy, status_without_servers = "deny", 403


@slow
class SecondaryTests(TokenTestCase):
    """A client agent of a secondary datacenter without token replication."""

    name, datacenters = "dc2-client1", ("dc1", "dc2")

    def setUp(self):
        super().setUp()
        self.cluster.advance(30)  # for replication, and the datacenter's signing certificate

    def test_replaced(self):
        """A subscription takes a token that only the primary datacenter has."""
        mesh = self.subscribe()
        self.set_default(self.new["SecretID"])
        self.cluster.advance(3)
        self.delete_old()
        self.cluster.advance(40)
        self.assertFalse(mesh.is_withdrawn, mesh.text)

    def test_primaryDown(self):
        """A subscription keeps the former token while the primary datacenter cannot check the new one."""
        mesh = self.subscribe()
        self.cluster["server1"].kill()
        self.set_default(self.new["SecretID"])
        self.cluster.advance(40)
        self.assertFalse(mesh.is_withdrawn, mesh.text)
