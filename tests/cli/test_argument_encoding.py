"""Arguments of commands in a Latin-1 locale."""

from __future__ import annotations

import json
import os
import re

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, answer, invoke
from txconsul.cli.argument_encoding import parse_arguments
from txconsul.cli.command_table import COMMANDS
from txconsul.cli.dispatch import command_function
from txconsul.language.go.flags import LIST, OPTIONAL_STRING, STRING

#: How Python reads the UTF-8 bytes of "ü" in that locale.
MISREAD = "ü".encode().decode("latin-1")
#: Flags whose help mentions a file or a path, but whose value is sent as text, or is only a file after "@".
SENT = {"admin-access-log-path", "prometheus-ca-file", "prometheus-cert-file", "prometheus-key-file", "socket"}
SENT |= {"check", "expose", "prometheus-scrape-path", "config-format", "append-filename", "token", "domain", "id"}


def commands():
    return {" ".join(name): command_function(row) for name, row in COMMANDS.items() if row.target}


def parsed(command, *words):
    return parse_arguments(command, command_function(COMMANDS[tuple(command.split())]).flags, words)


class Latin1Tests(SynchronousTestCase):
    def setUp(self):
        encode = os.fsencode
        self.patch(os, "fsencode", lambda name: name.encode("latin-1") if isinstance(name, str) else encode(name))

    def stored(self, key, value):
        """Run C{kv put}, which must write the key "ü", and return the value that it sends."""
        agent = FakeAgent({"PUT /v1/kv/%C3%BC": answer("true")})
        self.assertEqual(invoke("kv", "put", key, value, agent=agent).status, 0)
        return agent.bodies[0]

    def test_utf8(self):
        """Valid UTF-8 is sent unchanged."""
        self.assertEqual(self.stored(MISREAD, "日本".encode().decode("latin-1")), "日本".encode())

    def test_otherBytes(self):
        """Each argument that is not UTF-8 is converted from the locale's encoding."""
        self.assertEqual(self.stored("ü", MISREAD), "ü".encode())

    def test_file(self):
        """C{@FILE} opens the file with the argument's bytes."""
        folder = self.mktemp()
        os.mkdir(folder)
        for name in MISREAD, "ü":
            with open(os.fsencode(f"{folder}/{name}"), "wb") as file:
                file.write(name.encode())
            self.assertEqual(self.stored("ü", f"@{folder}/{name}"), name.encode())

    def test_atSignInText(self):
        """An at sign is text where it cannot name a file."""
        self.assertEqual(parsed("kv delete", f"@{MISREAD}").rest, ["@ü"])

    def test_flag(self):
        """The values of flags are read like arguments."""
        self.assertEqual(parsed("services register", f"-meta=a={MISREAD}", "-meta=b=ü")["meta"], {"a": "ü", "b": "ü"})

    def test_lock(self):
        """The prefix of a lock is text, and its program gets the bytes that were given."""
        self.assertEqual(parsed("lock", MISREAD, "cat", MISREAD).rest, ["ü", "cat", MISREAD])

    def test_exec(self):
        """The words of C{exec} stay as they were read, so that an agent in the same locale gets the given bytes."""
        self.assertEqual(parsed("exec", "cat", MISREAD, "ü").rest, ["cat", MISREAD, "ü"])

    def test_domainInFileNames(self):
        """The domain of C{tls ca create} keeps its bytes, since the files are named after it."""
        self.assertEqual(parsed("tls ca create", f"-domain={MISREAD}")["domain"], MISREAD)

    def test_proxyVariables(self):
        """The variables that name a proxy find the IDs that C{services register} has sent."""
        services = json.dumps({"ü": {"Kind": "connect-proxy", "Proxy": {"DestinationServiceID": "ü"}}})
        for variable in "CONNECT_PROXY_ID", "CONNECT_SIDECAR_FOR":
            agent = FakeAgent({"GET /v1/agent/services": answer(services)})
            invoke("connect", "envoy", "-bootstrap", agent=agent, environment={variable: MISREAD})
            self.assertIn("/v1/agent/service/%C3%BC", [request.target for request in agent.requests], variable)

    def test_intentionFiles(self):
        """The arguments of C{intention create} are paths only with C{-file}."""
        self.assertEqual(parsed("intention create", "-file", MISREAD).rest, [MISREAD])
        self.assertEqual(parsed("intention create", MISREAD).rest, ["ü"])

    def test_allPathFlags(self):
        """Each flag whose help mentions a file keeps the bytes of its path."""
        changed = set()
        for name, function in commands().items():
            for flag in function.flags if name != "agent" else ():
                is_string = flag.kind in (STRING, OPTIONAL_STRING, LIST) and flag.name not in SENT
                if is_string and re.search(r"(?i)\b(file|folder|directory|path)s?\b|@", flag.usage):
                    word = f"@{MISREAD}" if "@" in flag.usage else MISREAD
                    if parsed(name, f"-{flag.name}={word}")[flag.key] not in (word, [word]):
                        changed.add((name, flag.name))
        self.assertEqual(changed, set())

    def test_allPathArguments(self):
        """Each command whose usage line ends with a file or a local program keeps the bytes of that argument."""
        for name, function in commands().items():
            if re.search(r"Usage: .*(FILE|DIR|PIPE|OLD NEW|ARGS|OWN OPTIONS|program\.\.\.)", function.help):
                self.assertEqual(parsed(name, MISREAD).rest, [MISREAD], name)
