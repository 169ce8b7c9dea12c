"""The remedies that change a certificate authority, or a cluster peering."""

import re

from tests import slow
from tests.agent.certificates.lockout import use_cluster_time
from tests.agent.cluster.mesh_trust import chain_problem
from tests.remedies import follows
from tests.remedies.federations import FederationTestCase, command_in, primary_in
from txconsul.remedies import certificates, datacenters, mesh
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC

UNTESTED = {
    mesh.replace_foreign_root: "tests/providers/vault/test_distrust follows it",
    certificates.replace_agents_authority: "it changes only files of the operator, and trusts both CAs meanwhile",
    mesh.replace_expiring_root: "tests/features/doctor/test_advice runs its command, but not in a secondary",
    mesh.renew_peering_token: "it keeps the peering and its data",
}
SET_CONFIG = ("connect", "ca", "set-config", "-config-file")


class PromotionTestCase(FederationTestCase):
    def promote(self):
        """Lose dc1, and promote dc2."""
        self.lose(self.one)
        self.restart(self.two, primary_datacenter="dc2")

    def forget(self, server, name):
        return self.command(server, "operator", "datacenter", "forget", name)

    def assert_waits(self):
        self.cluster.advance(40)
        self.assertEqual(self.active_root(self.two), self.old_root)

    def assert_new_root(self):
        self.cluster.until(lambda: self.active_root(self.two) != self.old_root, 40)

    def reconnect_third(self):
        """Do what the finding says for a datacenter that was only cut off. No proxy refuses another meanwhile."""
        primary = primary_in(self.advice(self.two, "new_root"))
        self.cluster.mend()
        self.restart(self.three, primary_datacenter=primary)
        self.trust.watch(60, 5)
        self.assertEqual(self.active_root(self.three), self.active_root(self.two))
        self.assert_new_root()


@slow
class PlainTests(PromotionTestCase):
    """The datacenters were joined by hand."""

    @follows(mesh.distribute_new_root)
    def test_retiredDatacenter(self):
        """The finding's command ends the wait for a datacenter that is gone."""
        self.federate(3)
        self.lose(self.three)
        self.promote()
        self.assert_waits()
        text = self.advice(self.two, "new_root")
        self.assertNotIn("forget", text)
        self.assertIn("Proxies without the new root then refuse calls", text)
        words = command_in(text, r"connect ca set-config [^.]+")
        self.command(self.two, *[self.ca_file(self.two) if word == "FILE" else word for word in words])
        self.assert_new_root()
        self.restart(self.two, retry_join_wan=None)
        self.assert_repaired()

    def test_cutOffDatacenter(self):
        """The new root waits for a datacenter that is only cut off, until that follows the new primary."""
        self.federate(3)
        self.cut_off("dc3")
        self.promote()
        self.assert_waits()
        self.reconnect_third()

    def test_cutOffWhileOldPrimaryRuns(self):
        """The only silent datacenter is not taken for the lost primary if the old primary still runs."""
        self.federate(3)
        self.cut_off("dc3")
        self.cluster.advance(90)
        for server in (self.two, self.one):
            self.restart(server, primary_datacenter="dc2")
        self.assert_waits()

    @follows(mesh.skip_cross_signing)
    def test_keyInFile(self):
        """C{set-config} warns that it ignores C{ForceWithoutCrossSigning} in the file, and names a flag that works."""
        self.federate(3)
        self.lose(self.three)
        self.promote()
        self.assertNotIn("Warning", self.command(self.two, *SET_CONFIG, self.ca_file(self.two)))
        file = self.ca_file(self.two, {"ForceWithoutCrossSigning": True})
        flag = re.search(r"Warning: .* the flag ([\w-]+)", self.command(self.two, *SET_CONFIG, file))[1]
        self.assert_waits()
        self.assertNotIn("Warning", self.command(self.two, *SET_CONFIG, file, flag))
        self.assert_new_root()

    @follows(mesh.delete_ended_peering)
    def test_endedPeering(self):
        """After the advised deletion of a peering that the peer has ended, its name gets a new token."""
        self.token = ""
        settings = {"retry_join_wan": [], "ports": {"grpc_tls": 8503}}
        self.cluster = cluster = MemoryCluster(1, datacenters=("dc1", "dc2"), configuration=settings).start()
        self.addCleanup(cluster.stop)
        one, two = cluster.servers
        generate = ("peering", "generate-token", "-name=west")
        cluster.advance(5)
        token = self.command(one, *generate).strip()
        self.command(two, "peering", "establish", "-name=east", f"-peering-token={token}")
        cluster.advance(10)
        self.command(two, "peering", "delete", "-name=east")
        cluster.advance(10)
        self.command(one, *command_in(self.attempt(one, *generate).err, r"peering delete [^)]+"))
        cluster.until(lambda: not self.do(one, "GET", "peerings"))
        self.command(one, *generate)


@slow
class SecuredTests(PromotionTestCase):
    """The datacenters were added by invitations."""

    is_secured = True

    def test_forgottenBefore(self):
        """The new root does not wait for a datacenter that was forgotten before the promotion."""
        self.federate(3)
        self.lose(self.three)
        self.forget(self.one, "dc3")
        self.cluster.advance(10)
        self.promote()
        self.assert_new_root()

    def test_forgottenAsAdvised(self):
        """The finding's command ends the wait for a datacenter that is gone."""
        self.federate(3)
        self.lose(self.three)
        self.promote()
        self.assert_waits()
        self.command(self.two, *command_in(self.advice(self.two, "new_root"), "operator datacenter forget"), "dc3")
        self.assert_new_root()

    def test_cutOffAfterPrimaryIsForgotten(self):
        """The new root still waits for a datacenter that is only cut off, after the lost primary is forgotten."""
        self.federate(3)
        self.cut_off("dc3")
        self.promote()
        self.forget(self.two, "dc1")
        self.assert_waits()
        self.reconnect_third()

    def accepts(self, agent, chain):
        """Return whether a proxy at an agent accepts a certificate."""
        roots = tuple(root["RootCert"] for root in self.do(agent, "GET", "agent/connect/ca/roots")["Roots"])
        return not chain_problem(chain, roots, int(BEGAN_UTC + self.cluster.clock.now + agent.wall_offset) // 60)

    @follows(datacenters.replace_secrets_of_datacenter, mesh.end_signing_of_lost_key)
    def test_forgottenKey(self):
        """
        What a forgotten datacenter signs is refused in all datacenters after the steps that C{forget} prints. Their
        own certificates still work.
        """
        self.federate(3)
        client, stolen = self.cluster["dc2-client1"], self.token
        text = self.forget(self.one, "dc3")
        self.cluster.advance(10)
        forged = self.do(self.three, "GET", "agent/connect/ca/leaf/billing")["CertPEM"]
        self.lose(self.three)

        accessor = f"-accessor-id={self.do(self.one, 'GET', 'acl/token/self')['AccessorID']}"
        clone = self.command(self.one, *command_in(text, "acl token clone"), accessor)
        self.token = re.search(r"SecretID: +(\S+)", clone)[1]
        self.command(self.one, *command_in(text, "acl token delete"), accessor)
        self.command(self.one, *command_in(text, "operator rotate-gossip-key"))
        self.assertEqual([self.accepts(agent, forged) for agent in (self.one, client)], [True, True])
        use_cluster_time(self, self.cluster)
        self.command(self.one, *command_in(text, "connect ca replace-key -distrust"))
        self.assertEqual([self.accepts(agent, forged) for agent in (self.one, client)], [False, False])
        self.assertTrue(self.accepts(self.one, self.do(client, "GET", "agent/connect/ca/leaf/web")["CertPEM"]))
        self.assertEqual(client.ask("GET", "/v1/acl/tokens", b"", {"X-Consul-Token": stolen}).status, 403)
