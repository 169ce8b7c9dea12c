"""C{txconsul env}."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from contextlib import chdir
from pathlib import Path
from unittest import SkipTest

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import invoke
from txconsul.cli.commands import env

PORTS = {"http": ["127.0.0.1:8500"], "https": ["10.0.0.1:8501"], "grpc": ["127.0.0.1:8502"], "grpc_tls": []}


class EnvTests(SynchronousTestCase):
    def setUp(self):
        self.directory = Path(self.mktemp()).resolve()
        self.directory.mkdir()
        self.enterContext(chdir(self.directory))
        self.patch(env, "DATA_DIRS", (env.DATA_DIRS[0], str(self.directory / "system")))
        self.pauses = []
        self.patch(env, "sleep", self.pauses.append)

    def write(self, name="txconsul-data", token=True, **ports):
        """Write the files of an agent, and return its data directory."""
        directory = self.directory / name
        (directory / "secure").mkdir(parents=True, exist_ok=True)
        (directory / "secure/env.json").write_text(json.dumps({**PORTS, **ports}))
        if token:
            (directory / "management.token").write_text("the-secret\n")
        return directory

    def variables(self, *flags, shell="sh"):
        """The variables that a shell has after it has evaluated the output."""
        if not shutil.which(shell):
            raise SkipTest(f"needs {shell}")
        outcome = invoke("env", *flags, environment={"SHELL": "/usr/bin/fish"})
        self.assertEqual((outcome.status, outcome.err), (0, ""))
        self.assertNotIn(b"the-secret", outcome.out)
        script = outcome.out + b"env -0"
        printed = subprocess.run([shell, "-c", script], env={"PATH": os.environ["PATH"]}, capture_output=True).stdout
        return dict(os.fsdecode(pair).split("=", 1) for pair in printed.split(b"\0") if pair.startswith(b"CONSUL_"))

    def refusal(self, *flags):
        outcome = invoke("env", *flags)
        self.assertEqual((outcome.status, outcome.out), (1, b""))
        return outcome.err

    def test_defaultDirectories(self):
        """The directory of twist comes before the system's. Paths are absolute, and there is no token."""
        for name in ("system", "txconsul-data"):
            directory = self.write(name)
            expected = {"CONSUL_HTTP_ADDR": "http://127.0.0.1:8500", "CONSUL_GRPC_ADDR": "http://127.0.0.1:8502"}
            self.assertEqual(self.variables(), {**expected, "CONSUL_CACERT": f"{directory}/secure/ca.pem"})

    def test_quoting(self, shell="sh", flags=(), more=("a\nb", "a\n", "é\udcff")):
        """Any name of a directory reaches the shell unchanged."""
        for name in ("a b", "it's", "$(echo x)`echo y`", "a\\", "a\\'\\\\b", '"*"', "{a}", *more):
            directory = self.write(name)
            found = self.variables("-management", f"-data-dir={name}", *flags, shell=shell)
            self.assertEqual(found["CONSUL_HTTP_TOKEN_FILE"], f"{directory}/management.token")

    def test_fish(self):
        """Fish reads both forms."""
        self.test_quoting("fish", more=())
        self.test_quoting("fish", ["-shell=fish"], more=())

    def test_onlyTLS(self):
        """Without plain ports, the addresses are those with TLS. An own certificate has another authority."""
        directory = self.write(http=[], grpc=[], grpc_tls=["[::1]:8503"], own_https_certificate=True)
        expected = {"CONSUL_HTTP_ADDR": "https://10.0.0.1:8501", "CONSUL_GRPC_ADDR": "https://[::1]:8503"}
        self.assertEqual(self.variables(), {**expected, "CONSUL_GRPC_CACERT": f"{directory}/secure/ca.pem"})

    def test_waitsForFounder(self):
        """The command waits until the first server has made its directory, and has written its token."""
        has_token = iter([False, False, True])
        self.patch(env, "sleep", lambda _: self.write(token=next(has_token), founder=True))
        self.assertIn("CONSUL_HTTP_TOKEN_FILE", self.variables("-management"))

    def test_refusals(self):
        """Each failure names its cause, and prints nothing that a shell would run."""
        self.assertIn("no data of a secured agent", self.refusal())
        directory = self.write(token=False)
        self.pauses.clear()
        self.assertIn("only the cluster's first server", self.refusal("-management"))
        self.assertEqual(self.pauses, [])
        self.assertIn("Unknown shell", self.refusal("-shell=csh"))
        self.write(token=False, founder=True)
        self.assertIn("still starts", self.refusal("-management"))
        self.write(http=[], https=[])
        self.assertIn("no HTTP or HTTPS port", self.refusal())
        (directory / "secure/env.json").write_text("{")
        self.assertIn("damaged", self.refusal())
        (directory / "secure/env.json").unlink()
        self.assertIn("has not finished its start", self.refusal())

    def test_noPermission(self):
        """A token that the user may not read is an error here, not in each later command."""

        def open_public(path, mode):
            if path.endswith(".token"):
                raise PermissionError(13, "Permission denied")
            return Path(path).open(mode)

        self.write()
        vars(env)["open"] = open_public  # permissions of files would not stop root
        self.addCleanup(vars(env).pop, "open")
        self.assertIn("permission denied. Run this command as the agent's user.", self.refusal("-management"))
