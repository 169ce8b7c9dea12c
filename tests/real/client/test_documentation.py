"""The programs on the page of the client are run here as a user runs them, with the output that the page shows."""

import re
import signal
import sys
from typing import Any

from tests.client.manual import BEYOND_CONSUL, PAGE
from tests.real.client.agent_case import AgentTestCase, RealConsul

#: What a program prints, as comments behind its calls of print.
_PRINTED = re.compile(r"^ *print\(.*\)  # (.*)$", re.MULTILINE)


def examples() -> dict[str, str]:
    """The programs by their headings, except the one that C{test_features} runs."""
    found = {}
    for section in PAGE.read_text().split("\n## "):
        if section.startswith(BEYOND_CONSUL):
            continue
        heading = section.partition("\n")[0].strip("# ").title().replace(" ", "")
        for number, code in enumerate(re.findall(r"```python\n(.*?)```", section, re.DOTALL), 1):
            found[f"{heading}{number}"] = code
    return found


class ExampleTests(AgentTestCase):
    """Each example has a server of its own."""

    def run_python(self, code: str) -> None:
        """Run a program."""
        program = self.run_program(sys.executable, "-c", code, env={"CONSUL_HTTP_ADDR": self.address})
        self.assertEqual(program.wait(), 0, program.output)
        self.assertEqual(program.lines, _PRINTED.findall(code))

    def test_application(self) -> None:
        """The page's C{.tac} example, run by C{twistd}, registers a healthy service, and deregisters it at SIGTERM."""
        (self.directory / "files.tac").write_text(examples()["RegisterAService2"])
        twistd = (sys.executable, "-c", "from twisted.scripts.twistd import run; run()")
        program = self.run_program(*twistd, "-noy", "files.tac", "--pidfile=", env={"CONSUL_HTTP_ADDR": self.address})
        self.comes(lambda: len(self.ask("GET", "/v1/health/service/files?passing").json()), 1)
        program.signal(signal.SIGTERM)
        program.wait()
        self.assertEqual(self.ask("GET", "/v1/health/service/files").json(), [])


class ConsulExampleTests(RealConsul, ExampleTests):
    """The same with a real Consul."""


def _add_tests() -> None:
    for name, code in examples().items():
        if _PRINTED.search(code):

            def test(self: ExampleTests, code: str = code) -> Any:
                """See the page."""
                return self.run_python(code)

            setattr(ExampleTests, f"test_{name}", test)


_add_tests()
