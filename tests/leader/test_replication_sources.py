"""Replication after its source was lost, restored or replaced."""

from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.job_statuses import statuses
from tests.agent.cluster.secured import ROOT, acl, ask
from tests.leader.sources import CONFIRM, DEFAULTS, DENY, NO_MESH, SourceTestCase
from txconsul.leader.cluster_identity import ClusterIdentity, SeenIdentity, UnknownIdentity, is_same_cluster
from txconsul.records.acl.builtin_policies import ANONYMOUS
from txconsul.testing import MemoryCluster


class IdentityTests(SynchronousTestCase):
    def test_compared(self):
        """
        C{is_same_cluster} decides by the most reliable fact that both identities have, such as ACL identity, origin,
        trust domain or servers, and returns C{None} if the facts are inconclusive.
        """
        mesh = ClusterIdentity(trust_domain="t", roots=("r",), servers=("a", "b"))
        secured = mesh.updated(ClusterIdentity(acls="1"))
        founded, assigned = (ClusterIdentity(servers=("a",), origin=origin) for origin in ("1", "assigned-1"))
        for known, seen, expected in (
            (ClusterIdentity(), secured, True),
            (secured, ClusterIdentity("1", "u", ("s",), ("c",)), True),
            (secured, ClusterIdentity("2", "t", ("r",), ("a",)), False),
            (secured, ClusterIdentity(servers=("a",)), True),
            (secured, ClusterIdentity(servers=("c",)), False),
            (mesh, ClusterIdentity("", "u", ("s",), ("a",)), False),
            (mesh, ClusterIdentity("", "t", ("r", "s"), ("c",)), True),
            (mesh, ClusterIdentity("", "t", ("s",), ("b", "c")), True),
            (mesh, ClusterIdentity("", "t", ("s",), ("c",)), None),
            (ClusterIdentity(servers=("a",)), ClusterIdentity(servers=("c",)), None),
            (founded, ClusterIdentity(servers=("c",), origin="1"), True),
            (founded, ClusterIdentity(servers=("a",), origin="2"), False),
            (founded.updated(mesh), mesh.updated(ClusterIdentity(origin="2")), False),
            (founded, ClusterIdentity(servers=("c",)), None),
            (assigned, ClusterIdentity(servers=("c",), origin="assigned-1"), True),
            (assigned, ClusterIdentity(servers=("a",), origin="assigned-2"), True),
            (assigned, ClusterIdentity(servers=("c",), origin="assigned-2"), None),
        ):
            self.assertIs(is_same_cluster(known, SeenIdentity(seen, {})), expected, (known, seen))

    def test_notInitialized(self):
        """Servers with fixed IDs do not count as the known cluster before they have written their first token."""
        seen = SeenIdentity(ClusterIdentity(servers=("a",)), {"acls": "token does not exist"})
        self.assertRaises(UnknownIdentity, is_same_cluster, ClusterIdentity(acls="1", servers=("a",)), seen)


@slow
class NothingToLoseTests(SourceTestCase):
    """Two new datacenters federate, and the primary then restores the snapshot of another cluster."""

    def restore_after(self, write):
        """Return the sources that are paused after the restore. @param write: changes the new datacenters first."""
        settings = {"primary_datacenter": "dc1", "acl": acl(enable_token_replication=True)}
        real = MemoryCluster(configuration=settings, seed=2).start()
        self.put(real["server1"], "config", DEFAULTS)
        self.put(real["server1"], "kv/g/a", "1")
        snapshot = ask(real["server1"], "GET", "snapshot").body
        real.stop()
        cluster = self.cluster = MemoryCluster(datacenters=("dc1", "dc2"), configuration=settings)
        self.primary, self.secondary = cluster.servers
        self.secondary.configuration["kv_replication"] = [{"prefix": "g/", "source_datacenter": "dc1"}]
        cluster.start().advance(8)
        write()
        cluster.advance(4)
        self.put(self.primary, "snapshot", snapshot)
        cluster.advance(12)
        paused = self.paused()
        self.assertEqual(self.has("kv/g/a") and ask(self.secondary, "GET", "kv/g/a?raw").text == "1", not paused)
        cluster.stop()
        return paused

    def test_untouched(self):
        """
        Replication does not pause when another cluster's snapshot is restored into a new primary that no user has
        changed.
        """
        self.assertEqual(self.restore_after(lambda: None), [])

    def test_equalCopy(self):
        """
        Replication does not pause when another cluster's snapshot is restored into a new primary whose only config
        entry is also in that snapshot.
        """
        self.assertEqual(self.restore_after(lambda: self.put(self.primary, "config", DEFAULTS)), [])

    def test_losses(self):
        """
        Replication pauses when another cluster's snapshot is restored into the primary, if the secondary would lose a
        user's config entry, policy, token or key, or a CA root that a service uses.
        """
        anonymous = {"AccessorID": ANONYMOUS, "ServiceIdentities": [{"ServiceName": "web"}]}
        for path, body in (
            ("config", {**DEFAULTS, "Protocol": "grpc"}),
            ("acl/policy", {"Name": "mine"}),
            (f"acl/token/{ANONYMOUS}", anonymous),
            ("kv/g/a", "other"),
            ("agent/service/register", {"Name": "web", "Port": 1, "Connect": {"Native": True}}),
        ):

            def write(path=path, body=body):
                self.put(self.secondary if "register" in path else self.primary, path, body)

            self.assertEqual(self.restore_after(write), ["dc1"], path)


@slow
class PauseTests(SourceTestCase):
    """The source comes back with an empty disk."""

    def test_restored(self):
        """
        When the primary is wiped, replication pauses and the copies stay, with or without ACLs and a mesh. It resumes
        when the primary's snapshot is restored.
        """
        secured = {"acl": acl(enable_token_replication=True)}
        fixed = {"connect": {"ca_config": {"cluster_id": ROOT}}}
        for configuration, same_id in (({}, True), ({**secured, **NO_MESH}, True), (NO_MESH, True), (fixed, False)):
            self.federate(**configuration)
            snapshot, copies = ask(self.primary, "GET", "snapshot").body, self.copies()
            self.wipe(self.primary, same_id)
            self.put(self.primary, "kv/g/b", "2")
            self.cluster.until(lambda: self.paused() == ["dc1"], 60)
            self.cluster.advance(10)
            self.assertEqual(self.copies(), copies, configuration)
            self.put(self.primary, "snapshot", snapshot)
            self.put(self.primary, "kv/g/c", "3")
            self.cluster.until(lambda: self.has("kv/g/c"), 10)
            self.assertEqual((self.paused(), self.has("config/service-defaults/web")), ([], True), configuration)
            self.cluster.stop()

    def test_restoredWithoutOrigin(self):
        """
        Copied keys stay until a wiped primary of Consul is restored. Its snapshot also counts when this
        release restores it.
        """
        for upgraded in (False, True):
            older = self.without_origin()
            self.federate(**NO_MESH)
            snapshot = ask(self.primary, "GET", "snapshot").body
            if upgraded:
                older.restore()
                self.primary.kill()
                self.primary.start()
                self.cluster.advance(10)
                self.put(self.primary, "kv/g/a", "2")
                self.cluster.advance(5)
            self.wipe(self.primary)
            self.cluster.until(lambda: self.paused() == ["dc1"], 60)
            self.assertTrue(self.has("kv/g/a"))
            self.put(self.primary, "snapshot", snapshot)
            self.put(self.primary, "kv/g/c", "3")
            self.cluster.until(lambda: self.has("kv/g/c"), 10)
            self.cluster.stop()
            older.restore()

    def test_confirmed(self):
        """The pause outlasts a leader, is reported, and ends with an operator's confirmation through a client agent."""
        self.federate(3, 1, acl=acl(enable_token_replication=True))
        operator = self.token('operator = "write"\nacl = "write"')
        weak = [self.token(rules)["SecretID"] for rules in ('operator = "write"', 'acl = "write"')]
        self.put(self.primary, "config", DENY)
        self.cluster.advance(10)
        client = self.secondary = self.cluster["dc2-client1"]
        self.assertFalse(self.put(client, CONFIRM).json()["Paused"])
        copies = self.copies()
        leader = self.cluster.leader("dc2")
        leader.kill()
        leader.configuration["retry_join"] = [client.name]  # alone in gossip, it would hand over if it is elected
        self.wipe(self.primary)
        leader.start()
        self.cluster.until(lambda: self.paused() == ["dc1"], 60)
        self.cluster.advance(15)
        self.assertEqual(self.copies(), copies)
        status = ask(client, "GET", "acl/replication").json()
        self.assertEqual((status["Paused"], status["Running"]), (True, False))
        self.assertIn("confirm-primary", status["LastErrorMessage"])
        gauges = ask(self.cluster.leader("dc2"), "GET", "agent/metrics").json()["Gauges"]
        self.assertEqual([one["Value"] for one in gauges if one["Name"].endswith("replication.paused")], [1])
        self.assertTrue(self.lines("Nothing is copied or deleted"))
        findings = ask(client, "GET", "txconsul/diagnosis").json()["Findings"]
        (finding,) = [one for one in findings if "paused" in one["Cause"]]
        self.assertIn("confirm-primary", finding["Action"])

        self.assertEqual([ask(client, "PUT", CONFIRM, secret=secret).status for secret in weak], [403, 403])
        preview = ask(client, "PUT", f"{CONFIRM}?dry-run", secret=operator["SecretID"]).json()
        names = {one["Subject"]: one["Names"] for one in preview["Deletions"]}
        self.assertIn(operator["AccessorID"], names["ACL tokens"])
        self.assertIn("service-intentions/db", names["config entries"])
        self.assertEqual((names['keys below "g/"'], preview["ReplacesRoots"]), (["g/a"], True))
        self.cluster.advance(5)
        self.assertEqual(self.copies(), copies)

        self.assertEqual(ask(client, "PUT", CONFIRM, secret=operator["SecretID"]).status, 200)
        self.cluster.advance(10)
        self.assertEqual(
            (self.paused(), self.has("kv/g/a"), self.has("config/service-defaults/web")), ([], False, False)
        )
        self.assertEqual(ask(client, "GET", "acl/token/self", secret=operator["SecretID"]).status, 403)
        self.assertNotIn("aused", ask(client, "GET", "acl/replication").text)
        domains = {ask(agent, "GET", "connect/ca/roots").json()["TrustDomain"] for agent in (client, self.primary)}
        self.assertEqual(len(domains), 1)
        self.assertEqual(ask(self.primary, "GET", "internal/federation-state/dc2").status, 200)

    def test_tokenLost(self):
        """The documented policy is enough. A new cluster refuses the token, so only a mesh identifies it."""
        page = Path(__file__).parents[2].joinpath("docs/datacenters.md").read_text()
        rules = page.partition("$ cat replication.hcl\n")[2].partition("$ ")[0]
        rules += 'key_prefix "g/" { policy = "read" }'
        for mesh in ({}, NO_MESH):
            self.federate(acl=acl(enable_token_replication=True), **mesh)
            self.put(self.secondary, "agent/token/replication", {"Token": self.token(rules)["SecretID"]})
            self.put(self.primary, "config", DENY)
            if not mesh:
                rotation = {"Provider": "consul", "Config": {"PrivateKeyBits": 384}}
                self.put(self.primary, "connect/ca/configuration", rotation)
            self.cluster.advance(5)
            self.assertTrue(self.has("config/service-intentions/db"))
            self.assertEqual([job.last_error for job in statuses(self.secondary).values() if job.failures], [])
            self.wipe(self.primary)
            self.cluster.until(lambda: "confirm-primary" in ask(self.secondary, "GET", "acl/replication").text, 60)
            output = self.command("operator", "datacenter", "confirm-primary", "-yes").out
            self.assertIn(b"ACL tokens: possibly all", output)
            self.put(self.secondary, "agent/token/replication", {"Token": self.token(rules)["SecretID"]})
            self.cluster.until(lambda: ask(self.secondary, "GET", "config/service-intentions/db").status == 404, 10)
            self.cluster.stop()

    def test_keysOfSecondary(self):
        """
        When a secondary that is the source of keys is wiped, only key replication from it pauses. C{confirm-primary
        -source} previews the deletions, and applies them with C{-yes}.
        """
        self.federate(source="dc3-server1", acl=acl(enable_token_replication=True))
        self.wipe(self.source)
        self.cluster.until(lambda: self.paused() == ["dc3"], 60)
        self.put(self.primary, "config", DENY)
        self.cluster.advance(5)
        self.assertTrue(self.has("kv/g/a") and self.has("config/service-intentions/db"))
        words = ("operator", "datacenter", "confirm-primary")
        self.assertIn(b"from dc1 is not paused", self.command(*words).out)
        preview = self.command(*words, "-source=dc3")
        self.assertIn(b'keys below "g/": 1 of 1 ("g/a")', preview.out)
        self.assertEqual((preview.status, self.paused()), (1, ["dc3"]))
        self.assertEqual(self.command(*words, "-source=dc3", "-yes").status, 0)
        self.cluster.until(lambda: not self.has("kv/g/a"), 10)

    def test_settingChanged(self):
        """A change of the setting, and back again, does not replace the confirmation."""
        self.federate(**NO_MESH)
        self.wipe(self.primary)
        self.cluster.until(lambda: self.paused() == ["dc1"], 60)
        copied = self.secondary.configuration.pop("kv_replication")
        for settings in ({"primary_datacenter": "dc2"}, {"primary_datacenter": "dc1", "kv_replication": copied}):
            self.secondary.kill()
            self.secondary.configuration.update(settings)
            self.secondary.start()
            self.cluster.advance(10)
        self.cluster.until(lambda: self.paused() == ["dc1"], 60)
        self.put(self.secondary, CONFIRM)
        self.cluster.until(lambda: not self.has("config/service-defaults/web"), 60)


@slow
class RestoreTests(SourceTestCase):
    """The source stays the same cluster."""

    def test_eitherSide(self):
        """A rotation and restores pause nothing. The primary gets the mesh gateways again that it has lost."""
        self.federate(acl=acl(enable_token_replication=True))
        old = [ask(agent, "GET", "snapshot").body for agent in (self.primary, self.secondary)]
        token = f"acl/token/{self.token('')['AccessorID']}"
        self.put(self.primary, "config", DENY)
        self.put(self.primary, "kv/g/b", "2")
        self.put(self.primary, f"acl/token/{ANONYMOUS}", {"Description": "it still identifies the cluster"})
        self.put(self.primary, "connect/ca/configuration", {"Provider": "consul", "Config": {"PrivateKeyBits": 384}})
        self.put(self.secondary, "agent/service/register", {"Kind": "mesh-gateway", "Name": "edge", "Port": 8443})
        self.cluster.advance(5)

        def present():
            roots = {
                ask(one, "GET", "connect/ca/roots").json()["ActiveRootID"] for one in (self.primary, self.secondary)
            }
            return {self.has(token), self.has("config/service-intentions/db"), self.has("kv/g/b")}, len(roots)

        self.put(self.secondary, "snapshot", old[1])
        self.cluster.until(lambda: present() == ({True}, 1), 10)
        self.put(self.secondary, "agent/service/register", {"Kind": "mesh-gateway", "Name": "edge", "Port": 8444})
        self.cluster.advance(5)
        self.put(self.primary, "snapshot", old[0])
        self.cluster.until(lambda: present() == ({False}, 1), 10)
        self.cluster.until(lambda: "8444" in ask(self.primary, "GET", "internal/federation-state/dc2").text, 10)
        self.assertEqual(self.lines("paused") + self.lines("from another datacenter"), [])

        file = Path(self.mktemp())
        warnings = []
        for snapshot in reversed(old):
            file.write_bytes(snapshot)
            warnings.append(self.command("snapshot", "restore", str(file)).err.partition(". It")[0])
        self.assertEqual(warnings, ["", 'Warning: this snapshot is from datacenter "dc1", not from "dc2"'])
        self.assertEqual(len(self.lines("snapshot_datacenter='dc1' datacenter=dc2")), 1)

    @slow
    def test_serversReplaced(self):
        """
        Key replication goes on after the source datacenter has replaced its only server, with or without a stored
        origin.
        """
        for has_origin in (True, False):
            if not has_origin:
                self.without_origin()
            self.federate(**NO_MESH)
            new = self.cluster.add()
            new.start()
            self.cluster.advance(25)
            self.primary.request("PUT", "/v1/agent/leave")
            self.cluster.advance(15)
            steps = [{"Verb": "delete", "Key": "g/a"}, {"Verb": "set", "Key": "g/b"}]
            self.put(new, "txn", [{"KV": step} for step in steps])
            self.cluster.until(lambda: self.has("kv/g/b") and not self.has("kv/g/a"), 20)
            self.cluster.stop()

    def test_lastSuccess(self):
        """The time of the last success is known after a restart without the primary."""
        self.federate()
        self.cluster.advance(50)

        def times():
            jobs = statuses(self.secondary).values()
            return [job.last_success for job in jobs if job.name in ("replication", "kv_replication")]

        self.primary.kill()
        self.cluster.advance(20)
        before = times()
        self.secondary.kill()
        self.secondary.start()
        self.cluster.advance(10)
        self.assertEqual([time > 0 for time in before], [True] * 3)
        for time, earlier in zip(times(), before, strict=True):
            self.assertApproximates(time, earlier, 1)
