"""
The messages of a control connection. Each is one line of JSON. No I/O.

Source: docs/internals/dial-out.md.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import StrEnum, auto
from typing import Annotated

import msgspec

from txconsul.agent.dial_out.targets import LinkTarget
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


class ControlMessage(msgspec.Struct, frozen=True, omit_defaults=True, tag_field="kind"):
    """The base class of all messages."""


class Hello(ControlMessage, frozen=True, tag="hello"):
    """
    The first message, from the agent that has dialed.

    @ivar run: differs for each start of the agent.
    @ivar disk: identifies a server's data directory. A copy of that directory has the same value.
    @ivar standing: the receiver's last decision about this run, which it forgets when it restarts.
    @ivar is_connected: whether another server has accepted this run, and is still connected.
    """

    datacenter: _Name
    node: _Name
    run: _Name = ""
    disk: _Name = ""
    standing: Standing = Standing.NEW
    is_connected: bool = False


class LogQuestion(ControlMessage, frozen=True, tag="question"):
    """Asks a server that has said hello whether its log has an entry."""

    entry: LogEntry


class LogAnswer(ControlMessage, frozen=True, tag="answer"):
    """The response to a L{LogQuestion}."""

    has_entry: bool


class Welcome(ControlMessage, frozen=True, tag="welcome"):
    """
    Accepts the agent that has dialed. It is sent again when its content changes.

    @ivar relayed: for an agent of the same datacenter: the datacenters whose instances it reaches through servers.
    """

    relayed: tuple[str, ...] = ()


class Refusal(ControlMessage, frozen=True, tag="refusal"):
    """Refuses the agent that has dialed. @ivar is_copy: whether its name belongs to another process."""

    error: _Error
    is_copy: bool = False


class ControlHeartbeat(ControlMessage, frozen=True, tag="heartbeat"):
    """
    Shows that the connection works.

    @ivar entry: from a server that has dialed: the newest entry that it has applied.
    @ivar copy_host: to such a server: the address from which a second process dials with its name.
    @ivar disk: as in L{Hello}. It changes once, when a new server learns the ID of its Raft group.
    @ivar is_host_shared: this connection comes from C{copy_host} too.
    """

    entry: LogEntry | None = None
    copy_host: _Name = ""
    disk: _Name = ""
    is_host_shared: bool = False


class OpenRequest(ControlMessage, frozen=True, tag="open"):
    """Asks for a connection to a target."""

    ticket: Ticket
    target: LinkTarget


class OpenReady(ControlMessage, frozen=True, tag="ready"):
    """Responds to an L{OpenRequest} of the agent that has dialed: the server port now expects this ticket."""

    ticket: Ticket


class OpenFailed(ControlMessage, frozen=True, tag="failed"):
    """Responds to an L{OpenRequest}. @ivar is_final: whether another server would fail too."""

    ticket: Ticket
    error: _Error
    is_final: bool = False


class Packet(ControlMessage, frozen=True, tag="packet"):
    """A packet of WAN gossip for a server. @ivar address: the C{host:port} to which gossip has sent it."""

    target: LinkTarget
    address: _Name
    data: bytes


class _Kind(msgspec.Struct):
    kind: str


_KIND_DECODER = msgspec.json.Decoder(_Kind)
_DECODERS = {kind.__struct_config__.tag: msgspec.json.Decoder(kind) for kind in ControlMessage.__subclasses__()}


def encode_message(message: ControlMessage) -> bytes:
    """Return the line of a message. @raise ValueError: it is too long, or has text that is not valid Unicode."""
    data = msgspec.json.encode(message)
    if len(data) > MESSAGE_BYTES_MAX:
        raise ValueError(f"the message has more than {MESSAGE_BYTES_MAX} bytes")
    return data + b"\n"


class MessageReader:
    """Finds the messages in received bytes. It skips those of unknown kinds, which a later release may send."""

    def __init__(self) -> None:
        self._line = bytearray()

    def read(self, data: bytes) -> Iterator[ControlMessage]:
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


def _decode(line: bytearray) -> ControlMessage | None:
    try:
        decoder = _DECODERS.get(_KIND_DECODER.decode(line).kind)
        return None if decoder is None else decoder.decode(line)
    except (ValueError, RecursionError, msgspec.MsgspecError) as error:
        raise PeerMisbehaved(f"a message is not valid: {error}") from None
