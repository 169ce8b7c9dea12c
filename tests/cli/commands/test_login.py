"""C{txconsul login}."""

from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.invoking import FakeAgent, answer, invoke


class SinkTests(SynchronousTestCase):
    """The file for the token."""

    def test_missingFolders(self) -> None:
        """The missing folders of the token file are created, as by Consul's command. Only its owner may read it."""
        bearer, sink = Path(self.mktemp()), Path(self.mktemp(), "new", "token")
        bearer.write_text("jwt")
        agent = FakeAgent({"POST /v1/acl/login": answer('{"SecretID": "secret"}')})
        invoke("login", "-method=m", f"-bearer-token-file={bearer}", f"-token-sink-file={sink}", agent=agent)
        self.assertEqual((sink.read_text(), sink.stat().st_mode & 0o777), ("secret", 0o600))

    def test_failedLogin(self) -> None:
        """A login that fails removes the folders that it has created, and no other."""
        bearer, present = Path(self.mktemp()), Path(self.mktemp())
        bearer.write_text("jwt")
        present.mkdir()
        agent = FakeAgent({"POST /v1/acl/login": answer("Permission denied", 403)})
        flags = f"-bearer-token-file={bearer}", f"-token-sink-file={present}/a/b/token"
        self.assertEqual(invoke("login", "-method=m", *flags, agent=agent).status, 1)
        self.assertEqual(list(present.iterdir()), [])
