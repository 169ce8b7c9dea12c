"""A cluster whose changes are undone."""

import time

from tests.agent.cluster.histories import EVENTS, HistoryTestCase
from tests.cli.commands.apply.set_case import FilesTestCase
from txconsul.testing.memory_agent import BEGAN_UTC


class UndoTestCase(HistoryTestCase, FilesTestCase):
    def setUp(self):
        self.start(1, 0, kv_events=EVENTS)
        self.patch(time, "time_ns", lambda: int((BEGAN_UTC + self.cluster.clock.now) * 1e9))

    def change(self, path, body=b"", method="PUT"):
        """Make a change, and return its index."""
        self.write(path, body, method=method)
        return self.last("kind=key" if path.startswith(("kv/", "txn")) else "")

    def actions(self, name="db"):
        entry = self.read(f"config/service-intentions/{name}") or {"Sources": []}
        return {source["Name"]: source["Action"] for source in entry["Sources"]}

    def refusal(self, index):
        """Return the error of an undo that fails with status 1, in a dry run as in a real one."""
        self.command(1, "undo", "-dry-run", index)
        return self.command(1, "undo", index)
