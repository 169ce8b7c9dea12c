"""
A query is an ID, a question and a form. Only the question selects records; the form says how they are sent. Pure.

Resolvers vary the letter case of names and send cookies, so their packets never repeat. Questions and forms do.

Source: RFC 1035 4.1, RFC 6891 (EDNS), RFC 7871 (client subnet).
"""

from __future__ import annotations

from functools import lru_cache

import msgspec

from txconsul.api.dns.message import (
    CLIENT_SUBNET,
    EDNS,
    HEADER_BYTES,
    OPT_BYTES,
    Malformed,
    Message,
    Question,
    decode,
    decode_question,
    read_options,
)
from txconsul.api.dns.pending_queries import QueryGroup

#: Forms that are remembered. Each client subnet makes one.
FORMS_MAX = 1024
#: Bytes of a client subnet: its family, two prefix lengths, and up to 16 bytes of an address.
_SUBNET_BYTES_MIN, _SUBNET_BYTES_MAX = 4, 20

#: The start of an OPT record: the root's name, and its type.
_OPT_START = b"\0\0\x29"
_ROOT_QUESTION = b"\0\0\1\0\1"


class Form(msgspec.Struct, frozen=True, eq=False):
    """
    All that a response depends on, beside the question. Forms are compared by identity, which is fast.

    @ivar edns: None without EDNS. It has no option but the client's subnet, since others are ignored.
    """

    udp: bool
    recursion_desired: bool
    checking_disabled: bool
    edns: EDNS | None

    @property
    def size(self) -> int | None:
        """The largest UDP message that the client accepts; None without EDNS."""
        return None if self.edns is None else self.edns.size


class DNSQuery(msgspec.Struct):
    """
    A valid query.

    @ivar question: its encoded name, type and class.
    @ivar client_address: empty if it is unknown.
    @ivar started: when it was received, for the metrics.
    @ivar group: in which it counts while it waits for a server.
    @ivar is_forwarded: whether it was passed to the recursors.
    """

    packet: bytes
    question: bytes
    form: Form
    client_address: str
    started: float
    _decoded: Question | None = None
    group: QueryGroup | None = None
    is_forwarded: bool = False

    @property
    def decoded(self) -> Question:
        """The question. It is decoded only if it is needed."""
        decoded = self._decoded = self._decoded or decode_question(self.question)
        assert decoded is not None
        return decoded


def is_supported(message: Message) -> bool:
    """Whether a message is a standard query with one question."""
    return not message.response and not message.opcode and len(message.questions) == 1


def form_of(query: Message, udp: bool) -> Form:
    """
    The form of a query.

    @raise Malformed: its EDNS options are invalid.
    """
    edns = query.edns()
    if edns is not None and edns.options:
        edns = edns._replace(options=_subnet_option(edns.options))
    return _shared_form(udp, query.recursion_desired, query.checking_disabled, edns)


_shared_form = lru_cache(FORMS_MAX)(Form)


def _subnet_option(options: tuple[tuple[int, bytes], ...]) -> tuple[tuple[int, bytes], ...]:
    for code, data in options:
        if code == CLIENT_SUBNET:
            if not _SUBNET_BYTES_MIN <= len(data) <= _SUBNET_BYTES_MAX:
                raise Malformed("a client subnet has an invalid length")
            return ((code, data),)
    return ()


def split_query(packet: bytes, udp: bool) -> tuple[bytes, Form | None]:
    """
    The question and the form of a packet, without decoding its name.

    @return: the question is not validated. The form is None if the packet is invalid, or has more than a question and
        an OPT record. If the question is valid and there is a form, decoding the packet gives the same.
    """
    end = packet.find(0, HEADER_BYTES) + 5
    rest = packet[end:]
    if len(rest) <= OPT_BYTES:
        return packet[HEADER_BYTES:end], _decode_form(packet[2:HEADER_BYTES], rest, (), udp)
    if not rest.startswith(_OPT_START) or rest[OPT_BYTES - 2] << 8 | rest[OPT_BYTES - 1] != len(rest) - OPT_BYTES:
        return b"", None
    try:
        options = _subnet_option(read_options(rest[OPT_BYTES:]))
    except Malformed:
        return b"", None
    return packet[HEADER_BYTES:end], _decode_form(packet[2:HEADER_BYTES], rest[: OPT_BYTES - 2] + b"\0\0", options, udp)


@lru_cache(FORMS_MAX)
def _decode_form(header: bytes, opt: bytes, options: tuple[tuple[int, bytes], ...], udp: bool) -> Form | None:
    """
    @param header: without the ID.
    @param opt: the bytes after the question, without EDNS options.
    """
    try:
        query = decode(b"\0\0" + header + _ROOT_QUESTION + opt)
        edns = query.edns()
    except Malformed:
        return None
    if not is_supported(query) or (edns is not None and edns.version):
        return None
    if edns is not None:
        query.additional = [edns._replace(options=options).record()]
    return form_of(query, udp)


def lower_question(question: bytes) -> bytes:
    """An encoded question with its name in lower case."""
    return question[:-4].lower() + question[-4:]
