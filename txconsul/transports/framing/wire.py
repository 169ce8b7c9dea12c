"""
The format of streams and packets on a connection.

Source: docs/internals/wire/gossip.md, section 8.
"""

from __future__ import annotations

from ipaddress import IPv6Address, ip_address
from struct import Struct

#: A host and a port.
Address = tuple[str, int]

#: The first bytes of a connection: the format, its version, and what follows.
STREAM, PACKETS = b"txg1S", b"txg1P"
#: The listening address of the sender, after L{PACKETS}.
SENDER = Struct("!16sH")
#: Before each packet: its length, and the microseconds that it has waited at the sender.
PACKET_HEADER = Struct("!HI")
#: The receiver sends this for each packet.
CONFIRMATION = b"\x06"
#: As for UDP over IPv4.
PACKET_BYTES_MAX = 65507


def encode_sender(address: Address) -> bytes:
    """Encode a listening address. An empty host is the wildcard."""
    host = ip_address(address[0].partition("%")[0] or "::")
    return SENDER.pack(host.packed if host.version == 6 else b"\0" * 10 + b"\xff\xff" + host.packed, address[1])


def decode_sender(data: bytes) -> Address:
    """
    Decode a listening address. The host is empty for a wildcard.

    >>> [decode_sender(encode_sender((host, 8301)))[0] for host in ("10.0.0.1", "fe80::1%eth0", "0.0.0.0", "::")]
    ['10.0.0.1', 'fe80::1', '', '']
    """
    packed, port = SENDER.unpack(data)
    host = IPv6Address(packed).ipv4_mapped or IPv6Address(packed)
    return "" if host.is_unspecified else str(host), port


def encode_packet(data: bytes, waited: float) -> bytes:
    """@param waited: seconds."""
    return PACKET_HEADER.pack(len(data), min(int(waited * 1e6), 0xFFFFFFFF)) + data
