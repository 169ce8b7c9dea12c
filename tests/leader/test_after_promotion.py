"""What a change of the primary must not lose or revive: copied keys, tokens and exports."""

from tests import slow
from tests.agent.cluster.secured import ROOT, acl, ask
from tests.leader.sources import CONFIRM, NO_MESH, SourceTestCase
from txconsul.testing import MemoryCluster

EXPORTS = "config/exported-services/default"
MANAGEMENT = {"Policies": [{"Name": "global-management"}]}


def exports(**peers):
    """Return an entry that exports each service to peers, which are single letters. C{all} stands for C{*}."""
    services = [
        {"Name": name.replace("all", "*"), "Consumers": [{"Peer": peer} for peer in letters]}
        for name, letters in peers.items()
    ]
    return {"Kind": "exported-services", "Name": "default", "Services": services}


class MovingTestCase(SourceTestCase):
    def set_primary(self, name, *servers):
        for server in servers:
            server.kill()
            server.configuration["primary_datacenter"] = name
            server.configuration["retry_join_wan"] = [other.name for other in self.cluster.servers]
            server.start()
            self.cluster.advance(8)


@slow
class CopiedKeysTests(MovingTestCase):
    """dc2 copies keys from dc1, and takes over."""

    def setUp(self):
        super().setUp()
        self.federate(**NO_MESH)
        self.primary.kill()
        self.set_primary("dc2", self.secondary)

    def rebuild(self):
        self.primary.configuration["primary_datacenter"] = "dc2"
        self.wipe(self.primary)
        self.cluster.advance(8)

    def test_rebuilt(self):
        """
        When the source datacenter is rebuilt empty, key replication pauses and keeps the copies, until an operator
        confirms the new source.
        """
        self.rebuild()
        self.assertEqual((self.has("kv/g/a"), self.paused()), (True, ["dc1"]))
        self.put(self.secondary, f"{CONFIRM}?source=dc1")
        self.cluster.until(lambda: not self.has("kv/g/a"), 10)

    def test_rebuiltAndPromoted(self):
        """Copied keys stay when their rebuilt source becomes the primary again, until the confirmation."""
        self.rebuild()
        self.set_primary("dc1", self.primary, self.secondary)
        self.assertEqual((self.has("kv/g/a"), self.paused()), (True, ["dc1"]))
        self.put(self.secondary, CONFIRM)
        self.cluster.until(lambda: not self.has("kv/g/a"), 10)

    def test_sameCluster(self):
        """
        A key that is deleted at the source is deleted in the copy without a pause, whichever of the two datacenters is
        the primary.
        """
        for primary in ("dc2", "dc1"):
            self.secondary.kill()
            self.set_primary(primary, self.primary)
            ask(self.primary, "DELETE", "kv/g/a")
            self.set_primary(primary, self.secondary)
            self.assertEqual((self.has("kv/g/a"), self.lines("paused")), (False, []))
            self.put(self.primary, "kv/g/a")
            self.cluster.until(lambda: self.has("kv/g/a"), 10)


@slow
class ReturningSourceTests(MovingTestCase):
    """dc2 copies keys from dc1, takes over, and keeps that setting. Then dc1 returns with its disk."""

    def setUp(self):
        super().setUp()
        self.federate(**NO_MESH)
        self.secondary.kill()
        self.put(self.primary, "kv/g/late", "1")
        self.primary.kill()
        self.secondary.start()
        self.cluster.advance(8)
        self.steps = ask(self.secondary, "GET", "txconsul/promotion").json()["Steps"]
        self.set_primary("dc2", self.secondary)

    def values(self):
        return {
            key: ask(self.secondary, "GET", f"kv/{key}?raw").text
            for key in ask(self.secondary, "GET", "kv/g/?keys").json()
        }

    def actions(self):
        findings = ask(self.secondary, "GET", "txconsul/diagnosis").json()["Findings"] or ()
        return {one["Problem"]: one["Action"] for one in findings}

    def write_and_return(self):
        self.put(self.secondary, "kv/g/a", "2")
        self.put(self.secondary, "kv/g/new", "2")
        self.set_primary("dc2", self.primary)

    def test_advice(self):
        """The check of the promotion and the doctor say to remove the setting, until dc1 is accepted again."""
        self.assertIn("remove that kv_replication at the servers of dc2", self.steps[1])
        self.assertIn("remove that kv_replication", self.actions()["keys-from-old-primary"])
        self.set_primary("dc2", self.primary)
        self.assertNotIn("keys-from-old-primary", self.actions())

    def test_paused(self):
        """
        Keys that were written in the promoted datacenter stay when the old source returns, also after a restart.
        Replication pauses, and the log counts the keys that it would lose.
        """
        self.write_and_return()
        self.set_primary("dc2", self.secondary)
        self.assertEqual((self.values(), self.paused()), ({"g/a": "2", "g/new": "2"}, ["dc1"]))
        self.assertTrue(self.lines('dc2 would lose 2 of its keys below "g/". To keep these writes, remove'))

    def test_confirmed(self):
        """
        C{confirm-primary} lists the keys that were written since the promotion; with C{-yes}, the source's keys replace
        them.
        """
        self.write_and_return()
        command = ("operator", "datacenter", "confirm-primary", "-source=dc1")
        self.assertRegex(self.command(*command).out.decode(), '(?s)since the promotion.*"g/new".*overwrites.*"g/a"')
        self.assertEqual(self.command(*command, "-yes").status, 0)
        self.cluster.until(lambda: self.values() == {"g/a": "1", "g/late": "1"}, 10)

    def test_repeatedAtSource(self):
        """Replication continues by itself when dc1 has the same values."""
        self.write_and_return()
        for key in ("a", "new"):
            self.put(self.primary, f"kv/g/{key}", "2")
        self.cluster.until(lambda: self.has("kv/g/late"), 20)

    def test_otherWrites(self):
        """
        Replication does not pause for local writes outside the replicated prefix, or for ones that equal the source's
        value.
        """
        self.put(self.secondary, "kv/own", "2")
        self.put(self.secondary, "kv/g/late", "1")
        self.set_primary("dc2", self.primary)
        self.put(self.primary, "kv/g/a", "3")
        self.cluster.until(lambda: self.values() == {"g/a": "3", "g/late": "1"}, 10)
        self.assertEqual(self.lines("paused"), [])

    def test_laterCopies(self):
        """Keys that were copied after the promotion do not count as writes after the next outage."""
        self.set_primary("dc2", self.primary)
        self.cluster.until(lambda: self.has("kv/g/late"), 10)
        self.secondary.kill()
        ask(self.primary, "DELETE", "kv/g/late")
        self.set_primary("dc2", self.secondary)
        self.assertEqual((self.values(), self.lines("paused")), ({"g/a": "1"}, []))


@slow
class BrokenRuleTests(MovingTestCase):
    """dc2 has taken over from dc1, and has a second rule for keys of dc1, whose token is not valid."""

    def setUp(self):
        super().setUp()
        self.federate(acl=acl(enable_token_replication=True), **NO_MESH)
        self.primary.kill()
        broken = {"prefix": "h/", "source_datacenter": "dc1", "token": "unknown"}
        self.secondary.configuration["kv_replication"] = [*self.secondary.configuration["kv_replication"], broken]
        self.set_primary("dc2", self.secondary)

    def let_source_return(self):
        self.set_primary("dc2", self.primary)
        self.put(self.primary, "kv/g/late", "1")

    def test_otherRule(self):
        """Although one key replication rule is broken, the other copies keys again when dc1 returns."""
        self.let_source_return()
        self.cluster.until(lambda: self.has("kv/g/late"), 20)

    def test_written(self):
        """A write that cannot be compared pauses replication until the confirmation."""
        self.put(self.secondary, "kv/h/new", "2")
        self.let_source_return()
        self.cluster.until(lambda: self.paused() == ["dc1"], 20)
        self.assertEqual(self.command("operator", "datacenter", "confirm-primary", "-source=dc1", "-yes").status, 0)
        self.cluster.until(lambda: self.has("kv/g/late"), 20)


@slow
class LocalTokenTests(SourceTestCase):
    """The replication token of dc2 is a local one."""

    def setUp(self):
        super().setUp()
        self.federate(acl=acl(enable_token_replication=True))
        self.use(self.put(self.secondary, "acl/token", {"Local": True, **MANAGEMENT}).json()["SecretID"])

    def use(self, secret):
        self.put(self.secondary, "agent/token/replication", {"Token": secret})

    def test_reported(self):
        """
        With a local token as the replication token, the copied config entries and keys stay, and the log and the doctor
        say that the token is local.
        """
        self.cluster.advance(70)
        self.assertTrue(self.has("config/service-defaults/web") and self.has("kv/g/a"))
        for subject in ("config entries", 'keys below "g/"'):
            self.assertTrue(self.lines(f"{subject} from datacenter=dc1: the token is local"), subject)
        findings = ask(self.secondary, "GET", "txconsul/diagnosis").json()["Findings"]
        causes = {one["Job"]: one["Cause"] for one in findings if one.get("Job")}
        for job in ("replication", "kv_replication"):
            self.assertIn("token is local", causes[job])

    def test_replacedDuringQuery(self):
        """The empty response to a query with the local token deletes nothing when that has been replaced."""
        self.cluster.advance(50)
        self.use(ROOT)
        for _ in range(40):
            self.cluster.advance(0.25)
            self.assertTrue(self.has("config/service-defaults/web") and self.has("kv/g/a"))


@slow
class RemainingTokensTests(MovingTestCase):
    """dc1 has no token replication."""

    def begin(self, *replicates):
        """Start dc1 and further datacenters, with or without token replication, and create a token."""
        names = ("dc1", "dc2", "dc3")[: len(replicates) + 1]
        self.cluster = MemoryCluster(datacenters=names, configuration={"primary_datacenter": "dc1", **NO_MESH})
        for server, enabled in zip(self.cluster.servers, (False, *replicates), strict=True):
            server.configuration["acl"] = acl(enable_token_replication=enabled)
        self.addCleanup(self.cluster.start().stop)
        self.cluster.advance(8)
        self.one, self.two = self.cluster.servers[:2]
        self.created = self.put(self.one, "acl/token", MANAGEMENT).json()
        self.path = f"acl/token/{self.created['AccessorID']}"
        self.cluster.advance(3)

    def status_after_return(self, token=None):
        """Make dc1 the primary again, and return the status of a write with a token."""
        self.set_primary("dc1", self.one)
        return ask(self.one, "PUT", "kv/a", secret=(token or self.created)["SecretID"]).status

    def findings(self):
        return {one["Problem"]: one["Text"] for one in ask(self.one, "GET", "txconsul/promotion").json()["Findings"]}

    def test_deletedBeforeReturn(self):
        """The newest token stays deleted, although dc1 has never seen it in dc2."""
        self.begin(True)
        self.one.kill()
        self.set_primary("dc2", self.two)
        ask(self.two, "DELETE", self.path)
        self.set_primary("dc2", self.one)
        self.assertNotIn("missing-deletions", self.findings())
        self.assertEqual(self.status_after_return(), 403)

    def test_changed(self):
        """A token follows a change, also with a replication token that only reads. No token is added."""
        self.begin(True)
        reader = self.token('acl = "read" operator = "read"')
        self.one.configuration["acl"] = acl(tokens={"replication": reader["SecretID"]})
        self.cluster.advance(3)
        self.set_primary("dc2", self.two, self.one)
        self.put(self.two, self.path, {"Description": "without policies"})
        added = self.put(self.two, "acl/token", MANAGEMENT).json()
        self.cluster.advance(3)
        self.assertEqual(self.status_after_return(added), 403)
        self.assertEqual(ask(self.one, "GET", self.path).json().get("Policies"), None)

    def test_unrecordedPromotion(self):
        """A token that dc1 has seen in dc2 is deleted, even if the promotion does not say what it had copied."""
        self.begin(True)
        self.two.configuration["acl"] = acl()
        self.set_primary("dc2", self.two, self.one)
        self.one.kill()
        ask(self.two, "DELETE", self.path)
        self.set_primary("dc2", self.one)
        self.assertEqual(self.status_after_return(), 403)

    def test_lateToken(self):
        """A token that was not replicated in time stays, and the check of a promotion names it."""
        self.begin(True)
        self.two.kill()
        late = self.put(self.one, "acl/token", MANAGEMENT).json()
        self.set_primary("dc2", self.two, self.one)
        self.assertIn(f"never had: {late['AccessorID']}.", self.findings()["missing-deletions"])
        self.assertEqual(self.status_after_return(late), 200)

    def test_successorWithoutTokens(self):
        """The tokens stay if a later primary never had them, although the one before it had."""
        self.begin(True, False)
        three = self.cluster.servers[2]
        self.set_primary("dc2", self.two, self.one, three)
        self.set_primary("dc3", three, self.one)
        self.assertEqual(self.status_after_return(), 200)

    def test_silentPrimary(self):
        """Without the primary's list, the check says that deletions may be missing."""
        self.begin(True)
        self.set_primary("dc2", self.two, self.one)
        self.two.kill()
        self.assertIn("deletions may be missing", self.findings()["missing-deletions"])

    def test_noManagementToken(self):
        """The check says when the primary has deleted all management tokens that were here."""
        self.begin(True)
        self.set_primary("dc2", self.two)
        older = ask(self.two, "GET", "acl/token/self").json()
        newer = self.put(self.two, "acl/token", MANAGEMENT).json()["SecretID"]
        for token in (self.created, older):
            ask(self.two, "DELETE", f"acl/token/{token['AccessorID']}", secret=newer)
        self.one.configuration["acl"] = acl(tokens={"replication": newer})
        self.set_primary("dc2", self.one)
        self.assertIn("no-management-token", ask(self.one, "GET", "txconsul/promotion", secret=newer).text)


@slow
class ExportsTests(MovingTestCase):
    """dc1 has exports, and becomes a secondary."""

    def demote(self, entry):
        self.federate(**NO_MESH)
        self.put(self.primary, "catalog/register", {"Node": "n", "Address": "10.0.0.9", "Service": {"Service": "db"}})
        self.put(self.primary, "config", entry)
        self.set_primary("dc2", self.secondary, self.primary)

    def test_narrowed(self):
        """A demoted datacenter accepts a change of its exported services only if it adds no export."""
        self.demote(exports(all="w", web="ew"))
        for entry, is_accepted in (
            (exports(all="ew"), False),
            (exports(db="e"), False),
            (exports(unknown="w"), False),
            (exports(db="w", web="ew"), True),
            (exports(all="w"), False),
            (exports(web="e"), True),
            (exports(web="w"), False),
        ):
            for method, path in (("POST", "txconsul/config/validate"), ("PUT", "config")):
                response = ask(self.primary, method, path, entry)
                self.assertEqual(response.status == 200, is_accepted, (entry, response.text))
        self.assertEqual(ask(self.primary, "GET", EXPORTS).json()["Services"], exports(web="e")["Services"])

    def test_deleted(self):
        """A deletion through the new primary leaves that one's exports alone."""
        self.demote(exports(db="w"))
        self.put(self.secondary, "config", exports(web="e"))
        self.assertEqual(ask(self.secondary, "DELETE", f"{EXPORTS}?dc=dc1").status, 200)
        self.assertEqual([ask(one, "GET", EXPORTS).status for one in self.cluster.servers], [404, 200])
