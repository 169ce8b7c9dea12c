"""A configuration directory that also has the agent's own files."""

import os

from twisted.internet.task import Clock

from tests.agent.configuring import ConfigurationTestCase
from txconsul.agent.lifecycle.auto_reload_config import INTERVAL_SECONDS, ChangedFiles, files_of

OWN_FILES = {
    "server_metadata.json": '{"last_seen_unix":1000}',
    "acl-tokens.json": '{"agent":"secret"}',
    "watches.json": "\0\0\0",
    "watches.json.tmp": "{",
    "node-id": "adf4238a-882b-9ddc-4a9d-5b6758e4159e",
    "format": "1\n",
    "lock": "123\n",
    "agent.pid": "123\n",
    "log.json": '{"@level":"info"}\n{"@level":"warn"}\n',
    "log-1700000000000000000.json": '{"@level":"info"}\n',
}


class OwnFilesTests(ConfigurationTestCase):
    """The data directory is the configuration directory. C{-hcl} is the last source that can say so."""

    def setUp(self) -> None:
        self.data = self.directory()
        self.flags = [f"-config-dir={self.data}", f"-pid-file={self.data}/agent.pid", f"-log-file={self.data}/log.json"]
        self.hcl = f'data_dir = "{self.data}/."'
        self.settings = self.write("zone.json", '{"datacenter": "west"}', self.data)
        for name, text in OWN_FILES.items():
            self.write(name, text, self.data)

    def test_skipped(self) -> None:
        """
        The agent's own files in a configuration directory are skipped with a warning, also with C{-config-format}.
        Other files are read.
        """
        for format_flags in ([], ["-config-format=json"]):
            configuration = self.load(*self.flags, *format_flags, hcl=self.hcl)
            self.assertEqual(configuration.datacenter, "west")
            self.assertEqual(list(configuration.files), [self.data, self.settings])
            self.assertIn(
                f"skipping file {self.data}/acl-tokens.json, the agent keeps its own data in it", configuration.warnings
            )

    def test_otherDirectory(self) -> None:
        """
        A file named like one of the agent's own is read as configuration if its directory is not the data directory.
        """
        self.assertIn("invalid config key agent", self.refused(*self.flags))

    def test_invalidFile(self) -> None:
        """
        If a configuration file is invalid and the data directory is unknown, the error names that file, not one of the
        agent's own.
        """
        self.write("zone.json", "{", self.data)
        self.assertIn("zone.json", self.refused(*self.flags))

    def test_autoReload(self) -> None:
        """A new file causes a reload, but not an own file that the agent writes."""
        configuration, clock, reloads = self.load(*self.flags, hcl=self.hcl), Clock(), []
        ChangedFiles(lambda: files_of(configuration), lambda: reloads.append(True), clock).startService()
        for name, expected in (("acl-tokens.json.tmp", []), ("more.json", [True])):
            self.write(name, "{}", self.data)
            os.utime(self.data, (len(name), len(name)))
            clock.advance(INTERVAL_SECONDS)
            self.assertEqual(reloads, expected)

    def test_settingsInOwnFile(self) -> None:
        """Settings in a file that the agent would overwrite are refused."""
        self.write("acl-tokens.json", '{"acl": {"enabled": true}}', self.data)
        self.assertIn("acl-tokens.json has settings", self.refused(*self.flags, hcl=self.hcl))
