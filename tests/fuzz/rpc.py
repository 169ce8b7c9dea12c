"""Targets for the server port: headers of calls, Raft's messages, bodies of all methods, and a whole server."""

from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from random import Random
from typing import Any

from tests.fuzz.samples import filled, responses
from tests.fuzz.target import Target, choice_and_rest, in_pieces
from tests.rpc import fuzzing
from txconsul.api.methods.all_methods import METHODS as DECLARED
from txconsul.api.rpc.bodies import TYPED_MARK, LongReplyForm
from txconsul.api.rpc.methods import SERVED
from txconsul.basics.steps import finish
from txconsul.raft.messages import AppendEntriesReply, InstallSnapshotReply, VoteReply
from txconsul.records.codec import json
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.rpc import call, frames
from txconsul.rpc.raft.decoding import RaftHeader, RaftRequest, Requests, Responses
from txconsul.rpc.raft.encoding import RequestEncoder, encode_error, encode_reply
from txconsul.rpc.server_port_protocols import FirstByte

_METHODS = sorted(SERVED)
#: Connections after which the server is replaced, so that its state stays small.
_CONNECTIONS_MAX = 500


@cache
def shared_server() -> fuzzing.Target:
    """Return the server that gets the connections."""
    return fuzzing.Target(Random(1))


@cache
def _raft_requests() -> list[Any]:
    """Return a request of each type."""
    attacker = fuzzing.Target(Random(1))
    return list({type(one): one for one in (attacker.raft_message() for _ in range(30))}.values())


def _calls(reader: Any, pieces: list[bytes]) -> list[Any]:
    found = []
    with suppress(BadMessage):
        for piece in pieces:
            reader.feed(piece)
            while (one := reader.next()) is not None:
                found.append(one._replace(body=bytes(one.body)))
    return found


def _read_messages(data: bytes) -> None:
    """Read the requests or responses of calls, or those of Raft."""
    choice, data = choice_and_rest(data, 4)
    if choice < 2:
        reader = (call.RPCRequestReader, call.ReplyReader)[choice]
        found = _calls(reader(), [data])
        assert found == _calls(reader(), in_pieces(data)), "the messages depend on how the bytes arrive"
        if choice == 0:
            again = _calls(reader(), [call.request(*one) for one in found])
            assert again == found, "the round trip changes a request"
    elif choice == 2:
        requests = Requests()
        for piece in in_pieces(data):
            for request in requests.feed(piece):
                if isinstance(request, RaftRequest):
                    _check_raft_round_trip(request)
    else:
        replies = Responses()
        for piece in in_pieces(data):
            for response in replies.feed(piece):
                assert isinstance(response.header, RaftHeader)
                for asked in _raft_requests():
                    response.reply(asked)


def _check_raft_round_trip(request: RaftRequest) -> None:
    encoded = RequestEncoder(RaftHeader()).encode(request.message)
    (again,) = Requests().feed(encoded)
    assert again.message == request.message, "the round trip changes a request"


def _message_seeds() -> Iterator[bytes]:
    header = RaftHeader("id", "10.0.0.9:8300")
    yield b"\0" + call.request(1, "KVS.Get", b"\x81\xa3Key\x92\x01\xc4\x01a") + call.request(2, "Status.Ping", b"\x80")
    yield b"\1" + call.reply(1, "KVS.Get", b"\xde\x00\x01\xa1a\xd6\x01abcd") + call.reply(2, "A.B", b"", "error")
    attacker = fuzzing.Target(Random(2))
    for _ in range(15):
        yield b"\2" + RequestEncoder(header).encode(attacker.raft_message()) + b"\3"
    for reply in (
        AppendEntriesReply(1, True, 2, False, 2, 1, 0),
        VoteReply(1, True, 0),
        InstallSnapshotReply(1, True, 2, 0),
    ):
        yield b"\3" + encode_reply(reply, header) + encode_error("error")


def _read_body(data: bytes) -> None:
    """Read the request or the reply of a method, in Consul's form or the typed one."""
    number, data = choice_and_rest(data, len(_METHODS))
    is_reply, body = choice_and_rest(data, 2)
    row = SERVED[_METHODS[number]]
    if is_reply:
        if isinstance(row.reply, LongReplyForm):
            with suppress(BadMessage):
                finish(row.reply.decode_in_steps(body))
        row.reply.decode(body, DECLARED[row.name].request())
        return
    is_typed = body.startswith(TYPED_MARK)
    form = row.request
    decode, encode = (form.decode_typed, form.encode_typed) if is_typed else (form.decode, form.encode)
    request, *others = decode(body)
    json.encode(request)  # what a write stores is later shown by the HTTP API
    encoded = encode(request, *others)
    try:
        assert encode(*decode(encoded)) == encoded, "the round trip changes a request"
    except BadMessage as error:
        raise AssertionError("a request cannot be forwarded") from error


def _requests() -> Iterator[tuple[str, bytes]]:
    """Yield the bodies of a request for each method, by its name."""
    for name in _METHODS:
        form = SERVED[name].request
        request = filled(DECLARED[SERVED[name].name].request)
        yield name, form.encode(request, "")
        if form.is_typed:
            yield name, form.encode_typed(request, "")


def _body_seeds() -> Iterator[bytes]:
    for name, body in _requests():
        yield bytes([_METHODS.index(name), 0]) + body
    for name, request, response in responses():
        form: Any = SERVED[name].reply
        bodies = [form.encode(response, request)]
        bodies += [form.encode_typed(response)] if getattr(form, "is_typed", False) else []
        yield from (bytes([_METHODS.index(name), 1]) + body for body in bodies if isinstance(body, bytes))


def _read_connection(data: bytes) -> None:
    """Send the bytes of a connection to a server in memory, which keeps its state. It must then still respond."""
    if data[:1] in (b"", bytes([FirstByte.RAFT])):
        return  # another server may take over, and stop this one
    server = shared_server()
    server.send("any", data)
    if server.counts["any"] % 50 == 0:
        server.probe()
    if server.faults or server.counts["any"] >= _CONNECTIONS_MAX:
        shared_server.cache_clear()
    assert server.faults == []


def _connection_seeds() -> Iterator[bytes]:
    attacker = fuzzing.Target(Random(3))
    for kind in ("calls", "streams", "frames", "snapshot", "gRPC"):
        yield from sorted((attacker.kinds[kind]() for _ in range(6)), key=len)[:4]
    for name, body in _requests():
        if body.startswith(TYPED_MARK):
            payload = b"%b %b" % (name.encode(), body)
            yield bytes([FirstByte.FRAMES]) + frames.HEADER.pack(frames.CALL, 1, len(payload)) + payload
        else:
            yield b"\0" + call.request(1, name, body)


TARGETS = {
    "rpc-messages": Target(
        _read_messages,
        _message_seeds,
        ("rpc/call.py", "records/codec/msgpack_scanner.py", "rpc/raft/decoding.py"),
        (BadMessage,),
    ),
    "rpc-bodies": Target(
        _read_body,
        _body_seeds,
        (
            *("api/rpc/*bodies.py", "api/rpc/requests.py", "api/rpc/replies.py"),
            *("records/codec/*msgpack.py", "records/codec/msgpack_pieces.py", "records/codec/config_entry.py"),
        ),
        (BadMessage,),
    ),
    "server-port": Target(
        _read_connection,
        _connection_seeds,
        ("rpc/frames.py", "rpc/*_server.py", "rpc/server_port_protocols.py", "rpc/snapshot/[ms]*.py"),
    ),
}
