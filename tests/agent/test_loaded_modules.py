"""What the programs load at their start. Each module costs time at the start, and memory in every client agent."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

import txconsul


def loaded_by(*modules):
    """The names of all modules that a new process has after it has imported these."""
    code = f"import sys, {', '.join(modules)}; print(*sys.modules)"
    root = Path(txconsul.__file__).parent.parent
    return set(subprocess.check_output([sys.executable, "-c", code], cwd=root, text=True).split())


class LoadedModulesTests(SynchronousTestCase):
    def test_client_agent(self):
        """The code of servers and for Envoys, HTTP/2 and protobuf are loaded only where they are needed."""
        loaded = loaded_by("txconsul.agent.startup", "txconsul.agent.startup_validation")
        self.assertIn("txconsul.agent.client_delegate", loaded)
        unwanted = {"txconsul.consensus", "txconsul.agent.server.server", "txconsul.xds", "h2", "google.protobuf"}
        self.assertEqual(loaded & unwanted, set())

    def test_command(self):
        """A command without TLS loads none of the slow modules of the standard library."""
        loaded = loaded_by("txconsul.cli.dispatch", "txconsul.cli.commands.kv.keys", "txconsul.cli.transport")
        self.assertIn("socket", loaded)
        self.assertEqual(loaded & {"ssl", "email", "inspect", "dataclasses", "twisted"}, set())
