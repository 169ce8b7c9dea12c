"""The files of a secured agent, and shells that read the output of C{txconsul env}."""

import json
import os
import subprocess
from contextlib import chdir
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import invoke
from txconsul.cli.commands import env

PORTS = {"http": ["127.0.0.1:8500"], "https": ["10.0.0.1:8501"], "grpc": ["127.0.0.1:8502"], "grpc_tls": []}


class EnvTestCase(SynchronousTestCase):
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
        outcome = invoke("env", *flags, environment={"SHELL": "/usr/bin/fish"})
        self.assertEqual((outcome.status, outcome.err), (0, ""))
        self.assertNotIn(b"the-secret", outcome.out)
        script = outcome.out + b"env -0"
        printed = subprocess.run([shell, "-c", script], env={"PATH": os.environ["PATH"]}, capture_output=True).stdout
        return dict(os.fsdecode(pair).split("=", 1) for pair in printed.split(b"\0") if pair.startswith(b"CONSUL_"))

    def assert_quoted(self, shell="sh", flags=(), more=("a\nb", "a\n", "é\udcff")):
        """Assert that any name of a directory reaches the shell unchanged."""
        for name in ("a b", "it's", "$(echo x)`echo y`", "a\\", "a\\'\\\\b", '"*"', "{a}", *more):
            directory = self.write(name)
            found = self.variables("-management", f"-data-dir={name}", *flags, shell=shell)
            self.assertEqual(found["CONSUL_HTTP_TOKEN_FILE"], f"{directory}/management.token")
