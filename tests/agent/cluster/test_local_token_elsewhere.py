"""A local token is anonymous in other datacenters. Its caller learns whether that hides something."""

from pathlib import Path

from tests import slow
from tests.agent.cluster.connected import Connected
from tests.agent.cluster.federated import FederationTestCase
from tests.agent.cluster.secured import ask
from tests.cli.commands.apply.set_case import FilesTestCase
from tests.cli.invoking import invoke
from txconsul.records.acl.builtin_policies import ANONYMOUS

PUBLIC = """
key_prefix "public/" { policy = "read" }
service_prefix "" { policy = "read" }
node "open" { policy = "read" }
"""
NARROW = 'key_prefix "public/" { policy = "read" }'
CAUSE = "the token is local to dc1, so results of dc2 are hidden"
#: Reads in which the anonymous token misses something, and those in which it does not.
HIDING = (
    "kv/?recurse",
    "kv/?keys&stale",
    "kv/?recurse&index=1",
    "txconsul/kv?prefix=",
    "catalog/nodes?consistent",
    "health/service/web?",
    "health/service/web?index=1",
    "health/service/web?cached",
)
COMPLETE = ("kv/public/?recurse", "health/service/none?", "health/service/shop?index=1", "health/service/shop?cached")


class _LocalTokenTestCase(FederationTestCase):
    """
    @ivar agent: a client agent of dc1.
    @ivar local: the secret of a management token that is local to dc1.
    """

    replicates_tokens = True

    def setUp(self):
        cluster = self.build(2, 1, enable_token_replication=self.replicates_tokens)
        self.agent = cluster.add(server=False)
        self.start()
        for name, rules in (("public", PUBLIC), ("narrow", NARROW)):
            self.write(self.agent, "PUT", "acl/policy", {"Name": name, "Rules": rules})
        self.write(self.agent, "PUT", f"acl/token/{ANONYMOUS}", {"Policies": [{"Name": "public"}]})
        self.local = self.token("global-management", Local=True)
        for dc in ("dc1", "dc2"):
            for key in ("public/a", "secret/a"):
                self.write(self.agent, "PUT", f"kv/{key}?dc={dc}", b"1")
        for node, service in (("closed", "web"), ("open", "shop")):
            self.register(node, service)
        cluster.advance(35)

    def register(self, node, service):
        body = {"Node": node, "Address": "192.0.2.1", "Service": {"Service": service}}
        self.write(self.agent, "PUT", "catalog/register?dc=dc2", body)

    def token(self, policy, **fields):
        return self.write(self.agent, "PUT", "acl/token", {"Policies": [{"Name": policy}], **fields})["SecretID"]

    def run_command(self, *words, token="", agent=None):
        environment = {"CONSUL_HTTP_TOKEN": token or self.local}
        return invoke(*words, agent=Connected(agent or self.agent), environment=environment)


@slow
class HeaderTests(_LocalTokenTestCase):
    """The header for filtered results."""

    def flagged(self, agent, secret):
        """Return the reads of dc2 whose responses have the header."""
        responses = {path: ask(agent, "GET", f"{path}&dc=dc2", secret=secret) for path in (*HIDING, *COMPLETE)}
        self.assertEqual({response.status for response in responses.values()}, {200})
        return tuple(path for path, one in responses.items() if "x-consul-results-filtered-by-acls" in one.headers)

    def test_onlyIfHidden(self):
        """A local token gets the header exactly if the other datacenter has left something out."""
        for agent in (self.agent, self.cluster.leader("dc1")):
            self.assertEqual(self.flagged(agent, self.local), HIDING, agent.name)

    def test_anonymous(self):
        """Callers without a token never get the header, although a local token has made the same reads."""
        for agent in (self.agent, self.cluster.leader("dc1")):
            self.flagged(agent, self.local)
        for agent in self.cluster.agents.values():
            for secret in ("", "anonymous"):
                self.assertEqual(self.flagged(agent, secret), (), (agent.name, secret))

    def test_afterWaiting(self):
        """A blocking query that has waited says that its new result lacks something."""
        path = "kv/?recurse&dc=dc2"
        index = ask(self.agent, "GET", path, secret=self.local).headers["x-consul-index"]
        response = ask(self.agent, "GET", f"{path}&index={index}&wait=1s", secret=self.local)
        self.assertIn("x-consul-results-filtered-by-acls", response.headers)

    def test_members(self):
        """The list of another datacenter's members says only to the local token that some are left out."""
        told = [
            ask(self.agent, "GET", "txconsul/members?dc=dc2", secret=secret).json()["Filtered"]
            for secret in (self.local, "anonymous", "")
        ]
        self.assertEqual(told, [True, False, False])


@slow
class CommandTests(_LocalTokenTestCase):
    """Commands name the cause, and exports fail."""

    def test_exportFails(self):
        """C{kv export} prints no part of the keys, and names the cause once."""
        outcome = self.run_command("kv", "export", "-datacenter=dc2")
        self.assertEqual((outcome.status, outcome.out, outcome.err.count(CAUSE)), (1, b"", 1))

    def test_completeExport(self):
        """C{kv export} works if the anonymous token reads all keys with the prefix."""
        outcome = self.run_command("kv", "export", "-datacenter=dc2", "public/")
        self.assertEqual((outcome.status, outcome.err), (0, ""))

    def test_validTokens(self):
        """A token that is valid in the named datacenter exports what it may read, with a warning."""
        far = self.agents_of("dc2")[-1]
        local, everywhere = self.token("narrow", Local=True), self.token("narrow")
        self.cluster.advance(3)
        for token, dc, agent in ((local, "dc1", self.agent), (local, "dc1", far), (everywhere, "dc2", self.agent)):
            outcome = self.run_command("kv", "export", f"-datacenter={dc}", token=token, agent=agent)
            self.assertEqual(outcome.status, 0, outcome)
            self.assertIn("the token may not read them", outcome.err)

    def test_listWarns(self):
        """A command that only lists succeeds, and its warning names the cause."""
        outcome = self.run_command("catalog", "nodes", "-datacenter=dc2")
        self.assertEqual((outcome.status, CAUSE in outcome.err), (0, True))

    def test_historyWarns(self):
        """The warning of C{history} names the cause."""
        outcome = self.run_command("history", "-datacenter=dc2")
        self.assertEqual((outcome.status, outcome.err.count(CAUSE)), (0, 1), outcome)

    def test_restoreWarns(self):
        """The warning of C{kv restore} names the cause."""
        archive = Path(self.mktemp())
        archive.write_bytes(ask(self.agent, "GET", "snapshot", secret=self.local).body)
        outcome = self.run_command("kv", "restore", "-dry-run", "-datacenter=dc2", str(archive), "")
        self.assertIn(CAUSE, outcome.err)

    def test_doctorNamesCause(self):
        """The doctor of another datacenter says why a management token lacks a permission."""
        outcome = self.run_command("doctor", "-datacenter=dc2", "-format=json")
        self.assertIn(b"token is local to dc1", outcome.out)


@slow
class WithoutReplicationTests(CommandTests):
    """The secondary datacenter asks the primary about every token, also about the primary's local ones."""

    replicates_tokens = False


@slow
class SetTests(_LocalTokenTestCase, FilesTestCase):
    """The commands C{export} and C{apply}."""

    def export(self, prefix):
        self.target = Path(self.mktemp())
        return self.run_command("export", "-datacenter=dc2", "-set=shop", f"-key-prefix={prefix}", str(self.target))

    def test_exportFails(self):
        """C{export} writes nothing if keys are hidden."""
        outcome = self.export("secret/")
        self.assertEqual((outcome.status, outcome.err.count(CAUSE), self.target.exists()), (1, 1, False))

    def test_completeExport(self):
        """C{export} works if nothing is hidden."""
        self.assertEqual(self.export("public/").status, 0)

    def test_applyNamesCause(self):
        """C{apply} names the cause if it cannot read its keys."""
        self.write(self.agent, "PUT", "kv/shop/a?dc=dc2", b"1")
        outcome = self.run_command("apply", "-dry-run", "-datacenter=dc2", self.folder({"keys/a": "1"}))
        self.assertEqual((outcome.status, CAUSE in outcome.err), (1, True), outcome)

    def test_keysInSecondary(self):
        """Entries that the primary hides stop only a run with C{-prune}, which would have to find those of its set."""
        far = self.agents_of("dc2")[-1]
        body = {"Local": True, "Policies": [{"Name": "global-management"}]}
        token = self.write(far, "PUT", "acl/token", body)["SecretID"]
        self.write(self.agent, "PUT", "config", {"Kind": "service-defaults", "Name": "web"})
        self.write(self.agent, "PUT", f"acl/token/{ANONYMOUS}", {})
        plain, pruning = (
            self.run_command("apply", *flags, self.folder({"keys/a": "1"}), token=token, agent=far)
            for flags in ((), ("-prune",))
        )
        self.assertEqual((plain.status, pruning.status), (0, 1), (plain, pruning))
        self.assertIn("local to dc2, so results of dc1 are hidden", pruning.err)
