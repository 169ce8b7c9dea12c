"""How C{contrib/install} validates the files of a unit that has C{-config-expand}."""

import subprocess
import sys
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests import slow

SCRIPT = Path(__file__).resolve().parents[1] / "contrib" / "install"
START = "[Service]\nExecStart=/usr/local/bin/txconsul agent \\\n  -config-expand\n"
PRESENT = f'PYTHONPATH={SCRIPT.parents[1]} exec {sys.executable} -m txconsul "$@"'


@slow
class ValidationTests(SynchronousTestCase):
    def setUp(self):
        self.folder = Path(self.mktemp()).absolute()
        for name in ("etc", "txconsul.service.d"):
            (self.folder / name).mkdir(parents=True)

    def validate(self, drop_in, settings='ports { http = "${env:PORT_A}" }', program=PRESENT):
        """Run only the script's function C{validate}, as this user and on files in a temporary folder."""
        folder = self.folder
        (folder / "txconsul.service").write_text("[Service]\nExecStart=/usr/local/bin/txconsul agent")
        (folder / "txconsul.service.d" / "a.conf").write_text(drop_in)
        (folder / "etc" / "a.hcl").write_text(f'bind_addr = "127.0.0.1"\n{settings}')
        (folder / "program").write_text(f"#!/bin/sh\n{program}\n")
        (folder / "program").chmod(0o755)
        functions = SCRIPT.read_text().partition("\nunset extras\n")[0]
        for path, own in (("/etc/txconsul.d", "etc"), ("/etc/systemd/system", ""), ("/run/systemd/system", "run")):
            functions = functions.replace(path, str(folder / own))
        script = f'{functions}\nas_service() {{ "$@"; }}\nwork={folder} is_back=\nvalidate {folder}/program'
        result = subprocess.run(["bash", "-c", script], capture_output=True, text=True, check=False)
        return result.returncode, result.stdout + result.stderr

    def test_variables(self):
        """
        The script resolves references in the configuration with the variables from the unit's C{Environment} and
        C{EnvironmentFile}.
        """
        (self.folder / "variables").write_text('# a comment\nPORT_B="8601"')
        drop_in = f'{START}Environment="X=a b" PORT_A=8501\nEnvironmentFile=-{self.folder}/variables'
        result = self.validate(drop_in, 'ports { http = "${env:PORT_A}" dns = "${env:PORT_B}" }')
        self.assertEqual(result, (0, "Configuration is valid!\n"))

    def test_referenceInToken(self):
        """The script refuses a reference in the recovery token only if the unit lacks C{-config-expand}."""
        settings = 'acl { enabled = true tokens { agent_recovery = "${env:TOKEN}" } }'
        status, output = self.validate("", settings)
        self.assertEqual((status, "Add the flag -config-expand" in output), (1, True))
        self.assertEqual(self.validate(f"{START}Environment=TOKEN=secret", settings), (0, "Configuration is valid!\n"))

    def test_unresolved(self):
        """If a referenced variable is not set, the script says that the files are not validated, and succeeds."""
        status, output = self.validate(START)
        self.assertEqual((status, "the files are not validated" in output), (0, True))

    def test_otherError(self):
        """
        An invalid setting makes the script fail with its error, even if the file also has an unresolved reference.
        """
        status, output = self.validate(START, 'ports { http = "${env:PORT_A}" dns = true }')
        self.assertEqual((status, "'ports.dns' expected type" in output), (1, True))

    def test_releaseWithoutFlag(self):
        """The script fails if the unit has C{-config-expand} but the program's usage does not list that flag."""
        status, output = self.validate(START, program="echo Usage")
        self.assertEqual((status, "The unit has -config-expand" in output), (1, True))

    def test_unitWithoutFlag(self):
        """
        If C{-config-expand} is only in a comment or is set to false, the script validates with a program that lacks the
        flag.
        """
        for drop_in in ("# ExecStart=txconsul agent -config-expand", "ExecStart=txconsul agent -config-expand=false"):
            self.assertEqual(self.validate(drop_in, program="echo valid"), (0, "valid\n"))
