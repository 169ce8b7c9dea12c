"""
Limits the work for an RPC request before its permissions are checked.

An empty map is one byte, but takes microseconds to become a record. A large request is therefore decoded only for a
token that may write something. Its token is found in steps, without decoding the rest.
"""

from __future__ import annotations

from typing import NamedTuple

import msgpack

from txconsul.api.rpc.bodies import TYPED_MARK, RequestForm
from txconsul.api.rpc.config_entry_bodies import CHANGE
from txconsul.basics.steps import Steps
from txconsul.errors import error_text
from txconsul.records.codec.config_entry import PACKED_TWICE
from txconsul.records.codec.gomsgpack import MESSAGE_BYTES_MAX, BadMessage, unpack, unpack_first
from txconsul.records.codec.limits import VALUES_MAX


class BodySize(NamedTuple):
    """The numbers of all values in a body, and of the lists and maps among them."""

    values: int
    containers: int


#: A body is large above one of these. Records have all their fields here, so they are higher than those for HTTP.
SMALL = BodySize(values=16_000, containers=2500)
SMALL_BYTES_MAX = 384 << 10
#: The same for methods that store values of keys.
SMALL_VALUES_BYTES_MAX = 1 << 20
#: The same for a transaction that only reads. It may have as many keys as any agent's C{limits.txn_max_ops} allows.
SMALL_TXN_READ = BodySize(values=18_000, containers=3200)
#: The limit of large bodies.
LARGE = BodySize(values=VALUES_MAX, containers=50_000)
#: The same for a config entry. The largest one that HTTP accepts has all fields of its objects here.
LARGE_ENTRY = BodySize(values=20 * VALUES_MAX, containers=2 * VALUES_MAX)
#: Above L{LARGE}, or above so many items in one list or map, a body needs the permission to write one of these. No HTTP
#: request of another token leads to more.
ITEMS_MAX = 50_000
ADMINISTRATION = ("acl", "intention", "mesh", "operator")
#: A body of up to this size cannot be large.
UNCHECKED_BYTES_MAX = SMALL.containers
#: Fields of a large request. Consul's have up to 30.
FIELDS_MAX = 256

#: A longer config entry needs L{ADMINISTRATION}.
_ENTRY_BYTES_MAX = 4 << 20
#: Bytes that are skipped in one step.
_STEP_BYTES = 1 << 16
#: By the first byte of a string: the bytes before its content.
_STRING_HEADS = {0xD9: 2, 0xDA: 3, 0xDB: 5, 0xC4: 2, 0xC5: 3, 0xC6: 5}
_TOKEN_FIELD = b"\xa5Token"
_TOKEN_BYTES_MAX = 32 << 10
_MALFORMED = (ValueError, msgpack.UnpackException, TypeError, RecursionError, OverflowError)


def _content(form: RequestForm, body: bytes) -> memoryview:
    """The values of a body: without the mark of a typed one, or the string around a config entry."""
    start = 1 if body[:1] == TYPED_MARK else _STRING_HEADS.get(body[0], 0) if form is CHANGE else 0
    return memoryview(body)[start:]


def _fits(data: bytes | memoryview, limit: BodySize, items_max: int) -> bool:
    """Return whether C{data} is one well-formed msgpack value within the limits, without keeping its parts."""
    values, containers = limit

    def count(items: list[object]) -> None:
        nonlocal values, containers
        values, containers = values - len(items), containers - 1
        if values < 0 or containers < 0:
            raise OverflowError

    length_max = min(values, len(data), items_max)
    try:
        msgpack.unpackb(
            data,
            raw=True,
            strict_map_key=False,
            list_hook=count,
            object_pairs_hook=count,
            max_array_len=length_max,
            max_map_len=length_max,
        )
    except _MALFORMED:
        return False
    return True


def is_small(method: str, form: RequestForm, body: bytes) -> bool:
    """Whether a body may be decoded for any token."""
    if len(body) > (SMALL_VALUES_BYTES_MAX if method.startswith("KV") else SMALL_BYTES_MAX):
        return False
    return _body_fits(form, body, SMALL_TXN_READ if method == "Txn.Read" else SMALL)


def needs_administration(form: RequestForm, body: bytes) -> bool:
    """Whether a large body needs one of the permissions in L{ADMINISTRATION}."""
    return (form is CHANGE and len(body) > _ENTRY_BYTES_MAX) or not _body_fits(form, body, LARGE)


def _body_fits(form: RequestForm, body: bytes, limit: BodySize, items_max: int = ITEMS_MAX) -> bool:
    content = _content(form, body)
    if form is not CHANGE:
        return _fits(content, limit, items_max)
    if not _fits(b"\x92" + content, limit, items_max):  # the kind and the request, as a list
        return False
    kind, request = unpack_first(bytes(content))
    fields = unpack(request) if kind == PACKED_TWICE.encode() else None
    entry = fields.get(b"Entry") if type(fields) is dict else None
    return type(entry) is not bytes or _fits(entry, limit, items_max)


def check_large(form: RequestForm, body: bytes) -> None:
    """Raise L{BadMessage} if a body exceeds L{LARGE}, or a config entry L{LARGE_ENTRY}."""
    limit = LARGE_ENTRY if form is CHANGE else LARGE
    if not _body_fits(form, body, limit, VALUES_MAX):
        raise BadMessage(
            f"a request of more than {limit.values} values or {limit.containers} lists and maps,"
            f" or with more than {VALUES_MAX} items in one of them"
        )


def find_token(form: RequestForm, body: bytes) -> Steps[str]:
    """
    The token of a long body; empty if it has none.

    @raise BadMessage: the body is malformed, or has too many fields.
    """
    values = _Values(_content(form, body))
    try:
        if body[:1] == TYPED_MARK:
            values.unpacker.read_array_header()
            return _token((yield from values.next()))
        if form is CHANGE:
            yield from values.next()  # the kind
        field_count = values.unpacker.read_map_header()
        if field_count > FIELDS_MAX:
            raise BadMessage(f"a request of more than {FIELDS_MAX} fields")
        for _ in range(field_count):
            name, value = (yield from values.next()), (yield from values.next())
            if name == _TOKEN_FIELD:
                return _token(value)
    except _MALFORMED as error:
        raise BadMessage(f"malformed msgpack: {error_text(error)}") from None
    return ""


def _token(encoded: memoryview) -> str:
    if len(encoded) > _TOKEN_BYTES_MAX:
        raise BadMessage(f"a token of more than {_TOKEN_BYTES_MAX} bytes")
    token = unpack(encoded)
    return token.decode("utf-8", "surrogateescape") if type(token) is bytes else ""


class _Values:
    """Splits msgpack into its values."""

    def __init__(self, data: memoryview) -> None:
        self.unpacker = msgpack.Unpacker(raw=True, strict_map_key=False, max_buffer_size=MESSAGE_BYTES_MAX)
        self._data = data
        self._fed = 0
        self._feed()

    def next(self) -> Steps[memoryview]:
        """The bytes of the next value. @raise msgpack.OutOfData: it is incomplete."""
        start = self.unpacker.tell()
        while True:
            try:
                self.unpacker.skip()
                return self._data[start : self.unpacker.tell()]
            except msgpack.OutOfData:
                if self._fed >= len(self._data):
                    raise
            self._feed()
            yield

    def _feed(self) -> None:
        self.unpacker.feed(self._data[self._fed : self._fed + _STEP_BYTES])
        self._fed += _STEP_BYTES
