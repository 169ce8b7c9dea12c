"""A datacenter that was its own primary gets another one."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.secured import ROOT, acl, ask
from tests.leader.sources import CONFIRM, DEFAULTS, DENY, NO_MESH, SourceTestCase
from txconsul.leader.cluster_identity import ClusterIdentity, were_federated
from txconsul.leader.takeover import stored_role
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.mesh.federation import FederationState
from txconsul.state.machine import StateMachine
from txconsul.testing import MemoryCluster

ALLOW = {**DENY, "Sources": [{"Name": "web", "Action": "allow"}]}
REPLICATED = {"acl": acl(enable_token_replication=True)}


class ProofTests(SynchronousTestCase):
    def test_federated(self):
        """
        Two cluster identities count as once federated if they have the same ACL identity, or share both a trust domain
        and a root. Two empty identities do not.
        """
        own = ClusterIdentity("1", "t", ("r",))
        for other, expected in (
            (ClusterIdentity("1"), True),
            (ClusterIdentity("2", "t", ("r", "s")), True),
            (ClusterIdentity("2", "u", ("r",)), False),
            (ClusterIdentity("2", "t", ("s",)), False),
        ):
            self.assertIs(were_federated(own, other), expected, other)
        self.assertFalse(were_federated(ClusterIdentity(), ClusterIdentity()))

    def test_secondaryOfConsul(self):
        """Without a mesh, a copied federation state shows that the config entries are copies too."""
        for primary_index, role in ((7, True), (3, None)):
            store = StateMachine().store
            store.tables.config_entries.put(("service-defaults", "web"), ServiceConfigEntry(name="web"))
            state = FederationState(datacenter="dc2", modify_index=7, primary_modify_index=primary_index)
            store.tables.federation_states.put("dc2", state)
            self.assertIs(stored_role(store, "dc2"), role)


class JoiningTestCase(SourceTestCase):
    def start_apart(self, servers=1, clients=0, **configuration):
        """Start dc1 and dc2, each as its own primary."""
        configuration = {"primary_datacenter": "", **configuration}
        cluster = self.cluster = MemoryCluster(datacenters=("dc1", "dc2"), configuration=configuration)
        self.primary, self.secondary = cluster.servers
        self.servers = [self.secondary, *[cluster.add(datacenter="dc2") for _ in range(servers - 1)]]
        self.clients = [cluster.add(server=False, datacenter="dc2") for _ in range(clients)]
        self.secondary.configuration["retry_join"] = [server.name for server in self.servers[1:]]
        self.primary.start()
        cluster.advance(1)
        self.addCleanup(cluster.start().stop)
        cluster.advance(15)

    def set_primary(self, name, servers=None):
        """Restart servers one by one with another setting, by default those of dc2."""
        for server in servers or self.servers:
            server.kill()
            server.configuration["primary_datacenter"] = name
            server.start()
            self.cluster.advance(20)

    def own_token(self):
        self.put(self.secondary, "acl/policy", {"Name": "shop", "Rules": 'key_prefix "" { policy = "write" }'})
        return self.put(self.secondary, "acl/token", {"Policies": [{"Name": "shop"}]}).json()["SecretID"]

    def statuses_with(self, secret):
        """Return the statuses of a write and of a read of the token, at all agents of dc2."""
        requests = (("PUT", "kv/a"), ("GET", "acl/token/self?stale"))
        return {ask(one, *sent, secret=secret).status for one in self.servers + self.clients for sent in requests}


@slow
class FirstPauseTests(JoiningTestCase):
    def test_losses(self):
        """
        When a datacenter first gets a primary, a single config entry, key, root, role or token that it would lose
        pauses replication. The log names the kind and the count.
        """
        service = {"Service": "web", "Port": 1, "Connect": {"Native": True}}
        native = {"Node": "n", "Address": "10.0.0.9", "Service": service}
        for configuration, path, body, subject in (
            ({}, "config", DENY, "config entries"),
            (NO_MESH, "config", DEFAULTS, "config entries"),
            (NO_MESH, "kv/g/a", "1", 'keys below "g/"'),
            ({}, "catalog/register", native, "root certificates"),
            ({**REPLICATED, **NO_MESH}, "acl/role", {"Name": "mine"}, "ACL roles"),
            (REPLICATED, "acl/token", {}, "ACL tokens"),
            ({"acl": acl()}, "acl/token", {"Local": True}, "ACL tokens"),
        ):
            self.start_apart(**configuration)
            self.put(self.primary, "config", ALLOW)
            self.put(self.secondary, path, body)
            self.secondary.configuration["kv_replication"] = [{"prefix": "g/", "source_datacenter": "dc1"}]
            self.events.clear()
            self.set_primary("dc1")
            self.assertEqual(len(self.lines(f"dc2 would lose 1 of its {subject}.")), 1, subject)
            self.assertNotIn("allow", ask(self.secondary, "GET", "config/service-intentions").text)
            self.cluster.stop()

    def test_tokens(self):
        """
        A new secondary's own tokens are valid at all agents during the restarts and the pause, until the confirmation.
        """
        for configuration in (REPLICATED, {"acl": acl(), **NO_MESH}):
            self.start_apart(3, 1, **configuration)
            secret = self.own_token()
            for server in self.servers:
                self.set_primary("dc1", [server])
                self.assertEqual(self.statuses_with(secret), {200})
            self.assertEqual(self.paused(), ["dc1"])
            self.assertIn(secret, ask(self.clients[0], "GET", "acl/tokens").text)
            self.put(self.clients[0], CONFIRM)
            self.cluster.advance(10)
            self.assertEqual((self.paused(), self.statuses_with(secret)), ([], {403}))
            self.cluster.stop()

    def test_tokenAtStart(self):
        """A server that has not caught up does not take the primary's refusal for the answer."""
        self.start_apart(3, acl=acl(), **NO_MESH)
        secret = self.own_token()
        self.set_primary("dc1")
        follower = next(one for one in self.servers if not one.leads)
        follower.kill()
        follower.start()
        self.assertEqual(ask(follower, "GET", "acl/token/self?stale", secret=secret).status, 200)

    def test_advice(self):
        """The log, the doctor and the command count the losses, and advise no restore."""
        self.start_apart(acl=acl())
        self.own_token()
        self.put(self.primary, "config", ALLOW)
        self.put(self.secondary, "config", DENY)
        self.set_primary("dc1")
        findings = ask(self.secondary, "GET", "txconsul/diagnosis").json()["Findings"]
        (finding,) = [one for one in findings if "paused" in one["Cause"]]
        preview = self.command("operator", "datacenter", "confirm-primary")
        self.assertIn(b'overwrites at least: "service-intentions/db"', preview.out)
        for text in (str(finding), self.lines("Nothing is copied")[0], preview.out.decode() + preview.err):
            self.assertIn("1 of its ACL policies, 1 of its config entries, 1 of its ACL tokens", text)
            self.assertIn("remove primary_datacenter", text.lower())
            self.assertNotIn("restore", text.lower())

    def test_noReplicationToken(self):
        """
        Without a replication token, the log reports a local ACL policy as possibly lost, since it cannot be compared.
        """
        self.start_apart(acl=acl(tokens={"initial_management": ROOT}))
        self.put(self.secondary, "acl/policy", {"Name": "mine"})
        self.set_primary("dc1")
        self.assertTrue(self.lines("up to 1 of its ACL policies (they cannot be compared"))

    def test_signs(self):
        """A secondary datacenter still issues mesh certificates while its first replication is paused."""
        self.start_apart()
        self.put(self.secondary, "config", DENY)
        self.set_primary("dc1")
        self.assertEqual((self.paused(), self.has("agent/connect/ca/leaf/web")), (["dc1"], True))

    def test_settingRemoved(self):
        """
        After C{primary_datacenter} is set and removed again, the datacenter accepts ACL writes, and its own token still
        works.
        """
        for mesh in ({}, NO_MESH):
            self.start_apart(acl=acl(), **mesh)
            secret = self.own_token()
            self.set_primary("dc1")
            self.set_primary("")
            self.put(self.secondary, "acl/policy", {"Name": "another"})
            self.assertEqual(self.statuses_with(secret), {200})
            self.cluster.stop()

    def test_copied(self):
        """The pause ends by itself when the primary has all that would be lost."""
        self.start_apart(**NO_MESH)
        self.put(self.secondary, "config", DEFAULTS)
        self.set_primary("dc1")
        self.assertEqual(self.paused(), ["dc1"])
        self.put(self.primary, "config", DEFAULTS)
        self.cluster.until(lambda: not self.paused(), 30)


@slow
class NoPauseTests(JoiningTestCase):
    def test_formerPrimary(self):
        """An unused datacenter joins and is promoted. The former primary then follows it, although that deletes."""
        for configuration in ({"acl": acl()}, {**REPLICATED, **NO_MESH}):
            self.start_apart(**configuration)
            self.put(self.primary, "config", DEFAULTS)
            self.set_primary("dc1")
            self.assertTrue(self.has("config/service-defaults/web"))
            self.primary.kill()
            self.set_primary("dc2")
            self.assertEqual(ask(self.secondary, "DELETE", "config/service-defaults/web").status, 200)
            self.primary.configuration["primary_datacenter"] = "dc2"
            self.primary.start()
            self.cluster.advance(30)
            self.assertEqual(ask(self.primary, "GET", "config/service-defaults/web").status, 404)
            self.assertEqual(self.lines("paused"), [])
            self.cluster.stop()

    def test_tokenOfPrimary(self):
        """A datacenter that ran alone and unused lets a token of the primary set its replication token."""
        for tokens in ({}, {"initial_management": "5d0c7e52-8a41-4b36-9f17-2c6e3b9a4d80"}):
            self.start_apart(**REPLICATED)
            self.secondary.configuration["acl"] = acl(enable_token_replication=True, tokens=tokens)
            self.wipe(self.secondary, same_id=True)
            self.cluster.advance(5)
            self.secondary.configuration["retry_join_wan"] = [self.primary.name]
            self.set_primary("dc1")
            self.put(self.secondary, "agent/token/replication", {"Token": ROOT})
            self.cluster.stop()
