"""The author in an encoded command."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.records.codec.gomsgpack import pack
from txconsul.records.command import Command
from txconsul.records.config_entry.kinds import KINDS
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.state.commands import COMMANDS, decode_command, encode_command
from txconsul.state.history.authors import (
    KEY_COMMANDS,
    OBJECT_COMMANDS,
    UNKNOWN,
    author_of,
    token_author,
    with_author,
)

AUTHOR = token_author("a" * 36, "\x01" * 500, "m" * 128)


def commands():
    for type_ in (OBJECT_COMMANDS | KEY_COMMANDS) - {Command.CONFIG_ENTRY}:
        yield encode_command(type_, COMMANDS[type_].record())
    for kind in KINDS.values():
        yield encode_command(Command.CONFIG_ENTRY, ConfigEntryRequest(entry=kind()))


class AuthorTests(SynchronousTestCase):
    def test_found(self):
        """The longest author is found again in each type of command."""
        self.assertEqual({author_of(with_author(data, AUTHOR)) for data in commands()}, {AUTHOR})

    def test_sameRecord(self):
        """A command with an author is decoded to the same record as without."""
        for data in commands():
            self.assertEqual(decode_command(with_author(data, AUTHOR)), decode_command(data))

    def test_none(self):
        """A command without an author has an unknown one."""
        self.assertEqual({*map(author_of, commands())}, {UNKNOWN})

    def test_malformed(self):
        """An author in another form, as from a later release, is unknown."""
        for value in (7, b"{", [b"x"], {}):
            self.assertEqual(author_of(bytes([Command.KVS]) + pack({"TxconsulAuthor": value})), UNKNOWN)

    def test_password(self):
        """A password in a token's description is not copied."""
        self.assertNotIn("hunter2", token_author("a", "for https://ci:hunter2@example.com", "").name)
