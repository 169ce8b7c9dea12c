"""README's examples of a transport and of the mesh."""

from __future__ import annotations

import re
import shlex
import sys

from tests.real.pages import blocks, match_output
from tests.real.process import ROOT, TWIST, ProcessTestCase, environment

_CALLER = """
import sys
from types import SimpleNamespace
from twisted.internet.endpoints import clientFromString
from twisted.internet.task import react
from twisted.web.client import Agent, readBody

async def main(reactor):
    endpoints = SimpleNamespace(endpointForURI=lambda uri: clientFromString(reactor, sys.argv[1]))
    response = await Agent.usingEndpointFactory(reactor, endpoints).request(b"GET", b"http://web/page")
    print((await readBody(response)).decode())

react(main)
"""


def section(heading: str) -> str:
    """Return the text below one of README's headings."""
    return (ROOT / "README.md").read_text("utf-8").partition(f"\n## {heading}\n")[2].partition("\n## ")[0]


class ReadmeTests(ProcessTestCase):
    """The examples run as shown, but at the test's own addresses."""

    def test_transport(self) -> None:
        """The flag selects the plugin, which logs the line that is shown."""
        text = section("Swap in a transport")
        plugins = self.directory / "twisted" / "plugins"
        plugins.mkdir(parents=True)
        (plugins / "verbose.py").write_text(text.partition("```python\n")[2].partition("```")[0])
        ((command, shown),) = blocks(text)
        arguments = shlex.split(command.removeprefix("$ PYTHONPATH=. twist "))
        env = {"PYTHONPATH": f".:{environment()['PYTHONPATH']}"}
        # Twisted reads the path at its import, so this process cannot be forked from a loaded one.
        twist = (sys.executable, "-P", "-m", "twisted")
        server = self.run_program(*twist, *arguments, "-config-file", self.configuration(), env=env)
        self.wait_until_it_serves(server)
        self.assertTrue(match_output(["...", shown, "..."], server.lines), server.output)

    def test_mesh(self) -> None:
        """The client's endpoint gets a file from the server's endpoint."""
        text = section("Join the mesh")
        (self.directory / "docs").mkdir()
        (self.directory / "docs" / "page").write_text("hello")
        self.started()
        env = {"CONSUL_HTTP_ADDR": f"unix://{self.socket_path}"}
        (command,), _ = blocks(text)
        arguments = command.removeprefix("$ twist ").replace(":8443", f":0:interface={self.bind_host}")
        self.run_program(*TWIST, *shlex.split(arguments), env=env)
        self.comes(lambda: len(self.ask("GET", "/v1/health/connect/web?passing").json()), 1)
        (endpoint,) = re.findall(r"`(mesh:\S+)`", text)
        caller = self.run_program(sys.executable, "-c", _CALLER, endpoint, env=env)
        self.assertEqual((caller.wait(), caller.lines[-1]), (0, "hello"), caller.output)
