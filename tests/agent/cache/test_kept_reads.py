"""Reads of keys with C{?kept}, at a client agent in a cluster in memory."""

from tests import slow
from tests.agent.cluster.secured import LoggingTestCase, acl, ask
from txconsul.testing import MemoryCluster
from txconsul.testing.cache_disk import CacheDisk

RULES = 'key_prefix "web/" { policy = "read" }'
MODE, FOLDER = "web/mode?raw&kept", "web/?recurse&kept"


class _KeptTestCase(LoggingTestCase):
    """The key C{web/mode} has the value C{fast}. @ivar secret: of a token that may read it."""

    def begin(self, servers=1, datacenters=("dc1",), access=(), **settings):
        """@param settings: of the client agent; C{access}: of the section C{acl}."""
        configuration = {"acl": acl(token_ttl="2s", policy_ttl="2s", **dict(access))}
        self.cluster = MemoryCluster(servers, 1, datacenters=datacenters, configuration=configuration)
        self.client = self.cluster["client1"]
        self.disk = self.client.cache_disk = CacheDisk()
        self.client.configuration |= settings
        self.addCleanup(self.cluster.stop)
        self.cluster.start().advance(3)
        self.reader = self.token(RULES) if configuration["acl"]["enabled"] else {"SecretID": ""}
        self.secret = self.reader["SecretID"]
        self.change("PUT", "kv/web/mode", b"fast")

    def change(self, method, path, body=b""):
        response = ask(self.cluster.leader(), method, path, body)
        self.assertEqual(response.status, 200, response.text)
        return response.json()

    def get(self, target=MODE):
        return ask(self.client, "GET", f"kv/{target}", secret=self.secret)

    def keep(self, *targets):
        """Read keys, and give the agent time to store the token."""
        for target in targets:
            self.assertEqual(self.get(target).headers.get("x-consul-kept"), "true", target)
        self.cluster.advance(1)

    def names(self, target=FOLDER):
        return [entry["Key"] for entry in self.get(target).json()]

    def stop_servers(self, servers=None, silent=False):
        for server in servers or self.cluster.servers:
            server.kill(silent=silent)

    def reboot(self):
        self.client.kill(silent=True)
        self.client.start()
        self.cluster.advance(0.5)

    def assertOld(self, body=b"fast", target=MODE):
        response = self.get(target)
        self.assertEqual((response.status, response.body), (200, body))
        self.assertGreaterEqual(int(response.headers["age"]), 1)

    def add_transient_keys(self):
        session = self.change("PUT", "session/create", {"NodeChecks": []})["ID"]
        self.change("PUT", f"kv/web/lock?acquire={session}")
        self.change("PUT", "txconsul/kv/web/lease?ttl=1h")
        self.keep(FOLDER)
        self.assertEqual(self.names(), ["web/lease", "web/lock", "web/mode"])
        for name in ("lease", "lock"):
            response = self.get(f"web/{name}?kept")
            self.assertEqual((response.status, "x-consul-kept" in response.headers), (200, False))

    def assertNoTransientKeys(self):
        self.assertEqual(self.names(), ["web/mode"])
        self.assertEqual([self.get(f"web/{name}?kept").status for name in ("lease", "lock")], [500, 500])


@slow
class ServersUpTests(_KeptTestCase):
    def test_current(self):
        """A read shows a write that has just finished, and has no age."""
        self.begin()
        self.disk.seconds = 0.2
        self.keep(MODE)
        self.change("PUT", "kv/web/mode", b"slow")
        response = self.get()
        self.assertEqual((response.body, "age" in response.headers), (b"slow", False))

    def test_silentFollower(self):
        """A read shows a deletion that another server reports, while the cache still waits for a silent follower."""
        self.begin(servers=3)
        router = self.client.agent.routing.router
        if router.reader(stale=True).name == self.cluster.leader().name:
            router.failed(router.reader(stale=True))
        self.keep(MODE)
        silent = router.reader(stale=True)
        self.cluster.part([silent.name], [name for name in self.cluster.agents if name != silent.name])
        router.failed(silent)
        self.change("DELETE", "kv/web/mode")
        self.cluster.advance(0.2)
        response = self.get()
        self.assertEqual((response.status, "age" in response.headers), (404, False))

    def test_unasked(self):
        """No key is stored without C{?kept}, not even with C{?cached}."""
        self.begin()
        for target in ("web/mode", "web/mode?cached", "web/?recurse&cached&stale"):
            self.assertNotIn("x-consul-kept", self.get(target).headers)
        self.cluster.advance(1)
        self.assertEqual(self.disk.contents, {})

    def test_conflicts(self):
        """C{?kept} is refused with the parameters that ask for a current response, and with C{?keys}."""
        self.begin()
        for other in ("consistent", "leader", "max_stale=5s", "keys"):
            response = self.get(f"web/mode?kept&{other}")
            self.assertEqual((response.status, response.text[:17]), (400, "Conflicting flags"))

    def test_notStoring(self):
        """C{?kept} is an ordinary read at a server, without C{cache.persist}, and if tokens are not stored."""
        for settings in (
            {"cache": {"persist": False}},
            *({"access": {"down_policy": one}} for one in ("allow", "deny")),
        ):
            self.begin(**settings)
            for agent in self.cluster.agents.values():
                response = ask(agent, "GET", f"kv/{MODE}", secret=self.secret)
                self.assertEqual((response.body, "x-consul-kept" in response.headers), (b"fast", False))

    def test_unread(self):
        """Keys that were not read for the maximum age are deleted, with their token."""
        self.begin(cache={"persist_max_age": "20s"})
        self.keep(MODE)
        tokens = sum(name.startswith("token-") for name in self.disk.contents)
        self.cluster.advance(21)
        self.assertEqual(sum(name.startswith(("token-", "keys-")) for name in self.disk.contents), tokens - 1)


@slow
class OutageTests(_KeptTestCase):
    def test_reboot(self):
        """Keys, and their absence, are served after a reboot, but only to their token."""
        self.begin()
        self.keep(MODE, "web/none?kept")
        other = self.token(RULES)["SecretID"]
        self.stop_servers()
        self.reboot()
        self.assertOld()
        self.assertEqual([self.get(target).status for target in ("web/none?kept", "web/mode")], [404, 500])
        self.secret = other
        self.assertEqual(self.get().status, 500)

    def test_withoutACLs(self):
        """Keys are kept without ACLs, without the mesh, and without memory for caches."""
        self.begin(access={"enabled": False}, cache={"max_bytes": 0})
        self.keep(MODE)
        self.change("PUT", "kv/web/mode", b"slow")
        self.cluster.advance(1)
        self.stop_servers()
        self.reboot()
        self.assertOld(b"slow")

    def test_transient(self):
        """Locks and keys that expire are missing in a folder, and are errors by themselves, also after a reboot."""
        self.begin()
        self.add_transient_keys()
        self.stop_servers()
        self.assertNoTransientKeys()
        self.reboot()
        self.assertNoTransientKeys()

    def test_silent(self):
        """The first read on a silent network waits for two seconds, and the next one not at all."""
        self.begin()
        self.add_transient_keys()
        self.cluster.part(["client1"], ["server1"])
        began = self.cluster.clock.now
        self.assertEqual([self.names(), self.names()], [["web/mode"]] * 2)
        self.assertLess(self.cluster.clock.now - began, 2.5)
        self.assertNoTransientKeys()
        self.cluster.mend()
        self.cluster.until(lambda: "age" not in self.get(FOLDER).headers, 60)

    def test_addedTTL(self):
        """A TTL that is added without another change is seen at the next read."""
        self.begin()
        self.keep(MODE)
        self.change("PUT", "txconsul/kv/web/mode?ttl=1h", b"fast")
        self.assertNotIn("x-consul-kept", self.get().headers)
        self.stop_servers()
        self.reboot()
        self.assertEqual(self.get().status, 500)

    def test_removedRight(self):
        """A right that is removed while the program is stopped does not return after a reboot."""
        self.begin()
        self.keep(MODE, FOLDER)
        self.change("DELETE", f"acl/policy/{self.reader['Policies'][0]['ID']}")
        self.cluster.advance(6)
        self.stop_servers()
        self.reboot()
        self.assertEqual([self.get(target).status for target in (MODE, FOLDER)], [500, 404])

    def test_refusalIsStored(self):
        """A refusal that the program has seen is on the disk, even while the agent has cached the token."""
        self.begin()
        self.keep(MODE)
        self.change("PUT", f"acl/token/{self.reader['AccessorID']}", {"Policies": []})
        self.assertEqual(self.get().status, 403)
        self.assertEqual([name for name in self.disk.contents if name.startswith("keys-")], [])

    def test_expiredToken(self):
        """A token that expires in an outage gets no keys."""
        self.begin()
        expiring = {"Policies": self.reader["Policies"], "ExpirationTTL": "1m"}
        self.secret = self.change("PUT", "acl/token", expiring)["SecretID"]
        self.keep(MODE)
        self.stop_servers()
        self.client.wall_offset += 100
        self.reboot()
        self.assertNotEqual(self.get().status, 200)

    def test_laggingServer(self):
        """A server without a leader that has missed a deletion does not bring the key back after a reboot."""
        self.begin(servers=3)
        self.keep(MODE)
        behind = next(server for server in self.cluster.servers if not server.leads)
        self.cluster.part([behind.name], [name for name in self.cluster.agents if name != behind.name])
        self.change("DELETE", "kv/web/mode")
        self.cluster.until(lambda: self.get().status == 404, 120)
        self.cluster.advance(1)
        self.stop_servers([server for server in self.cluster.servers if server is not behind], silent=True)
        self.cluster.mend()
        self.reboot()
        self.cluster.advance(20)
        self.assertEqual([self.get(target).status for target in ("web/mode?stale", MODE)], [200, 404])

    def test_otherDatacenter(self):
        """The keys of another datacenter are served while only its servers are down."""
        self.begin(datacenters=("dc1", "dc2"), access={"enabled": False})
        self.change("PUT", "kv/web/mode?dc=dc2", b"far")
        self.keep(f"{MODE}&dc=dc2", MODE)
        self.stop_servers([self.cluster.leader("dc2")])
        self.assertOld(b"far", f"{MODE}&dc=dc2")
        self.assertNotIn("age", self.get().headers)
