"""C{txconsul operator export-for-consul}."""

import json
import stat
from pathlib import Path
from types import SimpleNamespace

from cryptography import x509
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.cli.invoking import invoke
from txconsul.cli.commands.operator import export_for_consul
from txconsul.connect.ca.agents_authority import chain_problem, fingerprint
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC

NOW, DAY = BEGAN_UTC + 2000, 86400


@slow
class ExportTests(SynchronousTestCase):
    def setUp(self):
        self.root = Path(self.mktemp()).absolute()
        self.credentials = {}
        with MemoryCluster(1, 1, secure=True) as cluster:
            for name, agent in cluster.agents.items():
                self.credentials[name] = agent.agent.secured.credentials
                (self.root / name / "secure").mkdir(parents=True)
                (self.root / name / "secure/agent.json").write_bytes(agent.files["secure/agent.json"])

    def export(self, name, target, now=NOW):
        self.patch(export_for_consul, "time", SimpleNamespace(time=lambda: now))
        return invoke("operator", "export-for-consul", f"-data-dir={self.root / name}", str(target))

    def test_files(self):
        """Exported files are a valid configuration, for their owner only. Only a server's have the authority's key."""
        for name, role, days in (("server1", "server", 364), ("client1", "client", 29)):
            target, credentials = self.root / f'for "{name}"', self.credentials[name]
            outcome = self.export(name, target)
            self.assertEqual(outcome.status, 0, outcome.err)
            self.assertNotIn(credentials.agent_token.encode(), outcome.out)
            files = {path.name: path.read_text() for path in target.rglob("*") if path.is_file()}
            self.assertEqual({stat.S_IMODE(path.stat().st_mode) for path in target.glob("*.*")}, {0o600})
            self.assertIn(f'agent       = "{credentials.agent_token}"', files["consul.hcl"])
            self.assertEqual(json.loads(files["local.keyring"]), list(credentials.lan_keys))
            self.assertEqual({"consul-agent-ca-key.pem", "remote.keyring"} <= set(files), role == "server")
            chain = x509.load_pem_x509_certificates((files["agent.pem"] + files["consul-agent-ca.pem"]).encode())
            roots = {fingerprint(credentials.authority.roots[-1])}
            self.assertEqual(chain_problem(chain, roots, f"{role}.dc1.consul", NOW + days * DAY), "")
            self.assertEqual(fingerprint(chain[0]), fingerprint(files["agent-key.pem"]))
            (target / "bind.hcl").write_text('bind_addr = "127.0.0.1"')
            validated = invoke("validate", str(target))
            self.assertEqual(validated.status, 0, validated.err)

    def test_errors(self):
        """
        An export fails with its cause, and writes nothing, if the target is not empty or the agent's credentials are
        missing, expired, incomplete or damaged.
        """
        target = self.root / "new"
        self.assertIn("is not empty", self.export("server1", self.root).err)
        self.assertIn("no data of a secured agent", self.export("other", target).err)
        self.assertIn("has expired", self.export("client1", target, NOW + 31 * DAY).err)
        (self.root / "client1/secure/agent.json").write_text("{}")
        self.assertIn("not yet a member", self.export("client1", target).err)
        (self.root / "client1/secure/agent.json").write_text("{")
        self.assertIn("is damaged", self.export("client1", target).err)
        self.assertFalse(target.exists())
