"""The gossip keys of a secured cluster: their rotation, and Consul's keyring commands."""

from base64 import b64decode, b64encode
from types import SimpleNamespace

from tests import slow
from tests.agent.cluster.secured import LoggingTestCase, ask
from tests.cli.invoking import FakeAgent, answer, invoke
from txconsul.agent.secure.renewal import CredentialsRenewal
from txconsul.cli.commands.operator import rotate_gossip_key
from txconsul.leader.secure import gossip_keys
from txconsul.serf.keyring_tag import RING_TAG
from txconsul.serf.outputs import EventKind, MemberEvent
from txconsul.testing import MemoryCluster

KEY = b64encode(bytes(range(32))).decode()
ROTATION = "operator/keyring/rotation"


def keys_of(agent, wan=False):
    pools = agent.agent.pools
    return tuple(b64encode(key).decode() for key in (pools.wan if wan else pools.lan).keyring.keys)


def alive_at(agent):
    return {member.name for member in agent.agent.pools.lan.core.members if member.status.name == "ALIVE"}


class GossipKeysTestCase(LoggingTestCase):
    """@ivar failed: the names of the members that any agent has counted as failed."""

    def secure(self, servers=1, clients=1, **more):
        cluster = self.cluster = MemoryCluster(servers, clients, secure=True, **more).start()
        self.addCleanup(lambda: [agent.kill() for agent in cluster.agents.values()])
        cluster.advance(3)
        self.patch(rotate_gossip_key, "sleep", cluster.advance)
        self.failed = set()
        for agent in cluster.agents.values():
            agent.agent.pools.listen(self.on_event)
        return cluster

    def on_event(self, pool, event):
        if isinstance(event, MemberEvent) and event.kind is EventKind.FAILED:
            self.failed.add(event.member.name)

    def ask(self, name, method, path, body=b"", token=None):
        return ask(self.cluster[name], method, path, body, self.cluster.management_token if token is None else token)

    def command(self, *words, at="client1", status=0):
        """Run a command, and return all its output."""

        def respond(request):
            response = self.ask(at, request.method, request.target.removeprefix("/v1/"), agent.bodies[-1])
            return answer(response.text, response.status)

        agent = FakeAgent(SimpleNamespace(get=lambda request: respond))
        outcome = invoke(*words, agent=agent)
        self.assertEqual(outcome.status, status, outcome)
        return outcome.out.decode() + outcome.err

    def rings(self, datacenter="dc1"):
        """The different rings of the running agents in a LAN pool."""
        agents = [one for one in self.cluster.agents.values() if one.configuration["datacenter"] == datacenter]
        return {keys_of(agent) for agent in agents if agent.agent is not None}

    def assertRotated(self, old, datacenter="dc1"):
        """All running agents of a datacenter have one key, which is not in an old ring."""
        [[key]] = self.rings(datacenter)
        self.assertNotIn(key, old)
        self.assertEqual(self.lines(key), [])


@slow
class RotationTests(GossipKeysTestCase):
    @slow
    def test_command(self):
        """
        C{operator rotate-gossip-key} replaces the key without making any member fail, also for an agent that joins
        meanwhile. It names an agent that is off, which gets the new key when it returns.
        """
        cluster = self.secure(1, 2)
        [old] = self.rings()
        cluster["client2"].kill()
        cluster.until(lambda: "client2" in self.failed)
        self.assertIn("has begun", self.command("operator", "rotate-gossip-key", "-detach"))
        cluster.until(lambda: len(keys_of(cluster["client1"])) == 2)
        self.assertIn("rotation of the gossip keys is running", self.command("keyring", f"-install={KEY}", status=1))
        [_, unfinished] = keys_of(cluster["client1"])
        invited = cluster.add(server=False)
        invited.invitation = cluster.invite()
        invited.start()
        output = self.command("operator", "rotate-gossip-key")
        for text in ("dc1 (LAN): installing the new key", "using the new key", "dc1 (LAN): done [3/3]", "are rotated."):
            self.assertIn(text, output)
        self.assertTrue(output.endswith("fetch the new key when they reach a server: client2\n"), output)
        self.assertRotated([*old, unfinished])
        self.assertEqual(self.failed, {"client2"})
        cluster["client2"].start()
        cluster.until(lambda: len(alive_at(cluster["client2"])) == 4, 10)
        self.assertRotated(old)

    @slow
    def test_newLeader(self):
        """Another leader goes on with the rotation, and the former one returns with outdated keys."""
        cluster = self.secure(3, 0)
        [old], leader = self.rings(), cluster.leader()
        self.assertEqual(self.ask("server2", "PUT", ROTATION).status, 200)
        leader.kill()
        cluster.until(lambda: len(self.rings()) == 1 and not set(old) & set(*self.rings()), 40)
        leader.start()
        cluster.until(lambda: len(alive_at(leader)) == 3, 10)
        self.assertRotated(old)

    def test_withoutRecord(self):
        """A removed agent that stays in the pool gets no key, changes none, and is not waited for."""
        cluster = self.secure(1, 2)
        [old], removed = self.rings(), cluster["client2"].agent
        self.patch(CredentialsRenewal, "_on_error", lambda renewal, error: False)  # it goes on asking
        self.assertEqual(self.ask("server1", "DELETE", "operator/agent/client2").status, 200)
        pool = removed.pools.lan
        pool.change_tags({**pool.tags, RING_TAG: "forged", "authority": "999"})
        for operation in ("install", "list"):
            self.assertEqual(cluster.result(pool.change_keys(operation, b64decode(KEY))).responses, 0)
        began = cluster.clock.now
        self.assertNotIn("client2", self.command("operator", "rotate-gossip-key"))
        self.assertLess(cluster.clock.now - began, 20)
        self.assertEqual(keys_of(cluster["client2"]), old)
        cluster["client2"].kill()
        self.assertRotated([*old, KEY])

    def test_deadline(self):
        """A living member that does not confirm the keys delays each phase, and is named."""
        cluster = self.secure()
        self.patch(gossip_keys, "PHASE_SECONDS_MAX", 8)
        cluster["client1"].agent.pools.replace_keys = lambda lan, wan: None
        began = cluster.clock.now
        self.command("operator", "rotate-gossip-key", "-detach")
        cluster.until(lambda: self.lines("did not confirm the keys in time: client1"), 10)
        self.assertGreater(cluster.clock.now - began, 8)
        self.assertEqual(self.ask("server1", "GET", ROTATION).json()["Pools"][-1]["Unconfirmed"], ["client1"])

    def test_notSecured(self):
        """Other clusters refuse the rotation, and say what to do instead."""
        response = ask(self.start()["server1"], "PUT", ROTATION)
        self.assertEqual(response.status, 400)
        self.assertIn("txconsul keyring", response.text)


class DatacenterTests(GossipKeysTestCase):
    @slow
    def test_datacenters(self):
        """The commands reach both datacenters from the secondary. One that is off is named, and rotates later."""
        cluster = self.secure(1, 0, datacenters=("dc1", "dc2"))
        primary, secondary = cluster.servers
        self.command("keyring", f"-install={KEY}", at=secondary.name)
        self.assertEqual(self.command("keyring", "-list", at=secondary.name).count(f"{KEY} ["), 3)
        old = {key for server in cluster.servers for wan in (False, True) for key in keys_of(server, wan)}
        output = self.command("operator", "rotate-gossip-key", at=secondary.name)
        for text in ("WAN: done [2/2]", "dc1 (LAN): done [1/1]", "dc2 (LAN): done [1/1]"):
            self.assertIn(text, output)
        rings = {keys_of(server, wan) for server in cluster.servers for wan in (False, True)}
        self.assertEqual((len(rings), {key for (key,) in rings} & old, self.failed), (3, set(), set()))

        [old] = self.rings("dc2")
        secondary.kill()
        self.assertRegex(self.command("operator", "rotate-gossip-key", at=primary.name), "except in:\n  dc2: ")
        secondary.start()
        cluster.advance(20)
        self.assertRotated(old, "dc2")
        self.assertEqual(self.ask(primary.name, "GET", "catalog/nodes?dc=dc2").status, 200)

        [old], wan = self.rings("dc2"), keys_of(secondary, wan=True)
        primary.kill()
        self.assertNotIn("WAN", self.command("operator", "rotate-gossip-key", "-local-only", at=secondary.name))
        self.assertRotated(old, "dc2")
        self.assertEqual(keys_of(secondary, wan=True), wan)


@slow
class KeyringTests(GossipKeysTestCase):
    def test_commands(self):
        """
        C{keyring -install}, C{-use} and C{-remove} return when all agents have applied the change, and invalid uses are
        refused. An agent that joins later gets the current keys.
        """
        cluster = self.secure()
        [(old,)] = self.rings()
        self.assertIn("not in the keyring", self.command("keyring", f"-use={KEY}", status=1))
        self.assertIn("key size must be", self.command("keyring", "-install=YQ==", status=1))
        self.assertIn("illegal base64", self.command("keyring", "-install=?", status=1))
        self.assertIn("Removing the primary key", self.command("keyring", f"-remove={old}", status=1))
        for flag, ring in ((f"-install={KEY}", (old, KEY)), (f"-use={KEY}", (KEY, old)), (f"-remove={old}", (KEY,))):
            self.command("keyring", flag)
            self.assertEqual(self.rings(), {ring})
        self.assertTrue(self.command("keyring", "-list").endswith(f"dc1 (LAN):\n  {KEY} [2/2]\n"))
        cluster.add(server=False)
        cluster["server1"].kill()
        cluster.start()
        self.assertEqual(self.rings(), {(KEY,)})

    def test_permissions(self):
        """Reading needs C{keyring:read}, and each change C{keyring:write}."""
        self.secure()
        tokens = {"": ""}
        for level in ("read", "write"):
            self.ask("server1", "PUT", "acl/policy", {"Name": level, "Rules": f'keyring = "{level}"'})
            tokens[level] = self.ask("server1", "PUT", "acl/token", {"Policies": [{"Name": level}]}).json()["SecretID"]
        requests = [("GET", "operator/keyring"), ("GET", ROTATION), ("POST", "operator/keyring"), ("PUT", ROTATION)]
        for level, expected in (("", [403] * 4), ("read", [200, 200, 403, 403]), ("write", [200] * 4)):
            statuses = [self.ask("client1", *request, {"Key": KEY}, tokens[level]).status for request in requests]
            self.assertEqual(statuses, expected, level)
