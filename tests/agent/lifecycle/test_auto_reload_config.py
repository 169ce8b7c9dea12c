"""The configuration is read again when one of its files changes."""

import os

from twisted.internet.task import Clock

from tests.agent.configuring import ConfigurationTestCase
from tests.storage.held_worker import HeldWorker
from txconsul.agent.lifecycle.auto_reload_config import INTERVAL_SECONDS, ChangedFiles, files_of


class ChangedFilesTests(ConfigurationTestCase):
    """Looks at a directory of files, and at a certificate."""

    def setUp(self) -> None:
        self.folder = self.directory()
        self.certificate = self.write("web.pem", "old")
        self.write("a.hcl", f'tls {{ https {{ cert_file = "{self.certificate}" key_file = "/no/key" }} }}', self.folder)
        self.reads = 0
        self.clock = Clock()
        self.configuration = self.load("-config-dir", self.folder)
        self.files = ChangedFiles(lambda: files_of(self.configuration), self.read, self.clock)
        self.files.startService()
        self.addCleanup(lambda: self.files.running and self.files.stopService())

    def read(self) -> None:
        """Read the configuration again."""
        self.reads += 1
        self.configuration = self.load("-config-dir", self.folder)

    def look(self) -> int:
        """The number of reads since the last call."""
        before = self.reads
        self.clock.advance(INTERVAL_SECONDS)
        return self.reads - before

    def test_changes(self) -> None:
        """
        The configuration is reloaded exactly once when a file is added, rewritten, replaced or deleted, or when a
        certificate that it names changes.
        """
        self.assertEqual(self.look(), 0)
        path = self.write("b.hcl", 'node_name = "b"', self.folder)
        self.assertEqual([self.look(), self.look()], [1, 0])
        self.assertEqual(self.configuration.node_name, "b")
        self.write("b.hcl", 'node_name = "bee"', self.folder)
        self.assertEqual([self.look(), self.look()], [1, 0])
        os.replace(self.write("new", 'node_name = "boo"'), path)
        self.assertEqual([self.look(), self.look()], [1, 0])
        self.assertEqual(self.configuration.node_name, "boo")
        os.unlink(path)
        self.assertEqual([self.look(), self.look()], [1, 0])
        self.write("web.pem", "newer", os.path.dirname(self.certificate))
        self.assertEqual([self.look(), self.look()], [1, 0])

    def test_everyCertificate(self) -> None:
        """The certificates, keys and authorities of every protocol are watched."""
        for protocol in ("grpc", "https", "internal_rpc"):
            files, authorities = self.directory(), self.directory()
            paths = {key: self.write(key, "", files) for key in ("cert_file", "key_file", "ca_file")}
            settings = " ".join(f'{key} = "{path}"' for key, path in {**paths, "ca_path": authorities}.items())
            self.write("a.hcl", f"tls {{ {protocol} {{ {settings} }} }}", self.folder)
            self.assertEqual([self.look(), self.look()], [1, 0])
            changes = [
                *[(key, "new", files) for key in paths],
                ("ca", "new", authorities),
                ("ca", "newer", authorities),
            ]
            for change in changes:
                self.write(*change)
                self.assertEqual([self.look(), self.look()], [1, 0], (protocol, change))

    def test_whileItIsRead(self) -> None:
        """If a file changes during a reload, one more reload follows and picks up the new content."""
        path = self.write("b.hcl", 'node_name = "b"', self.folder)
        self.look()
        read = self.read

        def slowly() -> None:
            read()
            self.write("b.hcl", 'node_name = "later"', self.folder)

        self.files._changed = slowly
        os.truncate(path, 0)
        self.look()
        self.files._changed = read
        self.assertEqual([self.look(), self.look()], [1, 0])
        self.assertEqual(self.configuration.node_name, "later")

    def test_correctedNewFile(self) -> None:
        """A new file that has failed a reload is read again when it is corrected in place."""
        self.files._changed = lambda: None
        self.write("b.hcl", "node_name =", self.folder)
        self.look()
        self.files._changed = self.read
        self.write("b.hcl", 'node_name = "b"', self.folder)
        self.assertEqual([self.look(), self.look()], [1, 0])

    def test_logFile(self) -> None:
        """A line in a log that is named like a configuration file causes no reload."""
        log = self.write("log.json", "{}\n{}\n", self.folder)
        self.write("b.hcl", f'log_file = "{log}"', self.folder)
        self.look()
        self.write("log.json", "{}\n{}\n{}\n", self.folder)
        self.assertEqual(self.look(), 0)

    def test_dataDirectory(self) -> None:
        """The agent's own files cause no reload if the configuration is in the data directory."""
        for name in ("node-id", "server_metadata.json"):
            self.write(name, "{}", self.folder)
        self.assertEqual(self.look(), 0)

    def test_stoppedDuringPoll(self) -> None:
        """A change that is found after the stop causes no reload."""
        disk = self.files._worker = HeldWorker()
        self.write("b.hcl", 'node_name = "b"', self.folder)
        self.look()
        self.files.stopService()
        disk.release()
        self.assertEqual(self.reads, 0)

    def test_stopped(self) -> None:
        """After the stop, no check is scheduled."""
        self.files.stopService()
        self.assertEqual(self.clock.getDelayedCalls(), [])
