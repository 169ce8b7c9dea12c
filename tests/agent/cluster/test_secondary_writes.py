"""A new secondary datacenter accepts the primary's tokens, and what is written through it can be used there at once."""

from tests import slow
from tests.agent.cluster.federated import FederationTestCase
from tests.agent.cluster.secured import ROOT, ask
from txconsul.api.methods.all_methods import METHODS
from txconsul.api.methods.replicated_writes import REPLICATED_WRITES, WAIT_SECONDS
from txconsul.door.method_registry import Rule
from txconsul.leader.acl import replication
from txconsul.net.memory import Conditions
from txconsul.records.acl.builtin_policies import ANONYMOUS_SECRET

READS = 'key_prefix "" { policy = "read" } agent_prefix "" { policy = "read" }'
ALLOWED, DENIED = 404, 403


@slow
class NewSecondaryTests(FederationTestCase):
    """The servers of dc2 replicate tokens, but have no token in their configuration."""

    def setUp(self):
        cluster = self.build(2, enable_token_replication=True, token_ttl="1h")
        for agent in cluster.agents.values():
            if agent.configuration["datacenter"] == "dc2":
                agent.configuration["acl"] = {**agent.configuration["acl"], "tokens": {}}
        self.start()
        self.primary = cluster["server1"]
        self.write(self.primary, "PUT", "acl/policy", {"Name": "reads", "Rules": READS})

    def token(self, **fields):
        return self.write(self.primary, "PUT", "acl/token", {"Policies": [{"Name": "reads"}], **fields})

    def statuses(self, token, path="kv/a?stale"):
        return [ask(agent, "GET", path, secret=token["SecretID"]).status for agent in self.agents_of("dc2")]

    def set_replication_token(self):
        for agent in reversed(self.agents_of("dc2")):
            self.write(agent, "PUT", "agent/token/replication", {"Token": ROOT})

    @slow
    def test_asksPrimary(self):
        """
        Before its first replication, dc2 accepts the primary's global tokens and refuses local, invented and empty
        ones. After the replication, a deleted token is refused although it was cached.
        """
        kept, revoked = self.token(), self.token()
        for token in (kept, revoked):
            self.assertEqual(self.statuses(token), [ALLOWED] * 3)
        self.assertEqual(self.statuses(kept, "agent/self"), [200] * 3)
        for refused in (self.token(Local=True), {"SecretID": "invented"}, {"SecretID": ""}):
            self.assertEqual(self.statuses(refused), [DENIED] * 3)
        self.write(self.primary, "DELETE", f"acl/token/{revoked['AccessorID']}")
        self.set_replication_token()
        self.cluster.advance(3)
        self.silence("dc1")
        self.assertEqual(self.statuses(kept), [ALLOWED] * 3)
        self.assertEqual(self.statuses(revoked), [DENIED] * 3)
        self.assertEqual(self.statuses(revoked, "agent/self"), [DENIED] * 3)

    def test_duringFirstReplication(self):
        """
        By the time the first replication has stored the anonymous token, it has stored all other tokens too, even in
        batches of one.
        """
        self.patch(replication, "BATCH", 1)
        tokens = [self.token() for _ in range(6)]
        self.set_replication_token()
        leader = self.cluster.leader("dc2")
        stored = leader.agent.server.store.tables.acl.tokens.rows
        self.cluster.until(lambda: ANONYMOUS_SECRET in stored, 10)
        self.assertEqual([token for token in tokens if token["SecretID"] not in stored], [])

    def test_oldestFirst(self):
        """Replication stores tokens in the order of their creation, so an interrupted run lacks only newer ones."""
        self.patch(replication, "BATCH", 1)
        secrets = [self.token()["SecretID"] for _ in range(6)]
        self.set_replication_token()
        stored = self.cluster.leader("dc2").agent.server.store.tables.acl.tokens.rows
        self.cluster.until(lambda: ANONYMOUS_SECRET in stored, 10)
        self.assertEqual(sorted(secrets, key=lambda secret: stored[secret].create_index), secrets)


@slow
class WriteTests(FederationTestCase):
    """The link has a round trip of 100 ms."""

    def begin(self, **acl_keys):
        cluster = self.build(2, **acl_keys)
        for agent in cluster.servers[1:]:
            cluster.wire.between("server1", agent.name, Conditions(delay=0.05))
        self.start()

    def change(self, agent, method, path, body=b""):
        """A write that does not wait until the time limit."""
        result, seconds = self.timed(self.write, agent, method, path, body)
        self.assertLess(seconds, WAIT_SECONDS, path)
        return result

    def check_acls(self, agent):
        def expect(status):
            self.assertEqual(ask(agent, "GET", "kv/a", secret=token["SecretID"]).status, status, agent.name)

        policy = self.change(agent, "PUT", "acl/policy", {"Name": "p", "Rules": READS})
        self.write(agent, "GET", "acl/policy/name/p")
        other = self.change(agent, "PUT", "acl/policy", {"Name": "x", "Rules": ""})
        role = self.change(agent, "PUT", "acl/role", {"Name": "r", "Policies": [{"Name": "p"}, {"Name": "x"}]})
        self.write(agent, "GET", "acl/role/name/r")
        token = self.change(agent, "PUT", "acl/token", {"Roles": [{"Name": "r"}], "Policies": [{"Name": "x"}]})
        expect(ALLOWED)
        self.change(agent, "DELETE", f"acl/policy/{other['ID']}")  # the token and its role keep links to it
        expect(ALLOWED)
        role["Policies"], token["Policies"] = [{"Name": "p"}], []
        for path, original, powerless in (
            (f"acl/policy/{policy['ID']}", policy, {"Name": "p", "Rules": ""}),
            (f"acl/role/{role['ID']}", role, {"Name": "r"}),
            (f"acl/token/{token['AccessorID']}", token, {}),
        ):
            self.change(agent, "PUT", path, powerless)
            expect(DENIED)
            self.change(agent, "PUT", path, original)
            expect(ALLOWED)
        original, token = token, self.change(agent, "PUT", f"acl/token/{token['AccessorID']}/clone", {})
        expect(ALLOWED)
        self.change(agent, "DELETE", f"acl/token/{token['AccessorID']}")
        expect(DENIED)
        token = original
        self.change(agent, "DELETE", f"acl/policy/{policy['ID']}")
        expect(DENIED)
        self.change(agent, "DELETE", f"acl/role/{role['ID']}")
        self.assertEqual(ask(agent, "GET", "acl/role/name/r").status, 404)

    def check_entries(self, agent):
        def is_allowed():
            return self.write(agent, "GET", "connect/intentions/check?source=web&destination=db")["Allowed"]

        for protocol in ("http", "tcp"):
            self.change(agent, "PUT", "config", {"Kind": "service-defaults", "Name": "db", "Protocol": protocol})
            self.assertEqual(self.write(agent, "GET", "config/service-defaults/db")["Protocol"], protocol)
        self.assertFalse(self.change(agent, "PUT", "config?cas=1", {"Kind": "service-defaults", "Name": "db"}))
        self.change(agent, "DELETE", "config/service-defaults/db")
        self.assertEqual(ask(agent, "GET", "config/service-defaults/db").status, 404)
        intention = {"SourceName": "web", "DestinationName": "db", "Action": "allow"}
        created = self.change(agent, "POST", "connect/intentions", intention)
        self.assertTrue(is_allowed())
        self.change(agent, "DELETE", f"connect/intentions/{created['ID']}")
        self.assertFalse(is_allowed())
        for action in ("deny", "allow"):
            self.change(agent, "PUT", "connect/intentions/exact?source=web&destination=db", {"Action": action})
            self.assertEqual(is_allowed(), action == "allow")
        self.change(agent, "DELETE", "connect/intentions/exact?source=web&destination=db&dc=dc1")
        self.assertFalse(is_allowed())

    def test_withReplication(self):
        """
        With token replication, each change of ACLs, config entries or intentions through an agent of dc2 is in effect
        there when its response arrives.
        """
        self.begin(enable_token_replication=True)
        for agent in self.agents_of("dc2"):
            self.check_acls(agent)
            self.check_entries(agent)

    def test_withoutReplication(self):
        """
        Without token replication, each ACL change through an agent of dc2 is in effect there when its response arrives.
        """
        self.begin()
        for agent in self.agents_of("dc2"):
            self.check_acls(agent)

    def test_replicationFails(self):
        """A write that is not replicated back succeeds after the time limit."""
        self.begin(enable_token_replication=True)
        leader, _, client = self.agents_of("dc2")
        self.write(leader, "PUT", "agent/token/replication", {"Token": "invented"})
        self.write(client, "PUT", "acl/token", {})  # ends the query with the former token
        _, seconds = self.timed(self.write, client, "PUT", "acl/token", {})
        self.assertTrue(WAIT_SECONDS < seconds < WAIT_SECONDS + 0.3, seconds)

    def test_everyWrite(self):
        """
        Every method that runs only in the primary datacenter is listed in C{REPLICATED_WRITES}, except for validation,
        the mesh's key and federation states. The list has no unknown methods.
        """
        in_primary = {name for name, method in METHODS.items() if method.rule is Rule.PRIMARY}
        self.assertEqual(
            in_primary - REPLICATED_WRITES.keys(),
            {"ConfigEntry.Validate", "ConnectCA.ReplaceKey", "FederationState.Apply"},
        )
        self.assertEqual(REPLICATED_WRITES.keys() - METHODS.keys(), set())
