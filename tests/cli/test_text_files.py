"""Text files that commands read, as Windows and old editors save them."""

import json
from pathlib import Path
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, answer, invoke

ENTRY = 'Kind = "service-defaults"\nName = "web"\nMeta { owner = "José" }\n'
INTENTION = '{"SourceName": "a", "DestinationName": "b",\n "Description": "José"}'
AUTHORITY = '{"Provider": "consul",\n "Config": {"Note": "José"}}'
KEYS = '[{"key":\n "José", "flags": 0, "value": "eA=="}]'
RULES = '# for José\nkey "a" {\n  policy = "read"\n}\n'


class TextTests(SynchronousTestCase):
    """Commands that read a file, and the requests that they make."""

    COMMANDS: tuple[tuple[str, str, str], ...] = (
        ("config write {}", "PUT /v1/config", ENTRY),
        ("intention create -file {}", "POST /v1/connect/intentions", INTENTION),
        ("connect ca set-config -config-file={}", "PUT /v1/connect/ca/configuration", AUTHORITY),
        ("kv import @{}", "PUT /v1/kv/Jos%C3%A9?flags=0", KEYS),
        ("acl policy create -name=p -rules=@{}", "PUT /v1/acl/policy", RULES),
    )

    def run_(self, command: str, request: str, data: bytes) -> tuple[Any, str]:
        """The request for a file with these bytes, and the command's errors."""
        path = Path(self.mktemp())
        path.write_bytes(data)
        agent = FakeAgent({request: answer("not now", 500)})
        outcome = invoke(*command.format(path).split(), agent=agent)
        return [(one.target, body) for one, body in zip(agent.requests, agent.bodies, strict=True)], outcome.err

    def test_accepted(self) -> None:
        """
        A command sends the same request for a file in plain UTF-8, with a byte order mark, in UTF-16, or with CRLF.
        """
        for command, request, text in self.COMMANDS:
            wanted, _ = self.run_(command, request, text.encode())
            self.assertIn("Jos", json.dumps([(target, body.decode()) for target, body in wanted]))
            for saved in (
                ("\ufeff" + text).encode(),
                text.encode("utf-16"),
                text.replace("\n", "\r\n").encode(),
            ):
                self.assertEqual(self.run_(command, request, saved)[0], wanted, f"{command} {saved[:4]!r}")

    def test_refused(self) -> None:
        """A file that is not Unicode is not sent. The error names file and line."""
        for command, request, text in self.COMMANDS:
            sent, complaint = self.run_(command, request, text.encode("latin-1"))
            self.assertEqual(sent, [], command)
            line = text[: text.index("é")].count("\n") + 1
            self.assertIn(f": line {line}: byte 0xe9 after ", complaint, command)

    def test_values(self) -> None:
        """A key's value is not decoded: its bytes stay the same."""
        for data in ("\ufeffé\r\n".encode(), "é".encode("utf-16"), "é\r\n".encode("latin-1")):
            sent, _ = self.run_("kv put a @{}", "PUT /v1/kv/a", data)
            self.assertEqual(sent, [("/v1/kv/a", data)])
