"""
Encoding and decoding of DNS messages. Pure.

A name is a tuple of labels (bytes) without the root, so labels can contain dots. The data of a record is a tuple of
parts: bytes, and names, which can be compressed.

Source: RFC 1035 sections 3 and 4 (messages, compression), RFC 3596 (AAAA), RFC 2782 (SRV), RFC 6891 (EDNS), RFC 7871
(client subnet).
"""

from __future__ import annotations

from contextlib import suppress
from ipaddress import ip_address
from struct import Struct, error
from typing import NamedTuple

import msgspec

from txconsul.errors import PeerMisbehaved
from txconsul.language.dns_names import Name

Part = bytes | Name

ROOT: Name = ()

IN = 1
A, NS, CNAME, SOA, PTR, MX, TXT, AAAA, SRV, OPT, AXFR, ANY = 1, 2, 5, 6, 12, 15, 16, 28, 33, 41, 252, 255
NOERROR, FORMERR, SERVFAIL, NXDOMAIN, NOTIMP, REFUSED = range(6)
#: The version of EDNS is unknown. Codes above 15 need an OPT record in the answer.
BADVERS = 16

#: The EDNS option with the subnet of a resolver's client (RFC 7871).
CLIENT_SUBNET = 8

#: Bytes of a label, and of a whole name with its lengths (RFC 1035 2.3.4).
LABEL_MAX, NAME_MAX = 63, 255
#: Bytes of a character string within TXT (RFC 1035 3.3).
STRING_MAX = 255
#: A pointer has 14 bits.
_POINTER_MAX = 0x3FFF
#: Pointers in one name: at most one for each label.
POINTERS_MAX = 127
#: Questions and records of a query. It has one question, and perhaps an OPT record and a signature.
QUERY_RECORDS_MAX = 16
#: Options of an OPT record. Resolvers send up to five.
OPTIONS_MAX = 64
#: Minimum sizes of a question and a record, to check the header's counts.
_QUESTION_MIN, _RECORD_MIN = 5, 11

#: Bytes of the header, and of an OPT record without options.
HEADER_BYTES, OPT_BYTES = 12, 11
#: The name of the first question, compressed.
QUESTION_POINTER = b"\xc0\x0c"
#: What follows the name of a record: type, class, TTL, and the size of its data.
RECORD_FIELDS = Struct("!HHIH")

_HEADER = Struct("!6H")
_ONE, _TWO = Struct("!H"), Struct("!HH")

_QR, _AA, _TC, _RD, _RA, _CD = 0x8000, 0x0400, 0x0200, 0x0100, 0x0080, 0x0010


class Malformed(PeerMisbehaved):
    """The bytes are not a valid DNS message."""


class BadName(ValueError):
    """A name with an empty or long label, or with too many bytes."""


class Question(msgspec.Struct, frozen=True, gc=False):
    """A question: name, type and class."""

    name: Name
    type: int
    class_: int = IN


class ResourceRecord(msgspec.Struct, frozen=True, gc=False):
    """
    A resource record.

    @ivar ttl: seconds; of OPT, its flags.
    @ivar class_: of OPT, the size of UDP messages that its sender takes.
    """

    name: Name
    type: int
    ttl: int
    data: tuple[Part, ...]
    class_: int = IN


#: The bytes of an address, by the family's number.
_ADDRESS_BYTES = {b"\0\1": 4, b"\0\2": 16}


class EDNS(NamedTuple):
    """
    The content of an OPT record.

    @ivar size: the largest UDP message that the sender accepts.
    @ivar options: C{(code, data)}; empty if the version is unknown.
    @ivar version: only 0 is defined.
    """

    size: int
    options: tuple[tuple[int, bytes], ...] = ()
    version: int = 0

    def subnet(self) -> str:
        """The address of the client's subnet (RFC 7871 6); may be empty."""
        for code, data in self.options:
            if code == CLIENT_SUBNET:
                size = _ADDRESS_BYTES.get(data[:2], 0)
                return str(ip_address(data[4:].ljust(size, b"\0"))) if 0 < size >= len(data) - 4 else ""
        return ""

    def record(self, rcode: int = NOERROR) -> ResourceRecord:
        """
        Encode these values as an OPT record.

        @param rcode: of the message; the record has the upper bits, which the header lacks.
        """
        data = b"".join([_TWO.pack(code, len(value)) + value for code, value in self.options])
        return ResourceRecord(ROOT, OPT, rcode >> 4 << 24, (data,), self.size)


class Message(msgspec.Struct):
    """
    A DNS message.

    @ivar opcode: 0 is a query.
    @ivar recursion_desired: copied from question to answer, like C{checking_disabled}.
    """

    id: int = 0
    response: bool = False
    opcode: int = 0
    authoritative: bool = False
    truncated: bool = False
    recursion_desired: bool = False
    recursion_available: bool = False
    checking_disabled: bool = False
    rcode: int = NOERROR
    questions: list[Question] = []
    answer: list[ResourceRecord] = []
    authority: list[ResourceRecord] = []
    additional: list[ResourceRecord] = []

    def edns(self) -> EDNS | None:
        """
        The content of the message's OPT record; None without one.

        @raise Malformed: the options are invalid.
        """
        for record in self.additional:
            if record.type == OPT:
                version = record.ttl >> 16 & 0xFF
                options = () if version else read_options(record.data[0])  # type: ignore[arg-type]
                return EDNS(record.class_, options, version)
        return None


def read_options(data: bytes) -> tuple[tuple[int, bytes], ...]:
    """
    The options in the data of an OPT record.

    @raise Malformed: they are invalid.
    """
    options: list[tuple[int, bytes]] = []
    offset = 0
    while offset < len(data):
        if offset + 4 > len(data):
            raise Malformed("an EDNS option is cut off")
        if len(options) == OPTIONS_MAX:
            raise Malformed(f"more than {OPTIONS_MAX} EDNS options")
        code, size = _TWO.unpack_from(data, offset)
        offset += 4
        if offset + size > len(data):
            raise Malformed("an EDNS option is cut off")
        options.append((code, data[offset : offset + size]))
        offset += size
    return tuple(options)


# ---- names ----


def make_name(string: str) -> Name:
    """
    Parse a dotted name, with or without a trailing dot.

    @raise BadName: it is not a valid name.
    """
    string = string.removesuffix(".")
    if not string:
        return ROOT
    encoded = string.encode("utf-8", "surrogateescape")
    labels = tuple(encoded.split(b"."))
    if b"" in labels or (len(encoded) > LABEL_MAX and max(map(len, labels)) > LABEL_MAX) or len(encoded) + 2 > NAME_MAX:
        raise BadName(string)
    return labels


def format_name(name: Name) -> str:
    """A name as a dotted string, with a trailing dot."""
    return ".".join([label.decode("utf-8", "backslashreplace") for label in name]) + "."


def txt_data(string: bytes) -> bytes:
    """The data of a TXT record: one character string, or several if it is long."""
    pieces = [string[offset : offset + STRING_MAX] for offset in range(0, len(string), STRING_MAX)] or [b""]
    return b"".join([bytes((len(piece),)) + piece for piece in pieces])


# ---- reading ----


def read_id(packet: bytes) -> int | None:
    """The ID of a message that may be malformed otherwise; None if it is too short."""
    return int.from_bytes(packet[:2], "big") if len(packet) >= _HEADER.size else None


def read_rcode(packet: bytes) -> int:
    """The response code in the header of a valid message."""
    return packet[3] & 15


def decode(packet: bytes) -> Message:
    """
    Decode a message, in time linear in its size.

    @raise Malformed: it is invalid.
    """
    try:
        return _decode(packet)
    except (error, IndexError) as reason:
        raise Malformed("the message is cut off") from reason


def trim_cut_response(packet: bytes) -> bytes:
    """Remove incomplete questions and records from a truncated or error response. Return other packets unchanged."""
    if len(packet) < HEADER_BYTES:
        return packet
    id, flags, *counts = _HEADER.unpack_from(packet)
    if not flags & _TC and read_rcode(packet) in (NOERROR, NXDOMAIN):
        return packet
    offset, complete_counts = HEADER_BYTES, [0, 0, 0, 0]
    with suppress(error, IndexError, Malformed):
        for section, count in enumerate(counts):
            for _ in range(count):
                end = _read_record(packet, offset)[1] if section else _read_name(packet, offset)[1] + _TWO.size
                if end > len(packet):
                    raise Malformed("a question is cut off")
                offset = end
                complete_counts[section] += 1
    return _HEADER.pack(id, flags, *complete_counts) + packet[HEADER_BYTES:offset]


def decode_query(packet: bytes) -> Message:
    """
    Decode a message from a client.

    @raise Malformed: it is invalid, or exceeds L{QUERY_RECORDS_MAX}.
    """
    if len(packet) >= _HEADER.size and sum(_HEADER.unpack_from(packet)[2:]) > QUERY_RECORDS_MAX:
        raise Malformed(f"more than {QUERY_RECORDS_MAX} questions and records")
    return decode(packet)


def decode_question(encoded: bytes) -> Question | None:
    """Decode a question by itself; None if it is invalid, or compressed."""
    try:
        name, end = _read_name(encoded, 0)
        return Question(name, *_TWO.unpack(encoded[end:]))
    except error, IndexError, Malformed:
        return None


def _decode(packet: bytes) -> Message:
    id, flags, *counts = _HEADER.unpack_from(packet)
    if counts[0] * _QUESTION_MIN + sum(counts[1:]) * _RECORD_MIN > len(packet) - _HEADER.size:
        raise Malformed("the message is too short for what it says to hold")
    offset = _HEADER.size
    questions = []
    for _ in range(counts[0]):
        name, offset = _read_name(packet, offset)
        kind, class_ = _TWO.unpack_from(packet, offset)
        offset += 4
        questions.append(Question(name, kind, class_))
    sections: list[list[ResourceRecord]] = []
    for count in counts[1:]:
        records: list[ResourceRecord] = []
        for _ in range(count):
            record, offset = _read_record(packet, offset)
            records.append(record)
        sections.append(records)
    return Message(
        id=id,
        response=bool(flags & _QR),
        opcode=flags >> 11 & 15,
        authoritative=bool(flags & _AA),
        truncated=bool(flags & _TC),
        recursion_desired=bool(flags & _RD),
        recursion_available=bool(flags & _RA),
        checking_disabled=bool(flags & _CD),
        rcode=flags & 15,
        questions=questions,
        answer=sections[0],
        authority=sections[1],
        additional=sections[2],
    )


def _read_name(packet: bytes, offset: int) -> tuple[Name, int]:
    """
    Read a name. @return: the name and its end. A pointer must lead to a position before all parts of the name that were
    read, so loops are impossible.
    """
    labels: list[bytes] = []
    name_bytes = 1
    end = pointer_count = 0
    lowest_offset = offset
    while True:
        length = packet[offset]
        if length > LABEL_MAX:
            if length < 0xC0:
                raise Malformed("a label of an unknown kind")
            target = (length & 0x3F) << 8 | packet[offset + 1]
            end = end or offset + 2
            if target >= lowest_offset:
                raise Malformed("a name's pointer does not lead back")
            pointer_count += 1
            if pointer_count > POINTERS_MAX:
                raise Malformed("a name has too many pointers")
            offset = lowest_offset = target
            continue
        offset += 1
        if not length:
            return tuple(labels), end or offset
        name_bytes += length + 1
        if name_bytes > NAME_MAX:
            raise Malformed("a name is too long")
        label = packet[offset : offset + length]
        if len(label) < length:
            raise Malformed("a name is cut off")
        labels.append(label)
        offset += length


#: Records that contain names: number of bytes before the names, of names, and of bytes after them.
_WITH_NAMES = {NS: (0, 1, 0), CNAME: (0, 1, 0), PTR: (0, 1, 0), MX: (2, 1, 0), SRV: (6, 1, 0), SOA: (0, 2, 20)}


def _read_record(packet: bytes, offset: int) -> tuple[ResourceRecord, int]:
    name, offset = _read_name(packet, offset)
    kind, class_, ttl, size = RECORD_FIELDS.unpack_from(packet, offset)
    offset += RECORD_FIELDS.size
    end = offset + size
    if end > len(packet):
        raise Malformed("a record is cut off")
    shape = _WITH_NAMES.get(kind)
    if shape is None:
        return ResourceRecord(name, kind, ttl, (packet[offset:end],), class_), end
    bytes_before, name_count, bytes_after = shape
    parts: list[Part] = [packet[offset : offset + bytes_before]] if bytes_before else []
    offset += bytes_before
    for _ in range(name_count):
        data_name, offset = _read_name(packet, offset)
        parts.append(data_name)
    if bytes_after:
        parts.append(packet[offset : offset + bytes_after])
        offset += bytes_after
    if offset != end:
        raise Malformed("a record is longer or shorter than it says")
    return ResourceRecord(name, kind, ttl, tuple(parts), class_), end


# ---- writing ----


def encode(message: Message, compress: bool = True) -> bytes:
    """
    Encode a message, without a size limit.

    @param compress: write repeated names as pointers.
    """
    flags = (
        (_QR if message.response else 0)
        | message.opcode << 11
        | (_AA if message.authoritative else 0)
        | (_TC if message.truncated else 0)
        | (_RD if message.recursion_desired else 0)
        | (_RA if message.recursion_available else 0)
        | (_CD if message.checking_disabled else 0)
        | message.rcode & 15
    )
    answer, authority, additional = message.answer, message.authority, message.additional
    out = bytearray(
        _HEADER.pack(message.id, flags, len(message.questions), len(answer), len(authority), len(additional))
    )
    #: The pointer to each name that was written.
    pointers: dict[Name, bytes] = {}
    write_name = _write_name if compress else _write_whole_name
    for question in message.questions:
        write_name(out, question.name, pointers)
        out += _TWO.pack(question.type, question.class_)
    for record in answer + authority + additional:
        pointer = pointers.get(record.name)
        if pointer is None:
            write_name(out, record.name, pointers)
        else:
            out += pointer
        data = record.data
        if len(data) == 1 and type(data[0]) is bytes:
            out += RECORD_FIELDS.pack(record.type, record.class_, record.ttl, len(data[0]))
            out += data[0]
            continue
        out += RECORD_FIELDS.pack(record.type, record.class_, record.ttl, 0)
        start = len(out)
        for part in data:
            if isinstance(part, bytes):
                out += part
            else:
                # RFC 2782 forbids a compressed target, but pointers to it are allowed.
                write_name(out, part, pointers, record.type == SRV)
        _ONE.pack_into(out, start - 2, len(out) - start)
    return bytes(out)


def encode_question(question: Question) -> bytes:
    """Encode a question by itself."""
    return encode(Message(questions=[question]))[HEADER_BYTES:]


def _write_name(out: bytearray, name: Name, pointers: dict[Name, bytes], whole: bool = False) -> None:
    """Append a name to C{out}, with a pointer for a known suffix unless C{whole} is set. Record new suffixes."""
    while name:
        pointer = pointers.get(name)
        if pointer is not None:
            if whole:
                break
            out += pointer
            return
        if len(out) <= _POINTER_MAX:
            pointers[name] = _ONE.pack(0xC000 | len(out))
        out.append(len(name[0]))
        out += name[0]
        name = name[1:]
    _write_whole_name(out, name, pointers)


def _write_whole_name(out: bytearray, name: Name, pointers: dict[Name, bytes], whole: bool = True) -> None:
    """L{_write_name} without compression."""
    for label in name:
        out.append(len(label))
        out += label
    out.append(0)
