"""
C{txconsul snapshot inspect}: count a snapshot's records and bytes, without an agent.

A state file is a header and then, for each record, a type byte and a msgpack value. The header's bytes count with the
first record.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field

from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command, failing
from txconsul.cli.commands.snapshot.file import file_argument, open_snapshot
from txconsul.cli.go_error_messages import to_bytes
from txconsul.cli.tables import align
from txconsul.language.go.flags import BOOL, INT, STRING, Flag
from txconsul.records.codec.gomsgpack import MESSAGE_BYTES_MAX, BadMessage, unpack
from txconsul.records.codec.msgpack_scanner import MessageScanner, pieces_of
from txconsul.records.command import Command
from txconsul.records.operator.snapshot import SnapshotMeta

#: Consul's names of the types.
_NAMES: dict[int, str] = {
    Command.ACL_LEGACY: "ACL",
    Command.ACL_TOKEN_SET: "ACLToken",
    Command.ACL_POLICY_SET: "ACLPolicy",
    Command.ACL_ROLE_SET: "ACLRole",
    Command.ACL_BINDING_RULE_SET: "ACLBindingRule",
    Command.ACL_AUTH_METHOD_SET: "ACLAuthMethod",
    Command.KVS: "KVS",
    Command.PEERING_WRITE: "Peering",
    Command.PEERING_TRUST_BUNDLE_WRITE: "PeeringTrustBundle",
    Command.PEERING_SECRETS_WRITE: "PeeringSecret",
    Command.RESOURCE_OPERATION: "Resource",
    Command.UPDATE_VIRTUAL_IP: "UpdateManualVirtualIPRequestType",
    34: "KindServiceName",  # reserved; not in Command
}
_NAMES |= {
    command: "".join(word if word in ("ACL", "CA", "IP") else word.capitalize() for word in command.name.split("_"))
    for command in Command
    if command not in _NAMES
}


@dataclass
class RecordTotals:
    """The number and size of some records."""

    name: str
    size: int = 0
    count: int = 0


@dataclass(frozen=True)
class KeyGrouping:
    """
    How to group keys.

    @ivar depth: the number of parts between slashes in a group's name.
    @ivar prefix: only keys with this prefix are counted.
    """

    depth: int = 2
    prefix: bytes = b""


@dataclass
class Survey:
    """
    What a state file holds.

    @ivar types: by the type's name.
    @ivar keys: by the first parts of the key; empty unless L{KeyGrouping} were given.
    @ivar size: bytes of all records.
    """

    types: dict[str, RecordTotals] = field(default_factory=dict)
    keys: dict[str, RecordTotals] = field(default_factory=dict)
    size: int = 0

    @property
    def keys_size(self) -> int:
        """Bytes of the keys that were grouped."""
        return sum(group.size for group in self.keys.values())


def survey(read: Callable[[int], bytes], groups: KeyGrouping | None) -> Survey:
    """
    Count the records of a snapshot's state file, and their bytes, by type and by key prefix.

    @param read: returns up to so many bytes, none at the end.
    @param groups: None to count no keys.
    @raise BadMessage: the file is malformed or cut off.
    """
    statistics = Survey()
    reader = StateReader(read)
    for record_type, value in reader.records():
        size = reader.offset - statistics.size
        statistics.size = reader.offset
        _count_record(statistics.types, type_name(record_type), size)
        if groups is not None and record_type == Command.KVS and isinstance(value, dict):
            key = value.get(b"Key")
            if isinstance(key, bytes) and key.startswith(groups.prefix):
                group_name = b"/".join(key.split(b"/")[: groups.depth])
                _count_record(statistics.keys, group_name.decode("utf-8", "surrogateescape"), size)
    return statistics


def type_name(number: int) -> str:
    """Consul's name of a record type."""
    return _NAMES.get(number, f"Unknown({number})")


def _count_record(groups: dict[str, RecordTotals], name: str, size: int) -> None:
    group = groups.setdefault(name, RecordTotals(name))
    group.size += size
    group.count += 1


class StateReader:
    """
    Reads type bytes and values from a stream.

    @ivar offset: the number of bytes read.
    """

    def __init__(self, read: Callable[[int], bytes]) -> None:
        self._pieces = pieces_of(read)
        self._scanner = MessageScanner(MESSAGE_BYTES_MAX, any_depth=True)
        self.offset = 0

    def records(self) -> Iterator[tuple[int, object]]:
        """
        Yield the type and the value of each record behind the header.

        @raise BadMessage: the stream is malformed or cut off.
        """
        self._value("the header")
        while (type_ := self._next()) is not None:
            yield type_[0], self._value(f"msg type {type_name(type_[0])}")
        if self._scanner.held:
            raise BadMessage("failed to decode a msg type, error unexpected EOF")

    def _next(self) -> bytes | None:
        """Return the next value, still encoded; None at the end of the stream."""
        while (value := self._scanner.next()) is None:
            if (piece := next(self._pieces, None)) is None:
                return None
            self._scanner.feed(piece)
        self.offset += len(value)
        return value

    def _value(self, what: str) -> object:
        """Return the next value. @param what: for the error message."""
        try:
            if (value := self._next()) is None:
                raise BadMessage("unexpected EOF")
            return unpack(value, any_depth=True)
        except BadMessage as error:
            raise BadMessage(f"failed to decode {what}, error {error}") from None


#: Consul's settings of Go's tabwriter for this command.
_WIDTH_MIN, _PADDING = 8, 6
_RULE = "----"


@command(
    FORMAT_FLAG,
    Flag("kvdepth", INT, "With -kvdetails: the number of parts between slashes that keys are grouped by.", default=2),
    Flag("kvdetails", BOOL, "Show also the size of keys, grouped by the first parts of their names."),
    Flag("kvfilter", STRING, "With -kvdetails: only keys with this prefix."),
    repeats_errors=True,
    arguments=1,
)
def run(call: Call) -> None:
    """
    Usage: txconsul snapshot inspect [options] FILE

      Shows a snapshot's index and term, and its number of records and bytes of each
      type. No agent is needed.

          $ txconsul snapshot inspect monday.snap

      Show the size of keys, grouped by the first three parts of their names:

          $ txconsul snapshot inspect -kvdetails -kvdepth=3 monday.snap

      FILE may also be a state.bin in a server's data directory, with its meta.json
      in the same folder.
    """
    name = file_argument(call)
    depth = call.flags["kvdepth"]
    if depth < 0:
        raise Failed("-kvdepth must not be negative")
    groups = KeyGrouping(depth, to_bytes(call.flags["kvfilter"])) if call.flags["kvdetails"] else None
    if groups is None:
        call.warn_ignored("without -kvdetails", "kvdepth", "kvfilter")
    with open_snapshot(name) as (meta, state), failing("Error extracting snapshot data", BadMessage):
        statistics = survey(state.read, groups)
    with failing("Error outputting enhanced snapshot data", Failed):
        call.print(_format_json(meta, statistics) if call.wants_json() else _format_pretty(meta, statistics))


def _sort_by_size(groups: Iterable[RecordTotals]) -> list[RecordTotals]:
    return sorted(groups, key=lambda group: (-group.size, group.name))


def _format_json(meta: SnapshotMeta, statistics: Survey) -> str:
    def rows(groups: Iterable[RecordTotals]) -> list[dict[str, str | int]]:
        return [{"Name": group.name, "Sum": group.size, "Count": group.count} for group in _sort_by_size(groups)]

    output = {
        "Meta": {"ID": meta.id, "Size": meta.size, "Index": meta.index, "Term": meta.term, "Version": meta.version},
        "Stats": rows(statistics.types.values()),
        "StatsKV": rows(statistics.keys.values()) or None,
        "TotalSize": statistics.size,
        "TotalSizeKV": statistics.keys_size,
    }
    return json.dumps(output, indent=3, ensure_ascii=False)


def _format_pretty(meta: SnapshotMeta, statistics: Survey) -> bytes:
    lines = [
        f" ID\t{meta.id}",
        f" Size\t{meta.size}",
        f" Index\t{meta.index}",
        f" Term\t{meta.term}",
        f" Version\t{meta.version}",
        "",
        *_table_lines("Type", statistics.types.values(), statistics.size),
    ]
    if statistics.keys:
        lines += ["", *_table_lines("Key Name", statistics.keys.values(), statistics.keys_size)]
    return align(to_bytes("\n".join(lines)), width_min=_WIDTH_MIN, padding=_PADDING)


def _table_lines(title: str, groups: Iterable[RecordTotals], total: int) -> list[str]:
    rule = f" {_RULE}\t{_RULE}\t{_RULE}"
    rows = [f" {group.name}\t{group.count}\t{_format_size(group.size)}" for group in _sort_by_size(groups)]
    return [f" {title}\tCount\tSize", rule, *rows, rule, f" Total\t\t{_format_size(total)}"]


def _format_size(count: int) -> str:
    """
    A number of bytes in the largest unit that it fills.

    >>> _format_size(0), _format_size(1023), _format_size(1536), _format_size(1 << 20)
    ('0', '1023B', '1.5KB', '1MB')
    """
    if not count:
        return "0"
    power = min((count.bit_length() - 1) // 10, 4)
    text = f"{count / (1 << 10 * power):.1f}".removesuffix(".0")
    return text + ("B", "KB", "MB", "GB", "TB")[power]
