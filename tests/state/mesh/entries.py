"""A state with configuration entries."""

from typing import Any

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.state.driving import Driven
from txconsul.errors import InvalidRequest
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.command import Command
from txconsul.records.config_entry.requests import ConfigEntryRequest


class EntriesTestCase(SynchronousTestCase):
    """A state with entries in the users' format."""

    def setUp(self) -> None:
        self.it = Driven()
        self.entries = self.it.store.config_entries

    def change(self, op: str, kind: str, name: str = "", modify_index: int = 0, **fields: Any) -> Any:
        """Apply a command, and return its result."""
        said = {"Kind": kind, **({"Name": name} if name else {}), **fields}
        entry = replace(entry_from(said).normalize(), modify_index=modify_index)
        return self.it.apply(Command.CONFIG_ENTRY, ConfigEntryRequest(op=op, entry=entry))

    def put(self, kind: str, name: str = "", **fields: Any) -> None:
        """Write an entry, which must be accepted."""
        self.assertIs(self.change("upsert", kind, name, **fields), True)

    def refused(self, text: str, kind: str, name: str = "", op: str = "upsert", **fields: Any) -> None:
        """Check that a change is refused with this text, and changes nothing."""
        before = dict(self.it.store.tables.config_entries.rows)
        result = self.change(op, kind, name, **fields)
        self.assertIsInstance(result, InvalidRequest)
        self.assertEqual(str(result), text)
        self.assertEqual(self.it.store.tables.config_entries.rows, before)
