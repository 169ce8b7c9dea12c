"""Follows the remedy for a log entry that stops the servers, with a planted bug."""

import re
import shlex

from tests import slow
from tests.agent.damage.deployments import BY_HAND, THREE, Kind
from tests.cli.invoking import invoke
from tests.remedies import follows
from tests.remedies.data_directory_case import DataDirectoryTestCase
from tests.remedies.following import named_section
from txconsul.assembly.startup import explain_error
from txconsul.remedies import data_directory
from txconsul.state.machine import StateMachine


@slow
@follows(data_directory.outlast_failed_entry)
class PlainTests(DataDirectoryTestCase):
    """C{tests/real/test_failed_entry.py} follows the manual's steps in a secured cluster."""

    kind = Kind(BY_HAND, THREE)

    def stop_by_bug(self):
        """Write a key whose entry fails, and stop all servers. Return one that has failed, and its error."""
        correct = StateMachine.apply_decoded

        def planted(machine, index, type_, record):
            if hasattr(record, "dir_ent") and record.dir_ent.key == b"fatal":
                raise ZeroDivisionError
            return correct(machine, index, type_, record)

        self.bug = self.patch(StateMachine, "apply_decoded", planted)
        self.addCleanup(self.flushLoggedErrors)
        self.deployment.start()
        self.write(self.client, "before")
        failed = self.cluster.leader()
        failed.request("PUT", "/v1/kv/fatal", b"x", {"X-Consul-Token": self.root}).addErrback(lambda _: None)
        self.cluster.until(lambda: not failed.is_up)
        self.stop(*self.cluster.servers)
        return failed, explain_error(failed.failure.value)

    def test_correctedRelease(self):
        """Servers without the bug start on their directories, and have all writes, also the one that has failed."""
        self.assertIn("Start them with a corrected release", self.stop_by_bug()[1])
        self.bug.restore()
        for server in self.cluster.servers:
            server.start()
        self.keys.add("fatal")
        self.assertHealed()

    def test_savedData(self):
        """New servers that still have the bug get the writes before the entry from the saved data."""
        failed, text = self.stop_by_bug()
        section, file = named_section(text), failed.folder / "saved.snap"
        words = shlex.split(re.search(r"\$ txconsul (.*)", section)[1])
        save = [word.replace("/var/lib/txconsul", str(failed.data)).replace(file.name, str(file)) for word in words]
        self.assertEqual(invoke(*save, re.search(r"-before=\d+", invoke(*save).err)[0]).status, 0)
        self.assertIn("Start new servers, with `bootstrap_expect`", section)
        self.change(self.server, "bootstrap = true", f'bootstrap_expect = 3\nretry_join = ["{self.others[0].address}"]')
        for server in self.cluster.servers:
            self.move_away(server)
            server.start()
        self.cluster.until(lambda: self.cluster.leader() is not None, 60)
        self.server.do("PUT", "snapshot", file.read_bytes(), self.root)
        self.assertHealed()
