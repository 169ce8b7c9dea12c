"""
Truncation of responses to the size limits of UDP, with or without EDNS, and of TCP.

Source: Consul's page on DNS, on C{udp_answer_limit} and C{enable_truncate}; RFC 1035 4.2.1 and RFC 6891 6.2.5 on sizes.

Consul measures a small UDP response without compression, and subtracts the 8 bytes of the UDP header. In a truncated
response, it keeps one additional record for each target of an SRV record, and drops the OPT record. Here, the OPT
record is dropped only if an answer would not fit otherwise. A CNAME chain does not count against the limit of records,
and the TC flag is always set if the chain with one record at its end does not fit.
"""

from __future__ import annotations

from typing import NamedTuple

from txconsul.api.dns.message import CNAME, OPT, OPT_BYTES, SRV, Message, ResourceRecord, encode
from txconsul.language.dns_names import Name, lower_name

#: The size limit of UDP without EDNS.
SMALL_UDP_BYTES = 512
#: The size limit of UDP, without the headers of IP and UDP.
UDP_BYTES_MAX = 65535 - 68
#: The size limit of TCP; Consul leaves 12 bytes of the possible 65535.
TCP_BYTES_MAX = 65523
#: The upper limit of C{udp_answer_limit}.
SMALL_UDP_ANSWERS_MAX = 8
#: More records do not fit into 64 KiB.
TCP_ANSWERS_MAX, TCP_SRV_ANSWERS_MAX = 4096, 1024
_UDP_HEADER = 8
#: The size of an A record with a compressed name.
_RECORD_BYTES_MIN = 16
#: Tries to find the number of answers that fit from their average size.
_ESTIMATES_MAX = 6


class Room(NamedTuple):
    """
    When to stop collecting answers. There must be more than fit, so that truncation is noticed.

    @ivar answers: this many are enough.
    @ivar size: so are answers with more bytes than this.
    """

    answers: int
    size: int


def udp_size(size: int | None) -> int:
    """
    The size limit of a UDP response.

    @param size: the client's limit from EDNS; None without EDNS.
    """
    return min(max(size or 0, SMALL_UDP_BYTES), UDP_BYTES_MAX)


def room_for_answers(udp: bool, size: int | None, answer_limit: int, kind: int) -> Room:
    """
    How many answers are worth collecting.

    @param size: the client's limit from EDNS; None without EDNS.
    @param answer_limit: the number of records in a response without EDNS.
    @param kind: the query type.
    """
    if not udp:
        return Room(1 + _tcp_answers_max(kind), TCP_BYTES_MAX)
    bytes_max = udp_size(size)
    if bytes_max == SMALL_UDP_BYTES:
        return Room(1 + min(SMALL_UDP_ANSWERS_MAX, answer_limit), TCP_BYTES_MAX)
    return Room(1 + bytes_max // _RECORD_BYTES_MIN, bytes_max)


def _tcp_answers_max(kind: int) -> int:
    return TCP_SRV_ANSWERS_MAX if kind == SRV else TCP_ANSWERS_MAX


class _Trimmer:
    """Removes answers from a message until it fits."""

    def __init__(self, message: Message, compress: bool) -> None:
        self._message = message
        self._compress = compress
        self._all = message.answer
        self._opt = [record for record in message.additional if record.type == OPT]
        self._glue: dict[Name, ResourceRecord] = {}
        for record in message.additional:
            if record.type != OPT:
                self._glue.setdefault(lower_name(record.name), record)

    def keep(self, count: int) -> None:
        """Keep the first answers, with their additional records."""
        message = self._message
        message.answer = self._all[:count]
        message.additional = self._needed_glue() + self._opt

    def _needed_glue(self) -> list[ResourceRecord]:
        records: list[ResourceRecord] = []
        seen: set[Name] = set()
        for record in self._message.answer:
            if record.type != SRV:
                continue
            target: Name = lower_name(record.data[1])  # type: ignore[arg-type]
            while target not in seen:
                seen.add(target)
                glue = self._glue.get(target)
                if glue is not None:
                    records.append(glue)
                    if glue.type == CNAME:
                        target = lower_name(glue.data[0])  # type: ignore[arg-type]
        return records

    def fit(self, size: int, bytes_max: int) -> bytes:
        """
        Keep as many answers as fit, but at least one, and encode the message.

        @param size: the limit without the OPT record.
        @param bytes_max: the limit with it; the OPT record is dropped if it does not fit.
        """
        size += sum([OPT_BYTES + len(record.data[0]) for record in self._opt])
        low, high = 1, len(self._message.answer)
        count, encodings = high, {}
        while low < high:
            encoded = encodings[count] = self._encode(count)
            low, high = (count, high) if len(encoded) <= size else (low, count - 1)
            # Answers mostly have similar sizes, so an estimate is near. If they do not, bisect.
            estimate = count * size // len(encoded) if len(encodings) < _ESTIMATES_MAX else (low + high + 1) // 2
            count = min(max(estimate, low + 1), high)
        self.keep(low)
        encoded = encodings.get(low) or self._encode(low)
        if len(encoded) > bytes_max:
            self._opt = []
            return self._encode(low)
        return encoded

    def _encode(self, count: int) -> bytes:
        self.keep(count)
        return encode(self._message, self._compress)


def encode_for_udp(message: Message, compress: bool, size: int | None, answer_limit: int, truncate: bool) -> bytes:
    """
    Encode a response for UDP.

    @param message: the complete response; it is modified.
    @param size: the client's limit from EDNS; None without EDNS.
    @param answer_limit: the number of records in a response without EDNS.
    @param truncate: set the TC flag if records were removed.
    """
    bytes_max = udp_size(size)
    measure_compressed = compress
    original_count = len(message.answer)
    cname_count = sum([record.type == CNAME for record in message.answer])
    limit = min(SMALL_UDP_ANSWERS_MAX, answer_limit) + cname_count
    if bytes_max == SMALL_UDP_BYTES and original_count > limit:
        _Trimmer(message, compress).keep(limit)
        measure_compressed = compress and cname_count > 0
    encoded = encode(message, measure_compressed)
    payload_bytes_max = bytes_max - _UDP_HEADER
    if len(message.answer) > 1 and len(encoded) > payload_bytes_max:
        message.authority = []
        encoded = _Trimmer(message, measure_compressed).fit(payload_bytes_max, bytes_max)
    message.truncated = len(message.answer) < original_count and (truncate or 0 < len(message.answer) <= cname_count)
    if measure_compressed is not compress or message.truncated:
        encoded = encode(message, compress)
    return encoded if len(encoded) <= bytes_max else _encode_oversized(message, compress, bytes_max)


def encode_for_tcp(message: Message, compress: bool, truncate: bool) -> bytes:
    """Encode a response for TCP, without the length before it; see L{encode_for_udp}."""
    original_count = len(message.answer)
    del message.answer[_tcp_answers_max(message.questions[0].type) :]
    encoded = encode(message, compress)
    if len(message.answer) > 1 and len(encoded) > TCP_BYTES_MAX:
        message.authority = []
        encoded = _Trimmer(message, compress).fit(TCP_BYTES_MAX, TCP_BYTES_MAX)
        if truncate and len(message.answer) < original_count:
            message.truncated = True
            encoded = encode(message, compress)
    return encoded if len(encoded) <= TCP_BYTES_MAX else _encode_oversized(message, compress, TCP_BYTES_MAX)


def _encode_oversized(message: Message, compress: bool, bytes_max: int) -> bytes:
    """
    Encode a message whose single answer does not fit: remove additional records, then all records, with the TC flag.
    """
    opt_records = [record for record in message.additional if record.type == OPT]
    other_records = [record for record in message.additional if record.type != OPT]
    while other_records:
        has_cname = any(record.type == CNAME for record in other_records)
        other_records = [] if has_cname else other_records[: len(other_records) // 2]
        message.additional = other_records + opt_records
        encoded = encode(message, compress)
        if len(encoded) <= bytes_max:
            return encoded
    message.answer, message.authority, message.truncated = [], [], True
    return encode(message, compress)
