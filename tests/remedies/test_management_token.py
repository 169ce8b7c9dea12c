"""Follows the manual's steps that replace the management token of a secured cluster."""

import json
import re
import shlex

from tests import slow
from tests.agent.cluster.connected import Connected
from tests.cli.invoking import FakeAgent, answer, invoke
from tests.features.doctor.faults import SecuredFaultTestCase
from tests.remedies import follows
from tests.remedies.following import Following, named_section
from txconsul.remedies import tokens
from txconsul.remedies.wording import manual


@slow
class ManagementTokenTests(Following, SecuredFaultTestCase):
    def begin(self, servers):
        """Start a cluster, and give the first server the real files that C{env} reads."""
        self.start(servers)
        self.acknowledge()
        self.first, self.file = self.cluster["server1"], self.folder / "management.token"
        (self.folder / "secure").mkdir()
        (self.folder / "secure/env.json").write_text(json.dumps({"http": ["127.0.0.1:8500"], "founder": True}))
        self.file.write_text(f"{self.token}\n")

    def env(self, agent=None):
        return invoke("env", "-management", f"-data-dir={self.folder}", agent=agent or Connected(self.first))

    def replace(self, agent, between=lambda: None):
        """Run the manual's commands at an agent, and return the old secret. C{between} runs before the deletion."""
        advice = manual("secure.md", "Replace the management token")
        read, create, delete = re.findall(r"txconsul (acl [^|\n]+)", named_section(advice))
        old = self.token
        accessor = re.search(r"AccessorID: +(\S+)", self.command(agent, *read.split()))[1]
        self.token = re.search(r"SecretID: +(\S+)", self.command(agent, *create.split()))[1]
        between()
        self.command(agent, *shlex.split(delete.replace("$(cat old.id)", accessor)))
        return old

    def change_leader(self):
        former = self.cluster.leader()
        former.kill()
        self.cluster.until(lambda: any(one.is_up and one.leads for one in self.cluster.servers), 60)
        former.start()
        self.cluster.advance(20)

    def assertReplaced(self, old):
        self.assertUnharmed()
        for agent in self.cluster.agents.values():
            self.assertEqual(agent.ask("GET", "/v1/acl/tokens", b"", {"X-Consul-Token": old}).status, 403, agent)

    def test_changesOfLeader(self):
        """
        Only the new token works after a change of leader during the steps, and still after the first server has
        restarted and has become the leader again.
        """
        self.begin(3)
        old = self.replace(self.first, self.change_leader)
        self.assertReplaced(old)
        self.restart(self.first, 30)
        if not self.first.leads:
            servers = self.do(self.first, "GET", "operator/raft/configuration")["Servers"]
            (id,) = (server["ID"] for server in servers if server["Node"] == "server1")
            self.do(self.first, "POST", f"operator/raft/transfer-leader?id={id}")
        self.cluster.advance(10)
        self.assertTrue(self.first.leads)
        self.assertReplaced(old)

    def test_skippedStep(self):
        """The last command cannot delete the old token while the file still has that token."""
        self.begin(1)
        accessor = self.do(self.first, "GET", "acl/token/self")["AccessorID"]
        words, environment = ("acl", "token", "delete", "-accessor-id", accessor), {"CONSUL_HTTP_TOKEN": self.token}
        self.assertEqual(invoke(*words, agent=Connected(self.first), environment=environment).status, 1)
        self.assertUnharmed()

    @follows(tokens.renew_management_file)
    def test_deletedInFile(self):
        """C{env -management} refuses a file with the deleted token, and names it again once it has the new one."""
        self.begin(1)
        old = self.replace(self.client)
        refused = self.env()
        self.assertEqual((refused.status, refused.out), (1, b""))
        self.assertIn("Write the secret of the new one into that file", refused.err)
        self.assertNotIn(old, refused.err)
        self.file.write_text(f"{self.token}\n")
        self.assertIn(bytes(self.file), self.env().out)

    def test_withoutProof(self):
        """C{env -management} names the file if only a server that lags misses the token."""
        self.begin(1)
        for confirmation in (answer("{}"), answer("No cluster leader", 500)):
            agent = FakeAgent(
                {
                    "GET /v1/acl/token/self?stale=": answer("token does not exist: ACL not found", 403),
                    "GET /v1/acl/token/self?consistent=": confirmation,
                }
            )
            self.assertEqual((self.env(agent).status, len(agent.requests)), (0, 2))
