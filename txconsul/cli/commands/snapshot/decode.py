"""C{txconsul snapshot decode}: show a snapshot's records as JSON, without an agent."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Callable
from functools import partial
from ipaddress import ip_address

from msgspec.structs import replace

from txconsul.cli.command_call import Call, command, failing
from txconsul.cli.commands.snapshot.file import file_argument, open_snapshot
from txconsul.cli.commands.snapshot.inspect import StateReader, type_name
from txconsul.errors import Corrupt
from txconsul.records.base import Record
from txconsul.records.catalog.coordinates import Coordinate
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.codec import json
from txconsul.records.codec.config_entry import kind_of, read_request
from txconsul.records.codec.gomsgpack import BadMessage, from_wire, unpack, unpack_first
from txconsul.records.codec.peering import coder
from txconsul.records.command import Command
from txconsul.records.config_entry.kinds import KINDS
from txconsul.records.kv.keys import DirEntry
from txconsul.records.mesh.federation import FederationStateRequest
from txconsul.records.mesh.intentions import Intention
from txconsul.records.mesh.virtual_ip import FreeVirtualIP, ServiceVirtualIP
from txconsul.records.operator.autopilot import SystemMetadataEntry
from txconsul.records.operator.metadata_keys import SECRET_KEYS
from txconsul.state.snapshot import HISTORY_FIELD, STORED

#: The record of each type. Other types are shown without one.
_RECORDS: dict[int, type[Record]] = {
    **{number: table.record for number, table in STORED.items() if not table.is_message},
    Command.REGISTER: RegisterRequest,
    Command.INTENTION: Intention,
    Command.FEDERATION_STATE: FederationStateRequest,
}


@command(repeats_errors=True, arguments=1)
def run(call: Call) -> None:
    """
    Usage: txconsul snapshot decode [options] FILE

      Shows each record of a snapshot as a line of JSON:

          $ txconsul snapshot decode monday.snap
          {"Data":{"Index":23, ...},"Type":"SnapshotHeader"}
          {"Data":{"Key":"app/one", ...},"Type":"KVS"}

      Values of keys are in base64, as in the HTTP API. A key that is not UTF-8 has
      its bytes in KeyBase64. Beware: a snapshot contains secrets, such as tokens
      and the private keys of the mesh's CA.

      FILE may also be a state.bin in a server's data directory, with its meta.json
      in the same folder.
    """
    name = file_argument(call)
    with open_snapshot(name) as (meta, state):
        call.print(_json_line("SnapshotHeader", meta), raw=True)
        readers = _readers()
        with failing("Error extracting snapshot data", Corrupt):
            for record_type, value in StateReader(state.read).records():
                data = readers.get(record_type, _to_json_value)(value)
                call.print(_json_line(type_name(record_type), data), raw=True)


def _readers() -> dict[int, Callable[[object], object]]:
    """By record type, the function from a decoded value to what is shown."""
    readers: dict[int, Callable[[object], object]] = {number: from_wire(record) for number, record in _RECORDS.items()}
    readers |= {number: partial(_read_message, table.record) for number, table in STORED.items() if table.is_message}
    readers[Command.KVS] = readers[Command.TOMBSTONE] = _read_key
    readers[Command.COORDINATE_BATCH_UPDATE] = _read_coordinates
    readers[Command.SERVICE_VIRTUAL_IP] = _virtual_ip_reader(ServiceVirtualIP)
    readers[Command.FREE_VIRTUAL_IP] = _virtual_ip_reader(FreeVirtualIP)
    readers[Command.CONFIG_ENTRY] = _read_config_entry
    readers[Command.SYSTEM_METADATA] = _read_metadata
    readers[Command.CHUNKING_STATE] = _read_chunking_state
    return readers


def _read_message(record: type[Record], value: object) -> Record:
    if type(value) is not bytes:
        raise BadMessage("expected a protobuf message")
    return coder(record).decode(value)


def _read_key(value: object) -> object:
    """Decode a key. If JSON shows its name with U+FFFD, add the name's bytes, as a page of keys does."""
    entry: DirEntry = from_wire(DirEntry)(value)
    if "\ufffd" not in entry.key.decode("utf-8", "replace"):
        return entry
    return {**json.to_json(DirEntry)(entry), "KeyBase64": b64encode(entry.key).decode()}


def _read_metadata(value: object) -> SystemMetadataEntry:
    """Hide the rows with keys: those of the agents' authority, of gossip, and of logins with OIDC."""
    entry: SystemMetadataEntry = from_wire(SystemMetadataEntry)(value)
    return replace(entry, value="<hidden>") if entry.key.startswith(SECRET_KEYS) else entry


def _read_chunking_state(value: object) -> object:
    """Show only the number of the history's rows, which are megabytes of compressed data."""
    if type(value) is dict and type(rows := value.get(HISTORY_FIELD)) is list:
        value = value | {HISTORY_FIELD: len(rows)}
    return _to_json_value(value)


def _read_coordinates(value: object) -> list[Coordinate]:
    if type(value) is not list:
        raise BadMessage("coordinates that are no list")
    return list(map(from_wire(Coordinate), value))


def _virtual_ip_reader(record: type[ServiceVirtualIP | FreeVirtualIP]) -> Callable[[object], object]:
    """A function that decodes a record of a virtual IP, and turns its address from bytes into a string."""
    decode_record, record_to_json = from_wire(record), json.to_json(record)

    def convert(value: object) -> object:
        virtual_ip = decode_record(value)
        address = ip_address(virtual_ip.ip) if virtual_ip.ip and len(virtual_ip.ip) in (4, 16) else None
        return {**record_to_json(virtual_ip), "IP": str(getattr(address, "ipv4_mapped", None) or address or "")}

    return convert


def _read_config_entry(value: object) -> object:
    """Decode a request that is packed into bytes. An entry of a known kind is shown as the HTTP API shows it."""
    if type(value) is not bytes:
        raise BadMessage("a config entry that is no bytes")
    if kind_of(value) not in KINDS:
        return _to_json_value(unpack(unpack_first(value)[1]))
    request = read_request(value)
    return {"Datacenter": request.datacenter, "Entry": request.entry, "Op": request.op, "Token": request.token}


def _json_line(name: str, data: object) -> bytes:
    return json.encode({"Data": data, "Type": name})


def _to_json_value(value: object) -> object:
    """Make JSON's types of a msgpack value whose record type is unknown. Bytes that are not UTF-8 become base64."""
    match value:
        case bytes():
            try:
                return value.decode()
            except UnicodeDecodeError:
                return b64encode(value).decode()
        case dict():
            return {str(_to_json_value(name)): _to_json_value(item) for name, item in value.items()}
        case list():
            return [_to_json_value(item) for item in value]
        case bool() | int() | float() | None:
            return value
    return str(value)
