"""Settings are judged by the datacenters that an invitation or a data directory names, and not by their defaults."""

from pathlib import Path

from msgspec.structs import replace
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.lifecycle.one_agent import INVITATION, OneAgentTestCase
from txconsul.agent.secure.agent_file import AgentFile
from txconsul.assembly.startup_validation import load_and_validate
from txconsul.configuration import ConfigurationError, agent_flags
from txconsul.configuration.own_files import SECURED_AGENT_FILE
from txconsul.records.secure.cluster import DATACENTER, SERVER, PublicAuthority, encode
from txconsul.records.secure.setup import Credentials
from txconsul.system.process.child_processes import INVITATION_VARIABLE

VAULT = """connect {
  ca_provider = "vault"
  ca_config { address = "http://127.0.0.1:1" token = "t" intermediate_pki_path = "mesh" }
}"""
ENTRIES = 'config_entries { bootstrap = [{ kind = "service-defaults" name = "web" }] }'


def naming(datacenter):
    """Return settings that are wrong in a datacenter, and only there."""
    return [
        f'kv_replication = [{{ prefix = "a/" source_datacenter = "{datacenter}" }}]',
        f'alt_domain = "{datacenter}.example"',
    ]


class LearnedNamesTests(SynchronousTestCase):
    """Each configuration is that of a server, and is checked as by C{txconsul validate}."""

    def setUp(self):
        self.data, self.invitation = Path(self.mktemp()), Path(self.mktemp())

    def invite(self, **fields):
        self.invitation.write_text(replace(INVITATION, **fields).line())

    def admit(self, datacenter, primary):
        credentials = Credentials(authority=PublicAuthority(datacenter=datacenter), primary_datacenter=primary)
        path = self.data / SECURED_AGENT_FILE
        path.parent.mkdir(parents=True)
        path.write_bytes(encode(AgentFile(private_key="key", credentials=credentials)))

    def load(self, hcl):
        flags = ["-server", "-bind=127.0.0.1", f"-data-dir={self.data}", f"-invitation-file={self.invitation}"]
        return load_and_validate(agent_flags([*flags, f"-hcl={hcl}"]), Clock(), here=False)

    def assertJudgedAsSecondary(self):
        """Assert that the server counts as one of dc2."""
        for hcl in (*naming("dc1"), VAULT):
            self.load(hcl)
        for hcl in naming("dc2"):
            self.assertRaises(ConfigurationError, self.load, hcl)

    def test_newDatacenter(self):
        """The first server of a datacenter gets both names from its invitation."""
        self.invite(role=DATACENTER, datacenter="dc1", new_datacenter="dc2")
        self.assertJudgedAsSecondary()

    def test_furtherServer(self):
        """A further server gets its datacenter from its invitation, and may be in a secondary one."""
        self.invite(role=SERVER, datacenter="dc2")
        self.assertJudgedAsSecondary()

    def test_dataDirectory(self):
        """The names in the data directory count, and not those of an invitation that is still there."""
        self.admit("dc2", "dc1")
        self.invite(role=SERVER, datacenter="dc1")
        self.assertJudgedAsSecondary()

    def test_primary(self):
        """A server of the primary datacenter needs Vault's path for the root."""
        self.admit("east", "east")
        self.assertIn("root PKI backend", str(self.assertRaises(ConfigurationError, self.load, VAULT)))

    def test_promotion(self):
        """A configured primary datacenter counts, and not that in the data directory."""
        self.admit("dc2", "dc1")
        self.assertRaises(ConfigurationError, self.load, f'primary_datacenter = "dc2"\n{VAULT}')

    def test_warning(self):
        """The warning about entries outside the primary datacenter depends on the learned name."""
        self.admit("east", "west")
        for primary, count in ("east", 0), ("west", 1):
            warnings = self.load(f'primary_datacenter = "{primary}"\n{ENTRIES}').warnings
            self.assertEqual(sum("outside the primary" in warning for warning in warnings), count)

    def test_unknownNames(self):
        """While the invitation cannot be read, only what is wrong in every datacenter is refused."""
        for hcl in (*naming("dc1"), VAULT):
            self.load(hcl)
        for hcl in ('kv_replication = [{ prefix = "a/" }]', 'alt_domain = "node.a"', VAULT.replace("address", "a")):
            self.assertRaises(ConfigurationError, self.load, hcl)


class StartTests(OneAgentTestCase):
    def test_beforeRedemption(self):
        """An agent refuses a setting that is wrong in its invitation's datacenter before it asks a server."""
        self.settings = {}
        self.host.variables[INVITATION_VARIABLE] = replace(INVITATION, datacenter="dc2").line()
        self.assertIn("alt_domain cannot start with", self.refusal(alt_domain="dc2.example"))
