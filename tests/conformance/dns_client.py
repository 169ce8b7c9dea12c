"""DNS queries with their responses as JSON. This shares no code with the server that it tests."""

import socket
import struct
from typing import Any

from tests.conformance.scenario import Result

TYPES = {"A": 1, "NS": 2, "CNAME": 5, "SOA": 6, "PTR": 12, "TXT": 16, "AAAA": 28, "SRV": 33, "OPT": 41, "ANY": 255}
TYPE_NAMES = {number: name for name, number in TYPES.items()}
CODES = dict(enumerate(("NOERROR", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED")))
TIMEOUT_SECONDS = 5


def query(address: tuple[str, int], name: str, kind: str, tcp: bool, edns: int) -> Result:
    """Ask for the records of a name. C{edns} is the size that the query announces, or 0."""
    packet = struct.pack("!6H", 0x1234, 0x0100, 1, 0, 0, bool(edns))
    packet += b"".join(bytes([len(label)]) + label.encode() for label in name.split(".") if label)
    packet += struct.pack("!xHH", TYPES.get(kind) or int(kind), 1)
    if edns:
        packet += struct.pack("!xHHIH", TYPES["OPT"], edns, 0, 0)
    with socket.socket(type=socket.SOCK_STREAM if tcp else socket.SOCK_DGRAM) as connection:
        connection.settimeout(TIMEOUT_SECONDS)
        if tcp:
            connection.connect(address)
            connection.sendall(len(packet).to_bytes(2) + packet)
            with connection.makefile("rb") as stream:
                response = stream.read(int.from_bytes(stream.read(2)))
        else:
            connection.sendto(packet, address)
            response = connection.recv(65535)
    return {**_Reader(response, 0).message(), "fits": tcp or len(response) <= (edns or 512)}


class _Reader:
    """A position in a message. Each method reads one part, and moves behind it."""

    def __init__(self, packet: bytes, position: int) -> None:
        self._packet = packet
        self._position = position

    def message(self) -> Result:
        _, flags, questions, answers, authorities, additionals = self._unpack("!6H")
        for _ in range(questions):
            self._name()
            self._take(4)
        return {
            "rcode": CODES.get(flags & 15, flags & 15),
            "authoritative": bool(flags & 0x400),
            "truncated": bool(flags & 0x200),
            "recursion_available": bool(flags & 0x80),
            "answer": [self._record() for _ in range(answers)],
            "authority": [self._record() for _ in range(authorities)],
            "additional": [self._record() for _ in range(additionals)],
        }

    def _take(self, size: int) -> bytes:
        self._position += size
        return self._packet[self._position - size : self._position]

    def _unpack(self, layout: str) -> tuple[int, ...]:
        return struct.unpack(layout, self._take(struct.calcsize(layout)))

    def _name(self) -> str:
        return b".".join(self._labels()).decode("ascii", "replace") + "."

    def _labels(self) -> list[bytes]:
        size = self._take(1)[0]
        if size >= 0xC0:
            return _Reader(self._packet, (size & 0x3F) << 8 | self._take(1)[0])._labels()
        return [self._take(size), *self._labels()] if size else []

    def _record(self) -> dict[str, Any]:
        name = self._name()
        number, record_class, ttl, size = self._unpack("!HHIH")
        kind, end = TYPE_NAMES.get(number, str(number)), self._position + size
        ttl, value = (0, {"udp": record_class}) if kind == "OPT" else (ttl, self._value(kind, size))
        self._position = end
        return {"name": name, "type": kind, "ttl": ttl, "value": value}

    def _value(self, kind: str, size: int) -> Any:
        if kind in ("A", "AAAA"):
            return socket.inet_ntop(socket.AF_INET if kind == "A" else socket.AF_INET6, self._take(size))
        if kind in ("CNAME", "NS", "PTR"):
            return self._name()
        if kind == "SRV":
            priority, weight, port = self._unpack("!3H")
            return {"priority": priority, "weight": weight, "port": port, "target": self._name()}
        if kind == "SOA":
            names = {"mname": self._name(), "rname": self._name(), "serial": "<serial>"}
            return names | dict(zip(("refresh", "retry", "expire", "minttl"), self._unpack("!4x4I"), strict=True))
        if kind == "TXT":
            texts, end = [], self._position + size
            while self._position < end:
                texts.append(self._take(self._take(1)[0]).decode(errors="replace"))
            return texts
        return self._take(size).hex()
