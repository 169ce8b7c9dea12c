"""A secret that is given in a wrong place is in no error and no warning."""

from base64 import b64encode
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.cli.invoking import invoke
from tests.net.tls.issued import SERVER, key_pem
from txconsul.assembly.startup_validation import load_and_validate
from txconsul.configuration import AGENT_FLAGS, agent_flags
from txconsul.errors import TxconsulError, mask_secrets
from txconsul.records.secure.invitation import Invitation

TOKEN = "fd1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"
SECRETS = {
    "token": TOKEN,
    "gossip key": b64encode(bytes(range(100, 132))).decode(),
    "invitation": Invitation(addresses=("10.0.0.1:8300",), fingerprint="f" * 64, role="server", secret=TOKEN).line(),
    "JWT": "eyJhbGciOiJFUzI1NiJ9.eyJzdWIiOiJ3ZWIifQ.c2lnbmF0dXJlLW9mLXRoaXMtdG9rZW4",
    "private key": key_pem(SERVER[1]).decode(),
}
#: Mistakes in a file, with C{%s} for the secret.
FILES = (
    "%s",
    "encrypt %s",
    'encrypt "%s"',
    "acl { tokens { agent = %s } }",
    'acl { tokens { "%s" = "" } }',
    'tls { defaults { ca_file = "%s" } }',
    'acl { enabled = "%s" }',
)


class SecretsTests(SynchronousTestCase):
    def setUp(self):
        self.folder = Path(self.mktemp()).absolute()
        self.folder.mkdir(parents=True)

    def said(self, *arguments):
        """Return the error or the warnings of an agent with these arguments."""
        usual = ["-bind", "127.0.0.1", "-data-dir", str(self.folder)]
        try:
            return "\n".join(load_and_validate(agent_flags([*usual, *arguments]), None, here=False).warnings)
        except TxconsulError as error:
            return str(error)

    def assertHidden(self, secret, *texts):
        piece = max(secret.split(), key=len)[-24:-4].lower()
        self.assertEqual([text for text in texts if piece in text.lower()], [])

    @slow
    def test_flags(self):
        """
        A secret that is given as a flag's value, as a flag or as an argument appears in no error or warning of the
        agent.
        """
        names = [flag.name for flag in AGENT_FLAGS if flag.name != "ui-content-path"]  # which makes a path of it
        for secret in SECRETS.values():
            arguments = (secret, f"-{secret}", *[f"-{name}={secret}" for name in names])
            self.assertHidden(secret, *map(self.said, arguments))

    def test_files(self):
        """A secret in a wrong place of a configuration file appears in no error or warning of the agent."""
        for secret in SECRETS.values():
            for text in FILES:
                (self.folder / "a.hcl").write_text(text % secret.replace("\n", "\\n"))
                self.assertHidden(secret, self.said("-config-file", str(self.folder / "a.hcl")))

    def test_commands(self):
        """If a secret is given in place of a token file's name, the command's error shows "(hidden)" instead of it."""
        for secret in SECRETS.values():
            for words in (
                ("kv", "get", "-token-file", secret, "a"),
                ("login", "-method=m", "-token-sink-file=t", "-bearer-token-file", secret),
            ):
                outcome = invoke(*words)
                self.assertEqual(outcome.status, 1)
                self.assertIn("(hidden)", outcome.err)
                self.assertHidden(secret, outcome.err)

    def test_pathsStay(self):
        """C{mask_secrets} leaves a path unchanged even if a part of it looks like a token or a hash."""
        for path in (f"/var/lib/kubelet/pods/{TOKEN}/a.hcl", f"{TOKEN}.json", f"/overlay/{'0a' * 32}", f"{TOKEN}/a"):
            self.assertEqual(mask_secrets(f"open {path}: denied"), f"open {path}: denied")
