"""
Fuzz a server port: calls, frames of yamux and txconsul, snapshots, subscriptions and Raft messages with errors in their
values, lengths and order are sent to a whole in-memory server.
"""

import struct
from collections import Counter, deque
from collections.abc import Callable
from random import Random
from typing import Any

import msgspec
from h2.config import H2Configuration
from h2.connection import H2Connection
from twisted.internet.error import ConnectionRefusedError
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.logger import LogLevel, globalLogPublisher

from txconsul.api.rpc.bodies import TYPED_MARK
from txconsul.api.rpc.methods import SERVED
from txconsul.api.rpc.result_chunks import NO_CHUNKS
from txconsul.api.rpc.subscribe_events import MESSAGES
from txconsul.raft.messages import AppendEntries, InstallSnapshot, Message, RequestPreVote, RequestVote, TimeoutNow
from txconsul.records.codec.gomsgpack import pack
from txconsul.records.field_declarations import Kind, fields_of
from txconsul.records.query import QueryOptions
from txconsul.records.raft.log import Configuration, Entry
from txconsul.records.raft.log import Server as RaftServer
from txconsul.rpc import frames
from txconsul.rpc.call import request
from txconsul.rpc.raft.decoding import (
    RaftHeader,
)
from txconsul.rpc.raft.encoding import RequestEncoder
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.testing import MemoryCluster

#: Invalid values for fields.
_VALUES: tuple[Any, ...] = (
    None,
    True,
    0,
    1,
    -1,
    255,
    1 << 31,
    (1 << 63) - 1,
    (1 << 64) - 1,
    -(1 << 63),
    0.5,
    float("nan"),
    float("inf"),
    "",
    "a",
    "dc1",
    "dc9",
    "server1",
    b"\xff\xfe",
    "x" * 5000,
    [],
    {},
    [[]],
    {"": {}},
    [None] * 50,
    "10s",
    b"\x01" * 15,
)
#: Keys of Consul's requests.
_KEYS = """
    Datacenter Token AllowStale RequireConsistent MinQueryIndex MaxQueryTime MaxStaleDuration Filter Near Node
    ID Address Service Check Checks TaggedAddresses NodeMeta ServiceName ServiceTags Connect Source Key Keys
    Separator DirEnt Op Session SessionID LockDelay TTL Behavior Index Flags Value Ops KV CAS Query
    QueryIDOrName Name Template Limit State CheckID ServiceID Status Coord Vec Config Payload Term
""".split()  # noqa: SIM905
_METHODS = sorted(SERVED)
_SYN, _FIN, _RST = 1, 4, 8
_LINGERING = 50
_SUBSCRIBE = "/subscribe.StateChangeSubscription/Subscribe"
_PEER = RaftHeader("9a0b3e55-0000-4000-8000-000000000009", "10.0.0.9:8300")


class _Attacker(Protocol):
    """Records whether the connection was closed."""

    lost = False

    def connectionLost(self, reason: Any = connectionDone) -> None:
        """See L{Protocol}."""
        self.lost = True


class Target:
    """
    A server under attack.

    @ivar kinds: by name, functions that return the bytes of a connection.
    @ivar counts: the number of attacks by kind, and how often they ended the connection.
    @ivar faults: the server's logged exceptions.
    """

    def __init__(self, random: Random) -> None:
        self.random = random
        self.counts: Counter[str] = Counter()
        self.faults: list[str] = []
        #: Connections that stay open for a while; fewer than the limit for one address.
        self._lingering: deque[Any] = deque()
        self.log_lines = 0
        self.cluster = MemoryCluster(seed=random.randrange(1 << 30)).start()
        self.cluster["server1"].ask("PUT", "/v1/kv/honest", b"1")
        self._encoder = RequestEncoder(_PEER)
        self.kinds: dict[str, Callable[[], bytes]] = {
            "calls": lambda: b"\x00" + self._calls(),
            "streams": lambda: b"\x04" + self._streams(),
            "frames": lambda: bytes([FirstByte.FRAMES]) + self._frames(),
            "snapshot": lambda: b"\x05" + self._map() + random.randbytes(random.randrange(40)),
            "gRPC": lambda: b"\x08" + self._subscriptions(),
            "raft": lambda: b"\x01" + self._raft(),
        }

    # ---- the sent data ----

    def _map(self, depth: int = 2) -> bytes:
        """Return the body of a request, or something similar."""
        random = self.random
        fields = {}
        for _ in range(random.randrange(8)):
            deep = depth and random.random() < 0.3
            fields[random.choice(_KEYS)] = self._nested(depth - 1) if deep else random.choice(_VALUES)
        return pack(fields)

    def _nested(self, depth: int) -> Any:
        random = self.random
        inner = {random.choice(_KEYS): random.choice(_VALUES) for _ in range(random.randrange(5))}
        if depth and random.random() < 0.5:
            inner[random.choice(_KEYS)] = self._nested(depth - 1)
        return [inner] * random.randrange(3) if random.random() < 0.3 else inner

    def _call(self) -> bytes:
        random = self.random
        number = random.choice((1, 2, 0, (1 << 64) - 1))
        return self._damaged(request(number, random.choice(_METHODS), self._map()), 0.2)

    def _calls(self) -> bytes:
        return b"".join(self._call() for _ in range(self.random.randrange(1, 6)))

    def _streams(self) -> bytes:
        """Return frames, most of which are valid."""
        random, sent, ids = self.random, [], [1]
        sent.append(struct.pack(">BBHII", 0, 1, _SYN, 1, 0))
        for _ in range(random.randrange(1, 30)):
            kind, flags, id, length, data = 1, 0, random.choice(ids), 0, b""
            match random.choices(range(7), (8, 10, 4, 2, 2, 1, 1))[0]:
                case 0:
                    flags, id = _SYN, ids[-1] + 2
                    ids.append(id)
                case 1:
                    kind, data = 0, self._calls()
                    length = len(data)
                case 2:
                    length = random.choice((1, 1000, 1 << 18))
                case 3:
                    flags = _FIN
                case 4:
                    flags = _RST
                case 5:
                    kind, flags, id, length = 2, _SYN, 0, random.getrandbits(32)
                case 6 if random.random() < 0.3:
                    kind, flags, id, length = (random.choice((0, 1, 2, 3, 4, 255, 1 << 18)) for _ in range(4))
                    kind, flags = kind & 7, flags & 15
            sent.append(struct.pack(">BBHII", 0, kind, flags, id, length) + data)
        return self._damaged(b"".join(sent), 0.1)

    def _frames(self) -> bytes:
        """Return the frames of a txconsul agent, most of which are calls."""
        random, sent = self.random, []
        for number in range(1, random.randrange(2, 20)):
            kind, payload = frames.CALL, b""
            if random.random() < 0.8:
                method = random.choice(_METHODS)
                body = self._typed_body(method) if random.random() < 0.8 else self._map()
                payload = b"%b %b" % (method.encode(), self._damaged(body, 0.1))
            else:
                kind = random.choices((frames.CANCEL, frames.MORE, frames.PING, random.randrange(12)), (4, 2, 2, 1))[0]
                number = random.randrange(number + 1)
            sent.append(frames.HEADER.pack(kind, number, len(payload)) + payload)
        return self._damaged(b"".join(sent), 0.1)

    def _typed_body(self, method: str) -> bytes:
        """Return a token, a validator, and some fields of a method's request."""
        random = self.random
        validator = random.choice((b"", NO_CHUNKS, NO_CHUNKS + random.randbytes(random.choice((3, 20, 40)))))
        record = self._fields(SERVED[method].request.record)
        if random.random() < 0.5:
            record["Options"] = self._fields(QueryOptions)
        return TYPED_MARK + msgspec.msgpack.encode((b"", validator, record))

    def _fields(self, record: Any) -> dict[str, Any]:
        return {
            field.wire: self._fields(field.shape.of) if field.shape.kind is Kind.RECORD else self.random.choice(_VALUES)
            for field in fields_of(record)
            if self.random.random() < 0.2
        }

    def _subscriptions(self) -> bytes:
        """Return gRPC calls, and other HTTP/2 frames."""
        random = self.random
        client = H2Connection(H2Configuration(client_side=True, header_encoding=None, validate_outbound_headers=False))
        client.initiate_connection()
        sent = [client.data_to_send()]
        for number in range(1, 2 * random.randrange(2, 8), 2):
            path = random.choice((_SUBSCRIBE, _SUBSCRIBE, "/nope", ""))
            client.send_headers(
                number, [(":method", "POST"), (":scheme", "http"), (":authority", "a"), (":path", path)]
            )
            asked = MESSAGES["SubscribeRequest"](
                Topic=random.choice((0, 1, 2, 3, 9)),
                Key=random.choice(("consul", "web", "", "x" * 3000)),
                Index=random.choice((0, 1, 1 << 40, (1 << 64) - 1)),
                Datacenter=random.choice(("", "dc1", "dc9")),
                WildcardSubject=random.random() < 0.2,
            )
            body = self._damaged(asked.SerializeToString(), 0.3)
            client.send_data(number, self._damaged(b"\0" + struct.pack(">I", len(body)) + body, 0.1))
            if random.random() < 0.7:
                client.end_stream(number)
            if random.random() < 0.2:
                client.reset_stream(number)
            sent.append(self._damaged(client.data_to_send(), 0.05))
            if random.random() < 0.1:
                size = random.randrange(20)
                kind, flags, id = random.randrange(12), random.randrange(256), random.randrange(9)
                sent.append(size.to_bytes(3, "big") + struct.pack(">BBI", kind, flags, id) + random.randbytes(size))
        return b"".join(sent)

    def _number(self) -> int:
        return self.random.choice((0, 1, 2, 3, 5, 20, 1 << 20, 1 << 32, (1 << 63) - 1, (1 << 64) - 1))

    def _raft(self) -> bytes:
        return b"".join(
            self._damaged(self._encoder.encode(self.raft_message()), 0.2) for _ in range(self.random.randrange(1, 5))
        )

    def raft_message(self) -> Message:
        """Return a request of Raft with numbers at their limits."""
        number, random = self._number, self.random
        entries = tuple(
            Entry(index=number(), term=number(), type=random.randrange(7), data=random.randbytes(random.randrange(30)))
            for _ in range(random.randrange(3))
        )
        servers = (RaftServer(id=_PEER.id, address=_PEER.address),) * random.randrange(3)
        return random.choice(
            (
                AppendEntries(number(), _PEER.address, number(), number(), number(), entries),
                RequestVote(number(), _PEER.address, number(), number(), random.random() < 0.5),
                RequestPreVote(number(), number(), number()),
                TimeoutNow(number()),
                InstallSnapshot(
                    number(),
                    _PEER.address,
                    number(),
                    number(),
                    Configuration(servers=servers),
                    number(),
                    random.choice((0, 5, 1 << 40)),
                ),
            )
        )

    def _damaged(self, data: bytes, share: float) -> bytes:
        """Return the data with an error, in this share of all cases."""
        random = self.random
        if random.random() >= share or not data:
            return data
        at = random.randrange(len(data))
        match random.randrange(4):
            case 0:
                return data[:at]
            case 1:
                return data[:at] + bytes([random.randrange(256)]) + data[at + 1 :]
            case 2:
                return data[:at] + random.randbytes(random.randrange(1, 9)) + data[at:]
        return data[:at] + data[at + random.randrange(1, 9) :]

    # ---- the attack ----

    def attack(self, connections: int, raft: bool) -> None:
        """
        Open this many connections, some at the same time. Valid requests in between must succeed.

        @param raft: also send Raft messages: a Raft peer can take over the server, which then stops sometimes.
        """
        kinds = [name for name in self.kinds if raft or name != "raft"]
        globalLogPublisher.addObserver(self._logged)
        try:
            for number in range(connections):
                kind = self.random.choice(kinds)
                self.send(kind, self.kinds[kind]())
                if number % 20 == 19:
                    self.probe()
        finally:
            globalLogPublisher.removeObserver(self._logged)

    def send(self, kind: str, data: bytes) -> None:
        """Open a connection, and send data in two pieces."""
        attacker = _Attacker()
        factory: Any = Factory.forProtocol(lambda: attacker)  # type: ignore[arg-type]
        factory.noisy = False
        cluster = self.cluster
        try:
            cluster.result(cluster.client.connect("tcp:10.0.0.1:8300", factory))
        except ConnectionRefusedError:
            self.probe()  # it has stopped
            return
        transport: Any = attacker.transport
        cut = self.random.randrange(len(data))
        for piece in (data[:cut], data[cut:]):
            transport.write(piece)
            cluster.advance(0.01)
        self.counts[kind] += 1
        self.counts[f"{kind}: cut off"] += attacker.lost
        if self.random.random() < 0.1:
            self._lingering.append(transport)
            if len(self._lingering) <= _LINGERING:
                return
            transport = self._lingering.popleft()
        transport.abortConnection()

    def probe(self) -> None:
        """Check that a valid request succeeds. A server that a false leader has stopped is restarted."""
        server = self.cluster["server1"]
        self.cluster.advance(0.1)
        if server.failure is None and server.leads:
            answer = server.ask("GET", "/v1/kv/honest?raw&stale")
            if answer.status not in (200, 404):  # an attacker that may write may also delete the key
                self.faults.append(f"an honest client gets {answer.status}: {answer.text}")
            return
        self.cluster.advance(10.0)
        if server.failure is None and server.leads:
            return
        self.cluster = MemoryCluster(seed=self.random.randrange(1 << 30)).start()

    def _logged(self, event: Any) -> None:
        level = event["log_level"]
        if level >= LogLevel.warn:
            self.log_lines += 1
        failure = event.get("log_failure")
        if failure is not None:
            self.faults.append(failure.getTraceback(elideFrameworkCode=True))
