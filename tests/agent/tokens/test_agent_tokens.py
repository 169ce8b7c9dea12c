"""The agent's tokens for its requests."""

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
        """
        The agent token and the DNS token fall back to the default token while they are not set. The tokens for
        replication and registration do not.
        """
        tokens = AgentTokens({"default": "d", "agent_recovery": "r"})
        self.assertEqual((tokens.default, tokens.agent, tokens.dns, tokens.recovery), ("d", "d", "d", "r"))
        self.assertEqual((tokens.replication, tokens.registration), ("", ""))
        tokens.set("acl_agent_token", "a")
        tokens.set("dns", "n")
        self.assertEqual((tokens.default, tokens.agent, tokens.dns), ("d", "a", "n"))
        tokens.set("agent", "")
        self.assertEqual(tokens.agent, "d")

    def test_changes(self) -> None:
        """
        A listener is called when a token gets a new value, but not when it is set to the same value. An unknown token
        name raises L{NotFound}.
        """
        changes = []
        tokens = AgentTokens()
        tokens.listen(lambda: changes.append(tokens.default))
        tokens.set("default", "d")
        tokens.set("acl_token", "d")
        self.assertEqual(changes, ["d"])
        self.assertRaises(NotFound, tokens.set, "nothing", "d")

    def test_reload(self) -> None:
        """Without a token file, a reload replaces a token that was set at run time."""
        tokens = AgentTokens({"default": "d"})
        tokens.set("default", "other")
        tokens.configure({"default": "new"})
        self.assertEqual(tokens.default, "new")

    def test_onlyConfigured(self) -> None:
        """There is no warning about a token that only the configuration has."""
        self.assertEqual(AgentTokens({"default": "d"}).warnings_about("default"), [])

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
        """
        A new token is used before it is stored, and a reload does not replace it. The Deferred from C{set} fails with
        L{WriteFailed} when the write fails.
        """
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
        """
        The recovery token is read from its former key C{agent_master}. An invalid token file gives no token and no
        error.
        """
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
