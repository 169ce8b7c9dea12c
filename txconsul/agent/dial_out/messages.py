"""
The messages of a control connection. Each is one line of JSON. No I/O.

Source: docs/internals/dial-out.md.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import StrEnum, auto
from typing import Annotated

import msgspec

from txconsul.agent.dial_out.targets import Target
from txconsul.errors import PeerMisbehaved

#: The most bytes of a message, without the end of its line.
MESSAGE_BYTES_MAX = 65536
#: The length of a ticket, which is a random number in hexadecimal digits.
TICKET_BYTES = 32
#: The most characters of a name in a hello, and of an error.
NAME_LENGTH_MAX = 256
ERROR_LENGTH_MAX = 1000

type Ticket = Annotated[str, msgspec.Meta(pattern=rf"\A[0-9a-f]{{{TICKET_BYTES}}}\Z")]
type _Name = Annotated[str, msgspec.Meta(max_length=NAME_LENGTH_MAX)]
type _Error = Annotated[str, msgspec.Meta(max_length=ERROR_LENGTH_MAX)]


class LogEntry(msgspec.Struct, frozen=True):
    """Identifies an applied entry of a server's Raft log."""

    index: Annotated[int, msgspec.Meta(ge=1)]
    term: int
    checksum: _Name


class Standing(StrEnum):
    """What a server has last decided about a run of an agent that dials it."""

    NEW = auto()
    ACCEPTED = auto()
    COPY = auto()


class Message(msgspec.Struct, frozen=True, omit_defaults=True, tag_field="kind", tag=str.lower):
    """The base class of all messages."""


class Hello(Message, frozen=True):
    """
    The first message, from the agent that has dialed.

    @ivar run: differs for each start of the agent.
    @ivar disk: identifies a server's data directory. A copy of that directory has the same value.
    @ivar standing: the receiver's last decision about this run, which it forgets when it restarts.
    """

    datacenter: _Name
    node: _Name
    run: _Name = ""
    disk: _Name = ""
    standing: Standing = Standing.NEW


class Question(Message, frozen=True):
    """Asks a server that has said hello whether its log has an entry."""

    entry: LogEntry


class Answer(Message, frozen=True):
    """The response to a L{Question}."""

    has_entry: bool


class Welcome(Message, frozen=True):
    """
    Accepts the agent that has dialed. It is sent again when its content changes.

    @ivar relayed: for an agent of the same datacenter: the datacenters whose instances it reaches through servers.
    """

    relayed: tuple[str, ...] = ()


class Refusal(Message, frozen=True):
    """Refuses the agent that has dialed. @ivar is_copy: whether its name belongs to another process."""

    error: _Error
    is_copy: bool = False


class Heartbeat(Message, frozen=True):
    """
    Shows that the connection works.

    @ivar entry: from a server that has dialed: the newest entry that it has applied.
    @ivar copy_host: to such a server: the address from which a second process dials with its name.
    """

    entry: LogEntry | None = None
    copy_host: _Name = ""


class Open(Message, frozen=True):
    """Asks for a connection to a target."""

    ticket: Ticket
    target: Target


class Ready(Message, frozen=True):
    """Responds to an L{Open} of the agent that has dialed: the server port now expects this ticket."""

    ticket: Ticket


class Failed(Message, frozen=True):
    """Responds to an L{Open}. @ivar is_final: whether another server would fail too."""

    ticket: Ticket
    error: _Error
    is_final: bool = False


class Packet(Message, frozen=True):
    """A packet of WAN gossip for a server. @ivar address: the C{host:port} to which gossip has sent it."""

    target: Target
    address: _Name
    data: bytes


class _Kind(msgspec.Struct):
    kind: str


_KIND_DECODER = msgspec.json.Decoder(_Kind)
_DECODERS = {
    kind.__name__.lower(): msgspec.json.Decoder(kind)
    for kind in (Hello, Question, Answer, Welcome, Refusal, Heartbeat, Open, Ready, Failed, Packet)
}


def encode_message(message: Message) -> bytes:
    """Return the line of a message. @raise ValueError: it is too long, or has text that is not valid Unicode."""
    data = msgspec.json.encode(message)
    if len(data) > MESSAGE_BYTES_MAX:
        raise ValueError(f"the message has more than {MESSAGE_BYTES_MAX} bytes")
    return data + b"\n"


class MessageReader:
    """Finds the messages in received bytes. It skips those of unknown kinds, which a later release may send."""

    def __init__(self) -> None:
        self._line = bytearray()

    def read(self, data: bytes) -> Iterator[Message]:
        """Yield the messages that these bytes complete. @raise PeerMisbehaved: a message is invalid or too long."""
        *endings, beginning = data.split(b"\n")
        for ending in endings:
            self._add(ending)
            line, self._line = self._line, bytearray()
            if (message := _decode(line)) is not None:
                yield message
        self._add(beginning)

    def _add(self, part: bytes) -> None:
        if len(self._line) + len(part) > MESSAGE_BYTES_MAX:
            raise PeerMisbehaved(f"a message has more than {MESSAGE_BYTES_MAX} bytes")
        self._line += part


def _decode(line: bytearray) -> Message | None:
    try:
        decoder = _DECODERS.get(_KIND_DECODER.decode(line).kind)
        return None if decoder is None else decoder.decode(line)
    except (ValueError, RecursionError, msgspec.MsgspecError) as error:
        raise PeerMisbehaved(f"a message is not valid: {error}") from None
