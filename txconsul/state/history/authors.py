"""
The author of a command: one more field in its map, which Consul and earlier releases skip.

The leader adds it to the encoded command. It is no field of a record, because requests are decoded into the same
records, so a caller could name any author. It is the map's first field, so no value of a caller can pass for it.
"""

from __future__ import annotations

import msgspec

from txconsul.basics.credentials import searchable_start, without_passwords
from txconsul.records.codec.gomsgpack import BadMessage, pack, unpack, unpack_first
from txconsul.records.command import IGNORABLE, Command

#: The commands that change config entries, ACL objects or invitations.
OBJECT_COMMANDS: frozenset[int] = frozenset(
    {Command.CONFIG_ENTRY, Command.INTENTION, Command.SYSTEM_METADATA}
    | {one for one in Command if one.name.startswith("ACL_") and one != Command.ACL_LEGACY}
)
#: The commands that write keys. They have an author only with C{kv_events}.
KEY_COMMANDS: frozenset[int] = frozenset({Command.KVS, Command.TXN})
NAME_CHARACTERS_MAX = 120

_FIELD = pack("TxconsulAuthor")
#: An author is within so many bytes from the start of the map.
_FIELD_BYTES_MAX = 2048


class ChangeAuthor(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """
    Who has made a change.

    @ivar type: C{token}, or that of a constant below.
    @ivar name: a copy of the token's name or description, since the token may be changed or deleted.
    """

    type: str
    accessor: str = ""
    name: str = ""
    auth_method: str = ""


LEADER = ChangeAuthor("leader")
REPLICATION = ChangeAuthor("replication")
#: The leader replaces the tokens of all agents. These changes get no rows, since they would push out others.
UNRECORDED = ChangeAuthor("unrecorded")
#: A request whose token was not checked.
NOBODY = ChangeAuthor("none")
#: The end of a session has deleted or released a key.
SESSION = ChangeAuthor("session")
#: The leader has named no author.
UNKNOWN = ChangeAuthor("unknown")


def token_author(accessor: str, name: str, auth_method: str) -> ChangeAuthor:
    """Return the author that stands for a token."""
    name = searchable_start(name)
    text = (without_passwords(name) if "@" in name else name)[:NAME_CHARACTERS_MAX]
    return ChangeAuthor("token", accessor, text.encode("utf-8", "replace").decode(), auth_method)


def with_author(data: bytes, author: ChangeAuthor) -> bytes:
    """Return an encoded command with an author. The command's map has under 15 fields, so one byte has their number."""
    if data[0] & ~IGNORABLE != Command.CONFIG_ENTRY:
        return b"%c%c%b%b" % (data[0], data[1] + 1, _encode(author), data[2:])
    kind, fields = unpack_first(unpack(data[1:]))
    return data[:1] + pack(b"%b%c%b%b" % (pack(kind), fields[0] + 1, _encode(author), fields[1:]))


def author_of(data: bytes) -> ChangeAuthor:
    """Return the author of an encoded command; L{UNKNOWN} if its leader ran Consul or an earlier release."""
    try:
        fields = unpack_first(unpack(data[1:]))[1] if data[0] & ~IGNORABLE == Command.CONFIG_ENTRY else data[1:]
        if not fields.startswith(_FIELD, 1):
            return UNKNOWN
        text, _ = unpack_first(fields[1 + len(_FIELD) : _FIELD_BYTES_MAX])
        return msgspec.json.decode(text, type=ChangeAuthor) if type(text) is bytes else UNKNOWN
    except BadMessage, msgspec.DecodeError, UnicodeDecodeError:  # applying an entry must not fail
        return UNKNOWN


def _encode(author: ChangeAuthor) -> bytes:
    return _FIELD + pack(msgspec.json.encode(author))
