"""An agent in the process of an application."""

import os
import sys
from pathlib import Path

from twisted.internet.utils import getProcessOutputAndValue
from twisted.trial.unittest import TestCase

from tests import ROOT
from tests.extending_page import examples
from tests.real.process import own_address
from tests.waiting import DEADLINE_SECONDS


class DocumentationTests(TestCase):
    """The examples of docs/extending/embedding.md, each in a process of its own."""

    timeout = DEADLINE_SECONDS

    def write_example(self, number: int, name: str, end: str = "") -> str:
        """Write an example, with an address that no other test uses."""
        code = examples("embedding")[number]
        directory = Path(self.mktemp()).absolute()
        directory.mkdir()
        (directory / name).write_text(code.replace("127.0.0.1", own_address()[0]) + end)
        return str(directory / name)

    async def run_python(self, *arguments: str) -> bytes:
        environment = {**os.environ, "PYTHONPATH": str(ROOT)}
        directory = os.path.dirname(arguments[-1])
        output, errors, status = await getProcessOutputAndValue(sys.executable, arguments, environment, directory)
        self.assertEqual(status, 0, errors)
        return output

    async def test_asyncio(self) -> None:
        """The first example of the page prints its value when Twisted's asyncio reactor is installed."""
        program = (
            "from twisted.internet import asyncioreactor as r; r.install(); import sys; exec(open(sys.argv[1]).read())"
        )
        self.assertIn(b"blue", await self.run_python("-c", program, self.write_example(0, "program.py")))

    async def test_asyncioTask(self) -> None:
        """
        The first example of the page also works when its C{main} runs as an asyncio task in the reactor's event loop.
        """
        file = Path(self.write_example(0, "program.py"))
        start = "import asyncio; from twisted.internet import asyncioreactor, defer\n"
        start += "asyncioreactor.install(loop := asyncio.new_event_loop())\n"
        as_task = "react(lambda reactor: defer.Deferred.fromFuture(loop.create_task(main(reactor))))"
        file.write_text(start + file.read_text().partition("react(main)")[0] + as_task)
        self.assertIn(b"blue", await self.run_python(str(file)))

    async def test_tac(self) -> None:
        """The application of the .tac file ends when its agent has stopped."""
        file = self.write_example(2, "app.tac", "agent.when_ready().addCallback(lambda _: agent.stopService())\n")
        program = "from twisted.scripts.twistd import run; run()"
        output = await self.run_python("-c", program, "--pidfile=", "-ny", file)
        self.assertIn(b"Leadership is established", output)
        self.assertNotIn(b"Traceback", output)
