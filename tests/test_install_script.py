"""How C{contrib/install} validates the files of a unit that has C{-config-expand}, and how it allows pings."""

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


class PingTests(SynchronousTestCase):
    def allow(self, present):
        """Run only C{allow_pings}, for the group 990 and on temporary files. Return the range, and the stored ones."""
        folder = Path(self.mktemp()).absolute()
        folder.mkdir()
        (folder / "range").write_text(present)
        functions = SCRIPT.read_text().partition("\nunset extras\n")[0]
        functions = functions.replace("/proc/sys/net/ipv4/ping_group_range", "range").replace("/etc/sysctl.d", ".")
        script = f"{functions}\ngetent() {{ echo txconsul:x:990:; }}\nallow_pings"
        subprocess.run(["bash", "-c", script], cwd=folder, capture_output=True, check=True)
        stored = {path.name: path.read_text().rpartition(" = ")[2].strip() for path in folder.glob("*.conf")}
        return (folder / "range").read_text().strip(), stored

    def test_nobody(self):
        """If no group may ping, only the service's is allowed, by a file that others override."""
        self.assertEqual(self.allow("1\t0\n"), ("990 990", {"10-txconsul.conf": "990 990"}))

    def test_others(self):
        """The groups that may ping keep that right."""
        for present, widened in ("0\t0\n", "0 990"), ("1000\t2000\n", "990 2000"):
            self.assertEqual(self.allow(present), (widened, {"99-txconsul.conf": widened}))

    def test_allowed(self):
        """A range that has the service's group stays."""
        self.assertEqual(self.allow("0\t2147483647\n"), ("0\t2147483647", {}))
