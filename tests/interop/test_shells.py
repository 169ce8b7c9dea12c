"""Shells other than sh read what the command line writes for them."""

import os
import subprocess
import sys
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.commands.env_case import EnvTestCase
from tests.cli.invoking import invoke
from tests.interop.discovering import needs
from tests.waiting import DEADLINE_SECONDS
from txconsul.cli import completion


class EnvTests(EnvTestCase):
    def test_fish(self):
        """Directory names with special characters reach the fish shell unchanged, with and without C{-shell=fish}."""
        needs("fish")
        self.assert_quoted("fish", more=())
        self.assert_quoted("fish", ["-shell=fish"], more=())


class CompletionTests(SynchronousTestCase):
    def test_bash(self) -> None:
        """
        After C{-autocomplete-install}, the completion command in C{.bashrc} completes "txconsul catalog d" to
        "datacenters".
        """
        needs("bash")
        home = Path(self.mktemp()).absolute()
        home.mkdir()
        (home / ".bashrc").write_text("alias a=b\n")
        self.patch(sys, "argv", [os.path.join(os.path.dirname(completion.__file__), "__main__.py")])
        outcome = invoke("-autocomplete-install", environment={"HOME": str(home)})
        self.assertEqual(outcome.status, 0, outcome.err)
        script = '. "$HOME/.bashrc"; complete -p txconsul; eval "command=$(complete -p txconsul | cut -d" " -f7-)"'
        script += '; COMP_LINE="txconsul catalog d" bash -c "${command% txconsul} txconsul d catalog"'
        environment = {**os.environ, "HOME": str(home), "PYTHONPATH": os.pathsep.join(sys.path)}
        ended = subprocess.run(
            ["bash", "-c", script], env=environment, capture_output=True, text=True, timeout=DEADLINE_SECONDS
        )
        self.assertEqual(ended.stdout.splitlines()[1:], ["datacenters"], ended.stderr)
