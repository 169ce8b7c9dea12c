"""
A cached response as a stored item: its index, whether ACLs hid rows, and its value as the reply of Consul's RPC.

That format does not change between releases, and long values are encoded and decoded in steps.
"""

from __future__ import annotations

import struct
from hashlib import sha256

from txconsul.agent.stored.items import secret_hash
from txconsul.agent.stored.response_owners import ResponseKey
from txconsul.api.rpc.bodies import LongReplyForm
from txconsul.api.rpc.methods import CALLED
from txconsul.basics.steps import Steps
from txconsul.door.read_responses import ReadResponse
from txconsul.records.base import Record
from txconsul.records.codec.gomsgpack import BadMessage

_HEAD = struct.Struct(">Q?")


def item_key(key: ResponseKey) -> str:
    """
    Return the text key under which a cached response is stored on disk. It has three parts: the RPC method's name, a
    hash of the request, and a hash of the ACL token.
    """
    method, request, token = key
    return f"{method} {sha256(request).hexdigest()} {secret_hash(token)}"


def method_of(key: str) -> str:
    """Return the name of the RPC method in a key from L{item_key}."""
    return key.partition(" ")[0]


def request_of(key: str) -> str:
    """
    Return a key from L{item_key} without its last part, the token's hash. The result is the same for equal requests
    with different tokens.
    """
    return key.rpartition(" ")[0]


def encode_response(method: str, request: Record, response: ReadResponse[object]) -> Steps[bytes]:
    """
    Encode a server's response to C{request} as bytes for the cache on disk, in steps.

    The bytes hold the response's Raft index, a flag that says whether ACLs hid any results, and the response's value.
    """
    body = CALLED[method].reply.encode(ReadResponse(0, response.value), request)
    pieces = [_HEAD.pack(response.index, response.hidden)]
    for piece in (body,) if isinstance(body, bytes) else body:
        pieces.append(piece)
        yield
    return b"".join(pieces)


def decode_response(method: str, request: Record, data: bytes) -> Steps[ReadResponse[object]]:
    """
    Return the response that L{encode_response} has encoded as C{data}. A long value is decoded in steps.

    @raise BadMessage: the data is no response of this method.
    """
    form, body = CALLED[method].reply, data[_HEAD.size :]
    try:
        index, hidden = _HEAD.unpack_from(data)
        reply = (
            (yield from form.decode_in_steps(body)) if isinstance(form, LongReplyForm) else form.decode(body, request)
        )
    except (struct.error, RecursionError) as error:
        raise BadMessage(str(error)) from None
    value = reply.value if isinstance(reply, ReadResponse) else reply
    return ReadResponse(index, value, known_leader=False, hidden=hidden)


def index_of(data: bytes) -> int:
    """
    Return the Raft index in C{data}, a response that L{encode_response} has encoded. It is the index at which the agent
    first saw the response's value.
    """
    return int.from_bytes(data[:8], "big")


def has_hidden_rows(data: bytes) -> bool:
    """Return whether ACLs hid rows from an encoded response."""
    return data[8:9] == b"\x01"


def value_of(data: bytes) -> bytes:
    """Return the bytes of an encoded response without its index, so that responses can be compared by content."""
    return data[8:]
