"""An operator who does what a text about a data directory says, and nothing else, to agents with real files."""

import re
import shlex

from tests.agent.damage.deployment_case import DeploymentTestCase
from tests.agent.damage.deployments import INVITATION, KEYS
from tests.features.doctor.faults import Operator
from txconsul.assembly.startup import explain_error


class DataDirectoryTestCase(Operator, DeploymentTestCase):
    """The agents of C{kind}, stopped. In a plain cluster, the first server has C{bootstrap}, and no C{retry_join}."""

    def setUp(self):
        super().setUp()
        self.token, self.is_secured, self.keys = self.root, self.kind.method == INVITATION, {*KEYS}
        self.others = [one for one in self.cluster.servers if one is not self.server]
        if not self.is_secured:
            self.change(self.server, "bootstrap_expect = .*", "bootstrap = true")
            self.change(self.server, "retry_join = .*", "")

    def change(self, agent, pattern, new):
        """Replace a pattern in an agent's configuration."""
        for path in (agent.inputs / "config").iterdir():
            path.write_text(re.sub(pattern, new, path.read_text()))

    def add(self, agent, name, value):
        """Give a setting a value, in place of its earlier one."""
        self.change(agent, f"(?m)^{name} = .*", "")
        (agent.inputs / "config" / f"{name}.hcl").write_text(f"{name} = {value}\n")

    def stop(self, *agents):
        for agent in agents:
            self.cluster.result(agent.stop())

    def write(self, agent, key):
        """Write a key that must never be lost."""
        agent.do("PUT", f"kv/{key}", b"x", self.root)
        self.keys.add(key)

    def refusal(self, agent):
        """Return the error with which an agent refuses to start."""
        self.restart(agent)
        return explain_error(agent.failure.value)

    def findings(self, agent):
        return agent.do("GET", "txconsul/diagnosis", token=self.root)["Findings"] or []

    def action(self, agent, problem):
        """Return the remedy of one of the doctor's findings."""
        self.cluster.until(lambda: problem in agent.warnings, 90)
        return next(one["Action"] for one in self.findings(agent) if one["Problem"] == problem)

    def move_away(self, agent):
        self.stop(agent)
        agent.data.rename(agent.folder / f"moved{agent.runs}")

    def start_empty(self, text, agents, at):
        """Take the steps for a start with an empty directory that a text has. The server C{at} has the data."""
        self.assertIn("move its data directory to a safe place", text)
        for agent in agents:
            self.move_away(agent)
        if removal := re.search("'txconsul (operator remove-agent .*?)'", text):
            for agent in agents:
                self.command(at, *shlex.split(removal[1].replace("NAME", agent.name)))
        for agent in agents:
            if invitation := re.search("'txconsul (invite create.*?)'", text):
                lines = self.command(at, *invitation[1].split()).splitlines()
                (agent.inputs / "invitation").write_text(max(" ".join(lines).split(), key=len))
                self.add(agent, "invitation_file", f'"{agent.inputs / "invitation"}"')
            if "without -secure" in text:
                self.change(agent, "secure = true", "")
            if "neither bootstrap nor bootstrap_expect = 1" in text:
                self.change(agent, "bootstrap = true|bootstrap_expect = 1", "")
            if "with a retry_join" in text:
                self.add(agent, "retry_join", f'["{at.address}"]')
            if "the present gossip key in encrypt" in text:
                [key] = at.do("GET", "operator/keyring", token=self.root)[-1]["PrimaryKeys"]
                self.add(agent, "encrypt", f'"{key}"')
            agent.start()

    def restore(self, snapshot):
        """Restore a snapshot at the first server, with the management token that is valid there."""
        file = self.server.data / "management.token"
        self.cluster.until(lambda: self.server.leads and (file.exists() or not self.is_secured), 60)
        self.server.do("PUT", "snapshot", snapshot, file.read_text().strip() if self.is_secured else self.root)

    def snapshot(self):
        self.server.do("GET", "kv/late", token=self.root)
        return self.server.call("GET", "snapshot", token=self.root).body

    def assertHealed(self, servers=None):
        """The servers are one cluster with all keys and no warning. A client agent is served, but only with a token."""
        servers = servers or self.cluster.servers
        addresses = sorted(f"{one.address}:8300" for one in servers)

        def voters(server):
            group = server.do("GET", "operator/raft/configuration?stale", token=self.root)["Servers"]
            return sorted(one["Address"] for one in group if one["Voter"])

        self.cluster.until(lambda: all(voters(one) == addresses for one in servers), 120)
        self.write(self.client, "afterwards")
        self.cluster.advance(1)
        self.assertEqual(sum(one.leads for one in servers), 1)
        for agent in (*servers, self.client):
            self.assertEqual({*agent.do("GET", "kv/?keys&stale", token=self.root)}, self.keys, agent.name)
            self.assertEqual(agent.call("PUT", "kv/open").status, 403)
            self.assertNotEqual(agent.call("GET", "kv/late").status, 200)
        self.cluster.until(lambda: not any(one.warnings for one in servers), 90)
