"""The examples of expiry and paging in docs/keys.md have the results that they show."""

import re
import shlex
from collections.abc import Iterator
from io import BytesIO
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import invoke
from txconsul.cli.api_client import APIClient, APIRequest, APIResponse
from txconsul.net.http_client.agent_settings import ClientSettings
from txconsul.testing import MemoryCluster

PAGE = Path(__file__).resolve().parent.parent / "docs" / "keys.md"
_BLOCK = re.compile(r"^```console\n(.*?)^```$", re.MULTILINE | re.DOTALL)


class Shell:
    """Runs the commands of examples: txconsul, curl and sleep, with a simulated server."""

    def __init__(self) -> None:
        self._cluster = MemoryCluster().start()

    def connect(self, settings: ClientSettings) -> APIClient:
        """See L{tests.cli.invoking.Agent}."""
        return APIClient(settings, self._exchange)

    def _exchange(self, request: APIRequest) -> APIResponse:
        assert request.body is None or isinstance(request.body, bytes)
        found = self._cluster["server1"].ask(request.method, request.target, request.body or b"")
        return APIResponse(
            found.status, {name.lower(): value for name, value in found.headers.items()}, BytesIO(found.body)
        )

    def run(self, line: str) -> str:
        """The output of a command."""
        program, *words = shlex.split(line)
        if program == "sleep":
            self._cluster.advance(float(words[0]))
            return ""
        if program == "txconsul":
            outcome = invoke(*words, agent=self)
            return outcome.out.decode() + outcome.err
        assert program == "curl", program
        method = words[words.index("-X") + 1] if "-X" in words else "GET"
        body = words[words.index("-d") + 1] if "-d" in words else ""
        return self._cluster["server1"].ask(method, words[-1].removeprefix("localhost:8500"), body).text


def commands(block: str) -> Iterator[tuple[str, str]]:
    """The commands of an example, each with the output that it shows."""
    for part in block.removeprefix("$ ").split("\n$ "):
        line, _, output = part.partition("\n")
        yield line, output.strip()


class ExampleTests(SynchronousTestCase):
    """Each block is run by itself."""

    def test_results(self) -> None:
        """Every command has the output below it; three dots stand for anything."""
        if not PAGE.is_file():
            self.skipTest("there is no documentation beside the tests")
        blocks = _BLOCK.findall(PAGE.read_text().partition("\n## Expiry, paging")[2])
        self.assertTrue(blocks)
        for block in blocks:
            shell = Shell()
            for line, output in commands(block):
                pattern = re.escape(output).replace(re.escape("..."), ".*")
                self.assertRegex(shell.run(line).strip(), f"^{pattern}$", line)
