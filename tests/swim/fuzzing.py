"""
Fuzz a gossip pool: send packets and streams with errors in their fields, lengths and layers. They are encrypted with
the pool's own keys, so that they reach every decoder.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from inspect import isgeneratorfunction
from random import Random
from typing import Any
from unittest.mock import patch

from msgspec.structs import replace
from twisted.internet.defer import Deferred, fail, succeed
from twisted.internet.error import ConnectionRefusedError
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport

from tests.swim.hostile import PEERS, TARGET, VSN, Attacker
from txconsul.basics.steps import finish
from txconsul.gossip.pool import GossipPool
from txconsul.serf import keyring_queries, queries, query, swim_delegate
from txconsul.serf import node as serf_node
from txconsul.serf.messages import BadSerfMessage, Query, read_any
from txconsul.serf.settings import MessageTooLarge, Settings
from txconsul.swim import packet, stream
from txconsul.swim.keyring import Keyring
from txconsul.swim.messages import Ack, BadGossip, MemberState, NodeState, Ping, User, write_message
from txconsul.swim.packet import Wrapping
from txconsul.swim.stream import PushPull, StreamReader, write_stream
from txconsul.swim.timing import LAN

LABEL, KEY, OTHER_KEY = b"pool", bytes(range(16)), bytes(range(32))
#: Virtual seconds between two packets.
PAUSE = 0.01
#: One of this many attacks is a stream.
STREAMS = 16
#: The timing of a LAN, with more frequent probes. Otherwise the coordinates in their responses would hardly be decoded.
TIMING = replace(LAN, probe_interval=10 * PAUSE, probe_timeout=5 * PAUSE)
#: After this many packets, the target sends a query for the pool's keys.
ASKING = 1000

#: The counted functions, by what they decode.
_DECODERS: tuple[tuple[str, Any, str], ...] = (
    ("packet", Wrapping, "open"),
    ("key", Keyring, "open"),
    ("compression", packet, "decompress_in_pieces"),
    ("compound", packet, "parts"),
    ("message", packet, "read_message"),
    ("serf message", serf_node, "read_any"),
    ("serf relay", serf_node, "read_relay"),
    ("serf state", swim_delegate, "read"),
    ("tags", serf_node, "read_tags"),
    ("coordinate", serf_node, "read_coordinate"),
    ("conflict answer", queries, "read"),
    ("query filter", query, "_matches_filter"),
    ("key message", keyring_queries, "read"),
    ("stream", StreamReader, "feed"),
    ("stream record", stream, "read_record"),
    ("stream compression", stream, "decompress_in_pieces"),
)


@contextmanager
def census() -> Iterator[Counter[str]]:
    """Count for each decoder how often it was called and how often it refused its input."""
    counts: Counter[str] = Counter()

    def counting(name: str, decode: Callable[..., Any]) -> Callable[..., Any]:
        def counted(*given: Any) -> Any:
            counts[name] += 1
            try:
                found = decode(*given)
            except Exception:
                counts[f"{name}: refused"] += 1
                raise
            if name.endswith("message"):
                counts[f"{name}: {type(found).__name__}"] += 1
            return found

        def counted_steps(*given: Any) -> Any:
            counts[name] += 1
            try:
                return (yield from decode(*given))
            except Exception:
                counts[f"{name}: refused"] += 1
                raise

        return counted_steps if isgeneratorfunction(decode) else counted

    with ExitStack() as patches:
        for name, place, attribute in _DECODERS:
            patches.enter_context(patch.object(place, attribute, counting(name, getattr(place, attribute))))
        yield counts


class _Network:
    """A network that sends nothing. Packets and streams are inspected, and may get a response."""

    def __init__(self, sent: Callable[[bytes], object], answered: Callable[[], bytes | None]) -> None:
        """@param answered: returns the response to a stream; None if the port is closed."""
        self.clock = Clock()
        self.factory: Any = None
        self._sent = sent
        self._answered = answered

    def listen(self, description: str, factory: Any) -> Deferred[Any]:
        self.factory = factory
        return succeed(self)

    def datagrams(self, description: str, receiver: Any) -> Deferred[Any]:
        receiver.makeConnection(self)
        return succeed(self)

    def connect(self, description: str, factory: Any) -> Deferred[Any]:
        answer = self._answered()
        if answer is None:
            return fail(ConnectionRefusedError())
        protocol = factory.buildProtocol(None)
        protocol.makeConnection(StringTransport())
        self.clock.callLater(PAUSE / 2, lambda: (protocol.dataReceived(answer), protocol.connectionLost()))
        return succeed(protocol)

    def getHost(self) -> Any:
        return self

    port = 7946

    def write(self, data: bytes, address: tuple[str, int]) -> None:
        """As a socket, it refuses invalid addresses."""
        if address[1] == 0 or ":" in address[0]:
            raise OSError(22, "Invalid argument")
        self._sent(data)

    def stopListening(self) -> None:
        """See L{IListeningPort}."""


class Target:
    """
    A node and its pool: eight members that respond to pings, but to nothing else.

    @ivar packets: the number of sent packets.
    """

    def __init__(self, random: Random, *, secret: bool) -> None:
        """@param secret: the pool has a label and a key; otherwise neither."""
        self.random = random
        self.network = _Network(self._sent, self._answered)
        self.label, keys = (LABEL, [KEY, OTHER_KEY]) if secret else (b"", [])
        self.attacker = Attacker(random, self.label, keys, lambda: self.pool.core.l_times())
        self.wrapping = Wrapping(self.label, Keyring(keys) if keys else None, entropy=random.randbytes)
        self.pool = GossipPool(
            self.network,
            TARGET,
            settings=Settings(timing=TIMING),
            host="10.0.0.9",
            tags={"role": "web"},
            keyring=Keyring(keys) if keys else None,
            label=self.label,
            random=Random(random.random()),
            entropy=random.randbytes,
        )
        self.packets = 0
        self._replies: list[bytes] = []
        self.pool.open()
        nodes = [
            NodeState(addr=bytes([10, 0, 0, number]), incarnation=1, name=name, port=7946, vsn=VSN)
            for number, name in enumerate(PEERS)
        ]
        self.say(finish(write_stream(PushPull(True, nodes, b""), self.wrapping, compress=False)))

    def ask(self) -> None:
        """The target asks all members for their keys."""
        self.pool.change_keys("list").addErrback(lambda failure: failure.trap(MessageTooLarge))

    def _answered(self) -> bytes | None:
        return self.attacker.stream() if self.random.random() < 0.7 else None

    def _sent(self, data: bytes) -> None:
        self.packets += 1
        if self.random.random() < 0.1:  # lost
            return
        try:
            opened = self.wrapping.open(data)
        except BadGossip:  # an attack made it use another key
            return
        for message in opened.messages:
            if isinstance(message, User):
                self._overhear(message.payload)
            elif isinstance(message, Ping) and self._speaks(message.node):
                self.attacker.asked.append(message.seq_no)
                ack = Ack(seq_no=message.seq_no)
                self._replies.append(
                    self.attacker.ack(message.seq_no) if self.random.random() < 0.8 else write_message(ack)
                )

    def _speaks(self, name: str) -> bool:
        """
        A member with invalid versions does not respond until it is removed: while it is there, no state exchange is
        accepted.
        """
        member = self.pool.core.swim.members.get(name)
        return member is None or member.vsn == VSN

    def _overhear(self, raw: bytes) -> None:
        """The attacker answers the target's requests."""
        try:
            said = read_any(raw)
        except BadSerfMessage:
            return
        if isinstance(said, Query) and said.source_node == TARGET and said not in self.attacker.queries:
            self._replies += self.attacker.answers(said)

    def packet(self, data: bytes) -> None:
        """Deliver a datagram, and advance the time a little."""
        self.pool._protocol.datagramReceived(data, ("10.0.0.1", 7946))
        self.network.clock.advance(PAUSE)
        replies, self._replies = self._replies, []
        for reply in replies:
            self.pool._protocol.datagramReceived(self.wrapping.seal(reply), ("10.0.0.2", 7946))

    def say(self, data: bytes) -> bytes:
        """Open a stream and send data in pieces. @return: the response."""
        protocol = self.network.factory.buildProtocol(None)
        transport = StringTransport()
        protocol.makeConnection(transport)
        cut = self.random.randrange(len(data) + 1)
        for piece in (data[:cut], data[cut:]):
            if piece:
                protocol.dataReceived(piece)
        self.network.clock.advance(PAUSE)
        protocol.connectionLost()
        return transport.value()

    @property
    def alive(self) -> int:
        """Return the number of members that the target considers alive."""
        return sum(1 for one in self.pool.core.swim.members if one.state is MemberState.ALIVE)


def attack(targets: list[Target], packets: int) -> None:
    """
    Send this many packets and streams to the targets in turn.

    @raise Exception: any exception of the target, with the number and the bytes in a note.
    """
    for number in range(packets):
        target = targets[number % len(targets)]
        is_stream = number % STREAMS == STREAMS - 1 or number % STREAMS == 0
        data = target.attacker.stream() if is_stream else target.attacker.packet()
        try:
            (target.say if is_stream else target.packet)(data)
        except Exception as error:
            error.add_note(f"{'stream' if is_stream else 'packet'} {number}: {data[:3000].hex()}")
            raise
        if number // len(targets) % ASKING == 0:
            target.ask()
