"""What the data directory records of earlier starts: its warnings, and how they end."""

import shutil

from msgspec.structs import replace

from tests import slow
from tests.agent.damage.deployment_case import DeploymentTestCase
from tests.agent.damage.deployments import ALONE, BY_HAND, INVITATION, SECONDARY, THREE, Kind
from tests.net.tls.issued import authority, certificate_pem
from txconsul.records.secure.invitation import parse_invitation


@slow
class ByHandTests(DeploymentTestCase):
    kind = Kind(BY_HAND, ALONE)

    @slow
    def test_eachSetting(self):
        """Each weaker setting gives a warning that names it, and that ends when the setting is back."""
        server, rpc = self.server, "verify_outgoing = true\nverify_server_hostname = true"
        files = "".join(f'{name} = "{server.inputs / name}"\n' for name in ("ca_file", "cert_file", "key_file"))
        listeners = "".join(f"{name} {{\n{files}verify_incoming = true # {name}\n}}\n" for name in ("https", "grpc"))
        self.edit(server, "tls", "tls {\n", f"tls {{\n{listeners}")
        self.restart(server)
        for file, old, new, code, name in (
            ("acl", "enabled = true", "enabled = false", "acls", "acl.enabled"),
            ("acl", '"deny"', '"allow"', "acls", "acl.default_policy = deny"),
            ("acl", '"deny"', '"deny"\ndown_policy = "allow"', "acls", "an acl.down_policy"),
            ("acl", "acl {", 'default_intention_policy = "allow"\nacl {', "acls", "intentions"),
            ("tls", "verify_incoming = true\n", "#\n", "tls", "tls.internal_rpc.verify_incoming"),
            ("tls", rpc, "#1", "tls", "tls.internal_rpc.verify_outgoing"),
            ("tls", "verify_server_hostname = true", "#2", "tls", "tls.internal_rpc.verify_server_hostname"),
            ("tls", "true # https", "false", "tls", "tls.https.verify_incoming"),
            ("tls", "true # grpc", "false", "tls", "tls.grpc.verify_incoming"),
            ("gossip", "encrypt =", "disable_keyring_file = true #", "gossip", "a key for LAN gossip"),
            ("gossip", "encrypt =", "encrypt_verify_incoming = false\nencrypt =", "gossip", "encrypt_verify_incoming"),
            ("gossip", "encrypt =", "encrypt_verify_outgoing = false\nencrypt =", "gossip", "encrypt_verify_outgoing"),
        ):
            path = server.inputs / "config" / f"{file}.hcl"
            right = path.read_text()
            self.edit(server, file, old, new)
            self.restart(server)
            self.assertEqual(server.warnings, (f"weaker-{code}",), name)
            self.assertLogged(f"runs without: {name}")
            path.write_text(right)
        self.restart(server)
        self.assertEqual(server.warnings, ())

    def test_confirmation(self):
        """
        The warning about removed ACL settings survives restarts and reloads until the operator deletes the file
        C{protection}. Removing TLS afterwards gives a new warning.
        """
        server = self.server
        (server.inputs / "config/acl.hcl").write_text("")
        for _ in range(2):
            self.restart(server)
            self.reload(server)
            self.assertEqual(server.warnings, ("weaker-acls",))
        self.assertLogged(f"delete {server.data}/protection and run 'txconsul reload'")
        self.assertEqual(server.do("GET", "txconsul/diagnosis")["Findings"][0]["Problem"], "weaker-acls")
        self.confirm(server)
        self.assertEqual(server.warnings, ())
        (server.inputs / "config/tls.hcl").unlink()
        self.restart(server)
        self.assertEqual(server.warnings, ("weaker-tls",))

    def test_reload(self):
        """
        After a reload that weakens TLS and ACLs, the server warns of weaker TLS, which applies at once, and of
        unapplied settings.
        """
        self.restart(self.server)
        self.edit(self.server, "tls", "verify_incoming = true", "")
        self.edit(self.server, "acl", '"deny"', '"allow"')
        self.reload(self.server)
        self.assertEqual(self.server.warnings, ("weaker-tls", "unapplied-settings"))

    def test_keyringFiles(self):
        """
        Removing the gossip key from the configuration gives no warning while the keyring files exist. If the WAN
        keyring file is lost too, the log names WAN gossip.
        """
        (self.server.inputs / "config/gossip.hcl").unlink()
        self.restart(self.server)
        self.assertEqual(self.server.warnings, ())
        (self.server.data / "serf/remote.keyring").unlink()
        self.restart(self.server)
        self.assertLogged("runs without: a key for WAN gossip (encrypt). ")

    @slow
    def test_changeOfAuthority(self):
        """Adding a CA and then removing the old one gives no warning. Replacing all at once does."""
        path, new = self.client.inputs / "ca_file", certificate_pem(authority("new")[0])
        old = path.read_bytes()
        self.restart(self.client)
        for content, warnings in ((old + new, ()), (new, ()), (old, ("new-authority",)), (new, ())):
            path.write_bytes(content)
            self.reload(self.client)
            self.assertEqual(self.client.warnings, warnings)

    def test_initialManagementRemoved(self):
        """The initial management token may leave the configuration. Only another one in its place gives a warning."""
        self.edit(self.server, "acl", f'initial_management = "{self.root}"', "#")
        self.restart(self.server)
        self.assertEqual(self.server.warnings, ())
        self.edit(self.server, "acl", "#", f'initial_management = "{self.deployment.revoked}"')
        self.restart(self.server)
        self.assertEqual(self.server.warnings, ("new-management-token",))

    def test_foundsAnew(self):
        """A single server without its Raft data founds a cluster, and warns until that is confirmed."""
        shutil.rmtree(self.server.data / "raft")
        for _ in range(2):
            self.restart(self.server)
            self.server.do("PUT", "kv/a", token=self.root)
            self.assertEqual(self.server.warnings, ("lost-raft-data",))
        self.confirm(self.server)
        self.restart(self.server)
        self.assertEqual(self.server.warnings, ())

    def test_lostRaftDataOfEarlierRelease(self):
        """A server that has lost its Raft data warns of that even without the file C{protection}."""
        shutil.rmtree(self.server.data / "raft")
        (self.server.data / "protection").unlink()
        self.restart(self.server)
        self.assertEqual(self.server.warnings, ("lost-raft-data",))

    def test_emptyInvitation(self):
        """An empty invitation stops only a first start without C{-secure}."""
        self.client.variables["TXCONSUL_INVITATION"] = " "
        self.restart(self.client)
        self.assertIsNone(self.client.failure)
        self.assertLogged("TXCONSUL_INVITATION is empty, so there is no invitation")
        self.cluster.result(self.client.stop())
        shutil.rmtree(self.client.data)
        self.assertRefuses(self.client, "TXCONSUL_INVITATION is empty")
        self.client.variables.clear()
        self.client.flags += ["-invitation-file", ""]
        self.assertRefuses(self.client, "invitation_file is empty")
        shutil.rmtree(self.client.inputs / "config")
        (self.client.inputs / "config").mkdir()
        self.client.flags += ["-server", "-secure"]
        self.restart(self.client)
        self.assertIsNotNone(self.client.agent.secured)


@slow
class GroupTests(DeploymentTestCase):
    kind = Kind(BY_HAND, THREE)

    def test_rejoins(self):
        """A server that has lost its Raft data waits for the others, even with C{bootstrap}."""
        self.edit(self.server, "agent", "bootstrap_expect = 3", "bootstrap = true")
        shutil.rmtree(self.server.data / "raft")
        self.restart(self.server)
        self.cluster.advance(15)
        self.assertTrue(self.server.agent.server.consensus.is_blank)
        self.assertEqual(self.server.warnings, ("lost-raft-data",))
        self.deployment.start()
        self.cluster.until(lambda: not self.server.warnings, 60)
        self.assertIn("late", self.server.do("GET", "kv/?keys&stale", token=self.root))

    def test_allDeletedForRestore(self):
        """The server with C{bootstrap} founds the new cluster when all others are there, and have no data either."""
        for server in self.cluster.servers:
            self.edit(server, "agent", "bootstrap_expect = 3", "bootstrap = true" if server is self.server else "")
            shutil.rmtree(server.data / "raft")
        self.deployment.start()
        self.client.do("PUT", "kv/a", token=self.root)
        self.assertEqual(len(self.client.do("GET", "status/peers")), 3)

    def test_othersGoneForGood(self):
        """
        A server with C{bootstrap} that has lost its Raft data becomes the leader of a new cluster once its file
        C{protection} is deleted.
        """
        self.edit(self.server, "agent", "bootstrap_expect = 3", "bootstrap = true")
        shutil.rmtree(self.server.data / "raft")
        (self.server.data / "protection").unlink()
        self.restart(self.server)
        self.cluster.until(lambda: self.server.leads, 15)

    def test_allLost(self):
        """If all servers have lost their data, the doctor says that their cluster is new."""
        for server in self.cluster.servers:
            shutil.rmtree(server.data / "raft")
        self.deployment.start()
        self.client.do("PUT", "kv/a", token=self.root)
        self.cluster.advance(15)
        findings = self.client.do("GET", "txconsul/diagnosis", token=self.root)["Findings"]
        self.assertEqual([finding["Problem"] for finding in findings], ["lost-raft-data"])

    @slow
    def test_restored(self):
        """
        After all servers have lost their Raft data, restoring an earlier backup ends their warnings. Restoring a
        snapshot of the new cluster does not.
        """
        self.deployment.start()
        self.client.do("PUT", "kv/a", token=self.root)
        backup = self.server.call("GET", "snapshot", token=self.root).body
        self.deployment.stop()
        self.test_allLost()
        for snapshot, is_warned in ((self.server.call("GET", "snapshot", token=self.root).body, True), (backup, False)):
            self.server.do("PUT", "snapshot", snapshot, token=self.root)
            self.cluster.advance(5)
            self.assertEqual(any(server.warnings for server in self.cluster.servers), is_warned)


@slow
class SecuredTests(DeploymentTestCase):
    kind = Kind(INVITATION, SECONDARY)

    @slow
    def test_eachSign(self):
        """
        An agent without C{secure/agent.json} refuses to start if any one other file of a secured agent remains, and
        names that file.
        """
        first = self.cluster["server1"]
        (first.inputs / "config/secure.hcl").unlink()
        (first.data / "secure/agent.json").unlink()
        names = ("protection", "management.token", "secure/ca.pem", "secure/env.json")
        signs = {name: (first.data / name).read_bytes() for name in names}
        for name, content in signs.items():
            for other in signs:
                (first.data / other).unlink(missing_ok=True)
            (first.data / name).write_bytes(content)
            self.assertRefuses(first, f"(see {name}), but secure/agent.json is missing")

    def test_onlyRaftData(self):
        """
        A server refuses to start without C{secure} if its Raft data shows that it was secured. Its snapshot can still
        be restored into a new data directory.
        """
        self.deployment.start()
        self.server.do("GET", "kv/late", token=self.root)
        snapshot = self.server.call("GET", "snapshot", token=self.root).body
        self.deployment.stop()
        (self.server.inputs / "config/secure.hcl").write_text("bootstrap = true")
        shutil.rmtree(self.server.data / "secure")
        (self.server.data / "protection").unlink()
        self.assertRefuses(self.server, "(see this server's record in raft/)")
        shutil.rmtree(self.server.data)
        self.restart(self.server)
        self.server.do("PUT", "snapshot", snapshot)
        (self.server.data / "protection").unlink()
        self.restart(self.server)
        self.server.do("GET", "kv/late")

    def test_ownFilesWithSuchNames(self):
        """
        An agent with manually configured ACLs starts although its data directory has a file named C{management.token}.
        """
        shutil.rmtree(self.client.data)
        self.client.data.mkdir()
        (self.client.data / "management.token").write_text(self.root)
        (self.client.inputs / "config/secure.hcl").write_text("acl { enabled = true }")
        self.restart(self.client)
        self.assertIsNone(self.client.failure)

    def test_fileWithAnotherKey(self):
        """
        An agent refuses to start with another agent's C{secure/agent.json}, even if the name and ID in it were changed
        to its own.
        """
        path, other = self.client.data / "secure/agent.json", self.cluster["dc2-client2"]
        own_id, other_id = ((agent.data / "node-id").read_text() for agent in (self.client, other))
        text = (other.data / "secure/agent.json").read_text()
        path.write_text(text.replace(other_id, own_id).replace(other.name, self.client.name))
        self.assertRefuses(self.client, "are from different agents")

    def test_lostRaftDataOfEarlierRelease(self):
        """A secured server that has lost its Raft data warns of that even without the file C{protection}."""
        shutil.rmtree(self.server.data / "raft")
        (self.server.data / "protection").unlink()
        self.restart(self.server)
        self.assertEqual(self.server.warnings, ("lost-raft-data",))

    @slow
    def test_ownInvitations(self):
        """The invitations that agents have used give no warning, also after the old roots have left the trust."""
        self.deployment.start()
        for agent in (self.cluster["server1"], self.server):
            agent.do("PUT", "operator/authority/rotate?distrust", token=self.root)
        self.cluster.advance(60)
        for agent in (self.server, self.client):
            self.assertEqual(len(agent.agent.secured.trust.roots), 1)
            self.restart(agent)
            self.assertEqual(agent.warnings, ())
        self.assertLogged("The invitation is not used, since this agent is admitted already")

    def test_foreignInvitations(self):
        """
        An admitted server or client warns with C{foreign-invitation} if its invitation has the fingerprint of an
        unknown root.
        """
        for agent in (self.server, self.client):
            path = agent.inputs / "invitation"
            path.write_text(replace(parse_invitation(path.read_text()), fingerprint="0" * 64).line())
            self.restart(agent)
            self.assertEqual(agent.warnings, ("foreign-invitation",))

    @slow
    def test_invitationOfNewRoot(self):
        """An agent that was off during a rotation stops warning of a new invitation when it learns the root."""
        self.cluster["server1"].start()
        self.server.start()
        self.server.do("PUT", "operator/authority/rotate", token=self.root)
        line = self.server.do("PUT", "invitation", {"Role": "client"}, self.root)["Invitation"]
        (self.client.inputs / "invitation").write_text(line)
        self.client.start()
        self.cluster.advance(10)
        self.assertLogged("The invitation is from another cluster")
        self.assertEqual(self.client.warnings, ())

    def test_unusableInvitations(self):
        """An admitted agent names an invitation that it cannot read, or a second one, and starts."""
        line = (self.client.inputs / "invitation").read_text()
        self.client.variables["TXCONSUL_INVITATION"] = line
        (self.client.inputs / "invitation").write_text("")
        self.restart(self.client)
        self.assertLogged("the invitation is empty. This agent is admitted already")
        self.assertLogged("TXCONSUL_INVITATION is not used")
        self.client.flags += ["-invitation-file", line]
        self.restart(self.client)
        self.assertLogged("invitation_file has the invitation itself")
        self.assertIsNone(self.client.failure)
        self.assertNotIn(line[30:60], "\n".join(self.logged))
