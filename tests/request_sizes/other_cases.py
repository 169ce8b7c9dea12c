"""The parts of DNS, gRPC and RPC requests, and the shapes in which they grow."""

import re
import struct
from collections.abc import Callable, Iterator
from functools import partial

from hpack import Encoder

from tests.request_sizes.measuring import DNS, GRPC, RPC, Case
from txconsul.api.rpc.methods import SERVED
from txconsul.features.envoy.resources.delta import NAMES_MAX
from txconsul.net.http2.frames import FRAME_BYTES_MAX, PREFACE
from txconsul.net.http2.header_compression import encode_headers
from txconsul.records.codec.gomsgpack import pack
from txconsul.records.field_declarations import Kind, fields_of
from txconsul.rpc import call
from txconsul.rpc.frames import CALL, HEADER

# ---- DNS ----

_QUESTION = b"\3web\7service\6consul\0\0\1\0\1"
_LONG_QUESTION = b"\1a" * 123 + b"\6consul\0\0\1\0\1"


def _query(rest: bytes, questions: int = 1, records: int = 0, id: int = 0) -> bytes:
    message = struct.pack("!6H", id, 0, questions, 0, 0, records) + rest
    return struct.pack("!H", len(message)) + message


def _pointer_chain(size: int) -> bytes:
    """A record with pointers of which each leads to the one before, and records whose names lead to the last."""
    start, links = 12 + len(_QUESTION) + 11, size // 8
    chain = b"\xc0\x0c" + b"".join([struct.pack("!H", 0xC000 | start + 2 * link) for link in range(links - 1)])
    record = struct.pack("!HHHIH", 0xC000 | start + 2 * (links - 1), 1, 1, 0, 0)
    first = struct.pack("!BHHIH", 0, 16, 1, 0, len(chain)) + chain
    return _query(_QUESTION + first + record * (size // 16), 1, 1 + size // 16)


def _options(size: int) -> bytes:
    return _query(_QUESTION + struct.pack("!BHHIH", 0, 41, 4096, 0, size // 4 * 4) + b"\0\x63\0\0" * (size // 4), 1, 1)


_DNS_SHAPES = {
    ("name", "labels"): lambda size: _query(b"\1a" * min(size // 2, 32_000) + _QUESTION),
    ("questions", "long names"): lambda size: _query(_LONG_QUESTION + b"\xc0\x0c\0\1\0\1" * (size // 6), 1 + size // 6),
    ("records", "long names"): lambda size: _query(
        _LONG_QUESTION + (b"\xc0\x0c\0\6\0\1\0\0\0\0\0\x18\xc0\x0c\xc0\x0c" + bytes(20)) * (size // 36), 1, size // 36
    ),
    ("records", "chains of pointers"): _pointer_chain,
    ("options", "empty"): _options,
    ("pipelined queries", "new names"): lambda size: b"".join(
        [_query(b"\x0a%05d%05d" % (size, number) + _QUESTION[4:], id=1) for number in range(size // 45)]
    ),
}


def _dns_outcome(received: bytes) -> str:
    last = received.rfind(b"\xff\xff\x84")
    return f"rcode {received[5] & 15}" if last >= 0 else ""


def dns_cases() -> Iterator[Case]:
    """Queries by TCP, each followed by an ordinary one. UDP has the same messages."""
    last = _query(_QUESTION, id=0xFFFF)
    for (part, shape), make in _DNS_SHAPES.items():
        sizes = (20, 200, 400, 4_000, 6_400, 64_000)
        yield Case("DNS", part, shape, sizes, DNS, lambda size, _, make=make: make(size) + last, _dns_outcome)


# ---- gRPC ----

_XDS = "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources"
_LOGIN = "/hashicorp.consul.acl.ACLService/Login"
_CLUSTERS = b"type.googleapis.com/envoy.config.cluster.v3.Cluster"
#: A server opens its window again when it has handled a quarter. So a client that does not wait for it can send more.
_MESSAGE = (6_400, 64_000, 400_000, 4_000_000)


def _frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return struct.pack(">IBI", len(payload) << 8 | kind, flags, stream) + payload


def _field(number: int, value: bytes) -> bytes:
    length, encoded = len(value), bytearray([number << 3 | 2])
    while length > 127:
        encoded.append(length & 127 | 128)
        length >>= 7
    return bytes([*encoded, length]) + value


def _pieces(data: bytes, size: int = FRAME_BYTES_MAX) -> list[bytes]:
    return [data[start : start + size] for start in range(0, len(data), size)]


def _call(path: str, token: str, message: bytes = b"", headers: bytes = b"", frames: bytes = b"", piece=8192) -> bytes:
    """@param frames: sent before the call."""
    stream = 1_000_001
    named = [(":method", "POST"), (":path", path), *[("x-consul-token", token)] * bool(token)]
    blocks = _pieces(headers + encode_headers(named))
    sent = [PREFACE, _frame(4, 0, 0), frames]
    sent += [_frame(9 if at else 1, 4 * (at == len(blocks) - 1), stream, block) for at, block in enumerate(blocks)]
    sent += [_frame(0, 0, stream, data) for data in _pieces(b"\0" + len(message).to_bytes(4) + message, piece)]
    return b"".join([*sent, _frame(0, 1, stream)])


def _grpc_outcome(received: bytes) -> str:
    statuses = re.findall(rb"(?s)\x00\x0f\x42\x41.{0,80}?grpc-status.(\d+)", received)
    return f"status {statuses[-1].decode()}" if statuses else ""


def _entries(number: int, size: int) -> bytes:
    return b"".join([_field(number, _field(1, b"%x" % key)) for key in range(size // 9)])


_TABLE_ENTRY = b"\x40\x01a\x00"
_HEADER_SHAPES = {
    "one value": lambda size: encode_headers([("a", "a" * size)]),
    "Huffman code": lambda size: Encoder().encode([("a", "a" * size)], huffman=True),
    "indexed": lambda size: _TABLE_ENTRY + b"\xbe" * (size // 34),
    "table sizes": lambda size: b"\x20" * size,
    "long number": lambda size: b"\xff" * size + b"\0",
}
_FRAME_SHAPES = {
    "pings": lambda size: _frame(6, 0, 0, bytes(8)) * (size // 17),
    "settings": lambda size: _frame(4, 0, 0) * (size // 9),
    "streams": lambda size: b"".join([_frame(1, 5, 2 * n + 1, b"\x84") for n in range(size // 10)]),
    "streams with indexed headers": lambda size: b"".join(
        [_frame(1, 5, 2 * n + 1, _TABLE_ENTRY + b"\xbe" * 400) for n in range(size // 413)]
    ),
}
_NODE = _field(1, _field(1, b"web-proxy")) + _field(2, _CLUSTERS)
_MESSAGES = {
    (_LOGIN, "bearer token"): lambda size: _field(1, b"method") + _field(2, b"a" * size),
    (_LOGIN, "members"): lambda size: _field(1, b"method") + _entries(3, size),
    (_LOGIN, "unknown fields"): lambda size: b"\x78\0" * (size // 2),
    ("/hashicorp.consul.acl.ACLService/Logout", "token"): lambda size: _field(1, b"\1" * size),
    ("/hashicorp.consul.connectca.ConnectCAService/Sign", "request"): lambda size: _field(1, b"-" * size),
    ("/hashicorp.consul.dns.DNSService/Query", "pointers"): lambda size: (
        _field(1, _pointer_chain(min(size, 64_000))[2:]) + b"\x10\1"
    ),
    ("/hashicorp.consul.dataplane.DataplaneService/GetEnvoyBootstrapParams", "name"): lambda size: (
        _field(2, b"one") + _field(6, b"\1" * size)
    ),
    (_XDS, "name"): lambda size: _field(1, _field(1, b"\1" * size)),
    (_XDS, "subscriptions"): lambda size: _NODE + b"\x1a\0" * (size // 2),
    (_XDS, "ended subscriptions"): lambda size: _NODE + b"\x22\0" * (size // 2),
    (_XDS, "versions"): lambda size: _NODE + _entries(5, size),
    (_XDS, "most versions"): lambda size: _NODE + _entries(5, min(size, 9 * NAMES_MAX)),
    (_XDS, "metadata"): lambda size: _field(1, _field(1, b"a") + _field(3, _entries(1, size))),
    (_XDS, "error"): lambda size: _NODE + _field(7, _field(2, b"-----BEGIN A-----" * (size // 17))),
}


def grpc_cases() -> Iterator[Case]:
    """Calls at the port for Envoys and dataplanes. The server port has the same HTTP/2."""

    def case(request: str, part: str, shape: str, sizes: tuple[int, ...], make: Callable[[int, str], bytes]) -> Case:
        return Case(f"gRPC {request}".strip(), part, shape, sizes, GRPC, make, _grpc_outcome)

    for shape, make in _HEADER_SHAPES.items():
        sizes = (1_500, 15_000, 64_000)
        yield case("", "headers", shape, sizes, lambda size, token, m=make: _call(_LOGIN, token, headers=m(size)))
    yield case("", "method", "escapes", (1_500, 15_000, 64_000), lambda size, token: _call("%" * size, token))
    for shape, make in _FRAME_SHAPES.items():
        yield case("", "frames", shape, _MESSAGE[:2], lambda size, token, m=make: _call(_LOGIN, token, frames=m(size)))
    yield case("", "frames", "tiny data", (640, 6_400), lambda size, token: _call(_LOGIN, token, bytes(size), piece=1))
    for (path, shape), make in _MESSAGES.items():
        send = partial(lambda path, make, size, token: _call(path, token, make(size)), path, make)
        yield case(path.rpartition("/")[2], "message", shape, _MESSAGE, send)


# ---- RPC ----

_BYTES = (38_000, 380_000, 1_000_000, 30_000_000)
_VALUES = (1_500, 15_000, 150_000, 490_000)
_MAPS = (240, 2_400, 24_000, 49_000)
_PLACE = "@@@"


def _list(item: bytes, size: int) -> bytes:
    return b"\xdd" + size.to_bytes(4) + item * size


def _map(size: int) -> bytes:
    return b"\xdf" + size.to_bytes(4) + b"".join([b"\xa6%06x\xa0" % key for key in range(size)])


def _escapes(size: int) -> bytes:
    return pack(b"\1/" * (size // 2))


_ANY_SHAPES = {
    "one string": (_BYTES, lambda size: pack(b"a" * size)),
    "numbers": ((*_VALUES, 30_000_000), partial(_list, b"\1")),
    "empty maps": ((*_MAPS, 30_000_000), partial(_list, b"\x80")),
    "members": (_VALUES, _map),
    "deep lists": (_MAPS, lambda size: _list(b"\x91" * 100 + b"\1", size // 100)),
}


def _rpc(method: str, fields: dict, value: bytes, token: str) -> bytes:
    body = pack({"Datacenter": "dc1", **fields, "Token": token}).replace(pack(_PLACE), value)
    if method == "ConfigEntry.Apply":
        body = pack(pack(fields["Entry"]["Kind"]) + body)
    return b"\0" + call.request(1, method, body)


def _rpc_outcome(received: bytes) -> str:
    if not received:
        return ""
    return "ok" if received.startswith(b"\x83\xa5Error\xa0") else "denied" if b"ermission" in received else "error"


def _declared_places(record: type, depth: int = 2) -> Iterator[tuple[str, dict, str, tuple[int, ...], Callable]]:
    """The name of each field that can grow, a body with a mark in its place, its shape, its sizes, and its value."""
    for field in fields_of(record):
        name, (kind, of, _) = field.wire, field.shape
        if kind is Kind.RECORD and depth and name != "Options":
            for inner, fields, *rest in _declared_places(of, depth - 1):
                yield f"{name}.{inner}", {name: fields}, *rest
        elif kind is Kind.LIST and of.kind is Kind.RECORD:
            yield name, {name: _PLACE}, "empty maps", _MAPS, partial(_list, b"\x80")
        elif kind is Kind.LIST and of.of is str:
            yield name, {name: _PLACE}, "strings", _VALUES[:3], partial(_list, b"\xa1a")
        elif kind is Kind.MAP:
            yield name, {name: _PLACE}, "members", _VALUES[:3], _map
        elif depth == 2 and (of is str or kind is Kind.BYTES) and name not in ("Token", "Datacenter"):
            yield name, {name: _PLACE}, "escapes", _BYTES[:3], _escapes


def _yamux(kind: int, flags: int, stream: int, data: bytes = b"") -> bytes:
    return struct.pack(">BBHII", 0, kind, flags, stream, len(data)) + data


_PING = call.request(1, "Status.Ping", call.EMPTY)
#: What a connection sends, by the number of its calls or frames.
_CONNECTIONS = {
    "calls": lambda size: b"\0" + _PING * size,
    "streams": lambda size: b"\4" + b"".join([_yamux(1, 1, 2 * number + 1) for number in range(size)]),
    "streams with calls": lambda size: b"\4" + b"".join([_yamux(0, 1, 2 * n + 1, _PING) for n in range(size)]),
    "reset streams": lambda size: b"\4" + b"".join([_yamux(1, 1 + 7 * (n % 2), n | 1) for n in range(size)]),
    "tiny data": lambda size: b"\4" + _yamux(0, 1, 1, _PING[:-1] + b"\xdc\xff\xff") + _yamux(0, 0, 1, b"\1") * size,
    "pings": lambda size: b"\4" + _yamux(2, 1, 0) * size,
    "calls in frames": lambda size: (
        b"x" + b"".join([HEADER.pack(CALL, n, 13) + b"Status.Ping \x80" for n in range(size)])
    ),
}


def rpc_cases() -> Iterator[Case]:
    """Calls in Consul's format. Methods with the same record of requests share their cases."""

    def case(method: str, part: str, fields: dict, shape: str, sizes: tuple[int, ...], value: Callable) -> Case:
        def make(size: int, token: str) -> bytes:
            return _rpc(method, fields, value(size), token)

        return Case(f"RPC {method}", part, shape, sizes, RPC, make, _rpc_outcome, writes=True)

    for shape, (sizes, value) in _ANY_SHAPES.items():
        yield case("KVS.Get", "unknown field", {"Other": _PLACE}, shape, sizes, value)
        yield case("Status.Ping", "unknown field", {"Other": _PLACE}, shape, sizes, value)
        entry = {"Op": "upsert", "Entry": {"Kind": "service-intentions", "Name": "web", "Sources": _PLACE}}
        yield case("ConfigEntry.Apply", "Sources", entry, shape, sizes, value)

        def in_header(size: int, token: str, value: Callable = value) -> bytes:
            return b"\0\x81\xa1a" + value(size) + call.EMPTY

        yield Case("RPC", "header", shape, sizes, RPC, in_header, _rpc_outcome)
    for shape, send in _CONNECTIONS.items():
        yield Case("RPC", "connection", shape, (540, 5_400), RPC, lambda size, _, s=send: s(size), _rpc_outcome)
    for name in ("Filter", "Datacenter"):
        yield case("Catalog.ListNodes", name, {name: _PLACE}, "escapes", _BYTES[:3], _escapes)
    for record, method in {row.request.record: name for name, row in reversed(SERVED.items())}.items():
        if "ConfigEntry" not in method and "Raft" not in method:
            for part, fields, *rest in _declared_places(record):
                yield case(method, part, fields, *rest)
