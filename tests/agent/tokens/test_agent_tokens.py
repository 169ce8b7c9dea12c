"""The agent's tokens for its requests."""

from __future__ import annotations

import json
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.storage.held_worker import HeldWorker
from txconsul.agent.tokens.agent_tokens import AgentTokens, token_file
from txconsul.errors import NotFound
from txconsul.storage.file_writer import FileWriter, WriteFailed


class AgentTokensTests(SynchronousTestCase):
    """Configured, set, and kept."""

    def test_whichCounts(self) -> None:
        """Without their own values, the tokens of the agent and of DNS are the default token."""
        tokens = AgentTokens({"default": "d", "agent_recovery": "r"})
        self.assertEqual((tokens.default, tokens.agent, tokens.dns, tokens.recovery), ("d", "d", "d", "r"))
        self.assertEqual((tokens.replication, tokens.registration), ("", ""))
        tokens.set("acl_agent_token", "a")
        tokens.set("dns", "n")
        self.assertEqual((tokens.default, tokens.agent, tokens.dns), ("d", "a", "n"))
        tokens.set("agent", "")
        self.assertEqual(tokens.agent, "d")

    def test_changes(self) -> None:
        """A listener is called after a change, and only then."""
        changes = []
        tokens = AgentTokens()
        tokens.listen(lambda: changes.append(tokens.default))
        tokens.set("default", "d")
        tokens.set("acl_token", "d")
        self.assertEqual(changes, ["d"])
        self.assertRaises(NotFound, tokens.set, "nothing", "d")

    def test_reload(self) -> None:
        """A reload changes the tokens, except for stored ones."""
        tokens = AgentTokens({"default": "d"})
        tokens.set("default", "other")
        tokens.configure({"default": "new"})
        self.assertEqual(tokens.default, "new")

    def test_kept(self) -> None:
        """Stored tokens are loaded again and have priority over the configuration. Only the owner can read the file."""
        directory = self.mktemp()
        Path(directory).mkdir()
        file = token_file(directory, True)
        assert file is not None
        AgentTokens({}, file).set("replication", "r")
        self.assertEqual(json.loads(file.read_text()), {"replication": "r"})
        self.assertEqual(file.stat().st_mode & 0o777, 0o600)
        self.assertEqual(AgentTokens({"replication": "c", "agent": "a"}, file).replication, "r")
        self.assertIsNone(token_file(directory, False))
        self.assertIsNone(token_file("", True))

    def test_slowDisk(self) -> None:
        """A token is used at once, also after a reload. The result says when it is stored, or that it is not."""
        disk, blocker = HeldWorker(), Path(self.mktemp())
        blocker.touch()
        tokens = AgentTokens({"agent": "old"}, blocker / "tokens", FileWriter(disk))
        stored = tokens.set("agent", "new")
        assert stored is not None
        tokens.configure({"agent": "reloaded"})
        self.assertEqual(tokens.agent, "new")
        self.assertNoResult(stored)
        disk.release()
        self.assertIn("Failed to persist tokens", self.failureResultOf(stored, WriteFailed).getErrorMessage())

    def test_olderFile(self) -> None:
        """Older versions had another name for the token for recovery; what is no such file is passed over."""
        file = Path(self.mktemp())
        for text, expected in (
            ('{"agent_master": "r"}', "r"),
            ('{"agent_recovery": 1}', ""),
            ("[]", ""),
            ("{", ""),
            ("\xff", ""),
        ):
            file.write_text(text, "latin-1")
            self.assertEqual(AgentTokens({}, file).recovery, expected, text)
