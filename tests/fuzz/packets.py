"""Targets for gossip and DNS."""

from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from itertools import islice
from random import Random

from tests.api.dns.fuzzing import Edge, questions
from tests.fuzz.target import SEPARATOR, Target, choice_and_rest, words_of
from tests.swim import fuzzing
from txconsul.api.dns import message
from txconsul.basics.steps import finish
from txconsul.swim.messages import BadGossip, SwimMessageKind, read_message, write_message
from txconsul.swim.packet import Wrapping, with_compression, with_label
from txconsul.swim.stream import StreamReader, write_stream

_PLAIN = Wrapping(entropy=bytes)
#: How the bytes are sent: as they are to a pool without keys or with keys, or encrypted, or also compressed.
_OPEN, _RAW, _ENCRYPTED, _COMPRESSED = _WAYS = range(4)


def _read_packets(data: bytes) -> None:
    """Send packets to a new member of a pool."""
    way, data = choice_and_rest(data, len(_WAYS))
    member = fuzzing.Target(Random(1), secret=way != _OPEN)
    if len(data) % 16 == 0:  # the many responses take long
        member.ask()
    for packet in data.split(SEPARATOR, 8):
        messages = []
        with suppress(BadGossip):
            messages = _PLAIN.open(packet).messages
        for one in messages:
            assert read_message(write_message(one)) == one, "the round trip changes a message"
        if way >= _ENCRYPTED:
            packet = member.wrapping.seal(with_compression(packet) if way == _COMPRESSED else packet, checksum=True)
        member.packet(packet)
    member.network.clock.pump([0.1, 1])


def _packet_seeds() -> Iterator[bytes]:
    for way in _WAYS:
        attacker = fuzzing.Target(Random(way), secret=way == _RAW).attacker
        packets = [attacker.packet() for _ in range(5 if way == _RAW else 50)]
        yield from (bytes([way]) + packet for packet in packets if len(packet) < 500)


def _read_stream(data: bytes) -> None:
    """Send a stream to a new member of a pool."""
    way, data = choice_and_rest(data, len(_WAYS))
    found = None
    with suppress(BadGossip):
        found = finish(StreamReader(_PLAIN).feed(data))
    if found is not None:
        encoded = finish(write_stream(found, _PLAIN, compress=way == _COMPRESSED))
        assert finish(StreamReader(_PLAIN).feed(encoded)) == found, "the round trip changes a message"
    member = fuzzing.Target(Random(1), secret=way != _OPEN)
    if way >= _ENCRYPTED:
        data = with_compression(data) if way == _COMPRESSED else data
        head = bytes([SwimMessageKind.ENCRYPT]) + member.wrapping.encrypted_size(len(data)).to_bytes(4)
        data = with_label(member.label, head + member.wrapping.encrypt(data, head + member.label))
    member.say(data)
    member.network.clock.pump([0.1, 1])


def _stream_seeds() -> Iterator[bytes]:
    for way in _WAYS:
        attacker = fuzzing.Target(Random(way), secret=way == _RAW).attacker
        streams = [attacker.stream() for _ in range(5 if way == _RAW else 25)]
        yield from (bytes([way]) + stream for stream in streams if len(stream) < 1000)


@cache
def _edge() -> Edge:
    return Edge()


def _read_dns(data: bytes) -> None:
    """Decode a message, and send it to a DNS server over UDP and TCP."""
    message.trim_cut_response(data)
    found = None
    with suppress(message.Malformed):
        found = message.decode(data)
        if edns := found.edns():
            edns.subnet()
    if found is not None:
        for compress in (True, False):
            assert message.decode(message.encode(found, compress)) == found, "the round trip changes a message"
    _edge().try_packet(data, Random(len(data)))


def _dns_seeds() -> list[bytes]:
    asked = list(islice(questions(Random(1)), 60))
    return asked + [answer for question in asked[:20] for answer in _edge().ask_udp(question) if len(answer) < 600]


_MESSAGES = ("swim/messages.py", "swim/lzw.py", "swim/keyring.py", "serf/messages.py", "serf/tags.py")
TARGETS = {
    "gossip-packets": Target(
        _read_packets, _packet_seeds, (*_MESSAGES, "swim/packet.py", "swim/node.py", "serf/node.py", "serf/*quer*.py")
    ),
    "gossip-streams": Target(_read_stream, _stream_seeds, (*_MESSAGES, "swim/stream.py", "swim/membership_state.py")),
    "dns": Target(
        _read_dns,
        _dns_seeds,
        (
            "api/dns/message.py",
            "api/dns/queries.py",
            "language/dns_names.py",
            "api/dns/truncation.py",
            "api/dns/server.py",
        ),
        words=tuple(bytes([len(word)]) + word for word in words_of("dc peer ap ns sg port node addr _udp dc1 query")),
    ),
}
