"""
Marks a packet with the member that it is for, so that a later owner of that member's address can drop it.

That owner may belong to another pool, and one alive message would merge the two. A ping names its recipient already.
Other packets begin with an ack to no ping, whose payload is a checksum of the name. memberlist ignores such an ack.
"""

from __future__ import annotations

from zlib import crc32

from txconsul.swim.messages import Ack, Message, Ping, write_message

#: No ping has this sequence number.
_NO_PING = 0
_CHECKSUM_BYTES = 4


def _checksum(name: str) -> bytes:
    return crc32(name.encode("utf-8", "surrogateescape")).to_bytes(_CHECKSUM_BYTES, "big")


def recipient_mark(name: str) -> bytes:
    """Return the message with which a packet for this member begins. All marks have the same size."""
    return write_message(Ack(payload=_checksum(name), seq_no=_NO_PING))


def messages_for(name: str, messages: list[Message]) -> list[Message]:
    """
    Return the messages of a packet that the node with this name may use: all, unless it is for another member.

    A ping for another member is returned, so that the node can log it.
    """
    first = messages[0] if messages else None
    if type(first) is Ping:
        return messages if first.node in ("", name) else [first]
    if type(first) is Ack and first.seq_no == _NO_PING and len(first.payload or b"") == _CHECKSUM_BYTES:
        return messages[1:] if first.payload == _checksum(name) else []
    return messages
