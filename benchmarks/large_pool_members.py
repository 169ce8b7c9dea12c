"""
Stand-ins for the members of L{benchmarks.large_pool}. Each has a loopback address, and all share one port.

An agent receives as much as one member sends: a ping and up to 15 packets of gossip each second. The stand-ins respond
to probes and push/pulls, and refute suspicions. They make no RPC calls, and do not relay the agents' gossip.
"""

import asyncio
import os
import socket
from collections.abc import Sequence
from contextlib import closing, suppress
from ipaddress import IPv4Address
from random import Random
from uuid import UUID

from msgspec.structs import replace

from txconsul.basics.steps import finish
from txconsul.serf import messages as serf
from txconsul.serf.coordinate import ORIGIN
from txconsul.serf.tags import write_tags
from txconsul.swim import messages as swim
from txconsul.swim.broadcasts import Broadcasts
from txconsul.swim.keyring import Keyring
from txconsul.swim.messages import MemberState
from txconsul.swim.packet import Wrapping, compound, with_compression
from txconsul.swim.stream import PushPull, StreamReader, write_stream
from txconsul.swim.timing import LAN, suspicion_minimum, transmit_limit

KEY = os.urandom(32)
SERF_PORT = 8301
_ENCRYPTED, _PLAIN = Wrapping(keyring=Keyring([KEY]), entropy=os.urandom), Wrapping(entropy=os.urandom)
_PING = _ENCRYPTED.seal(swim.write_message(swim.Ping()))
_PACKETS_PER_SECOND = round(LAN.gossip_nodes / LAN.gossip_interval)
#: A ping, an error, and an ack without news of a member are shorter than this. A pool's state is longer.
_SHORT_BYTES = 260


def _bind_loopback(kind: int, port: int) -> socket.socket:
    """Make a socket that receives for all loopback addresses, and from no other interface."""
    bound = socket.socket(type=kind)
    bound.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
    bound.bind(("", port))
    bound.setblocking(False)
    return bound


async def _read_frame(reader: asyncio.StreamReader) -> bytes:
    head = await reader.readexactly(5)
    return head + await reader.readexactly(int.from_bytes(head[1:]))


async def exchange(host: str, state: bytes) -> bool:
    """Send an agent a state, and return whether it has responded with its own in time."""
    with suppress(OSError, EOFError):
        async with asyncio.timeout(LAN.stream_timeout):
            reader, writer = await asyncio.open_connection(host, SERF_PORT, limit=1 << 23)
            with closing(writer):
                writer.write(state)
                return len(await _read_frame(reader)) > _SHORT_BYTES
    return False


def drain_broadcasts(host: str, members: int) -> None:
    """Ping an agent until its acks carry no gossip. It would otherwise repeat its news of all members for minutes."""
    with _bind_loopback(socket.SOCK_DGRAM, 0) as pinger:
        pinger.settimeout(LAN.stream_timeout)
        for _ in range(members):
            for _ in range(32):
                pinger.sendto(_PING, (host, SERF_PORT))
            if max(len(pinger.recv(2048)) for _ in range(32)) < _SHORT_BYTES:
                return
    raise RuntimeError(f"the gossip of {host} does not end")


class StandIns(asyncio.DatagramProtocol):
    """
    The members of a pool.

    @ivar hosts: the addresses of the agents that receive pings and gossip.
    @ivar event_time: the time of Serf's event clock in the states.
    """

    def __init__(self, count: int, tags: dict[str, str]) -> None:
        self._listener = _bind_loopback(socket.SOCK_STREAM, 0)
        self._port = self._listener.getsockname()[1]
        self._random, self._news = Random(1), Broadcasts()
        self.hosts: list[str] = []
        self.names = [f"stand-in-{number:05}-zone-a" for number in range(count)]
        self.ids = {name: str(UUID(bytes=self._random.randbytes(16), version=4)) for name in self.names}
        self.nodes = {
            name: swim.NodeState(
                addr=(IPv4Address("127.2.0.1") + number).packed,
                incarnation=1,
                meta=write_tags({**tags, "id": self.ids[name]}),
                name=name,
                port=self._port,
                vsn=bytes([1, 5, 2, 2, 5, 4]),
            )
            for number, name in enumerate(self.names)
        }
        self._l_times = {name: number for number, name in enumerate(self.names, 1)}
        self._l_time, self.event_time = count, 100
        self._silent: set[str] = set()

    async def run(self) -> None:
        """Take part in the pool, for at most an hour."""
        packets = _bind_loopback(socket.SOCK_DGRAM, self._port)
        self._transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(lambda: self, sock=packets)
        limit = transmit_limit(LAN.retransmit_mult, len(self.nodes))
        with closing(self._transport), closing(await asyncio.start_server(self._serve, sock=self._listener)):
            for tick in range(3600 * _PACKETS_PER_SECOND):
                await asyncio.sleep(1 / _PACKETS_PER_SECOND)
                news = self._news.take(2, LAN.packet_bytes - _ENCRYPTED.overhead_bytes - 2, limit)
                for host in self.hosts:
                    if news:
                        self._transport.sendto(_ENCRYPTED.seal(compound(news)), (host, SERF_PORT))
                    if tick % _PACKETS_PER_SECOND == 0:
                        self._transport.sendto(_PING, (host, SERF_PORT))

    def encode_state(self, names: Sequence[str], *, join: bool = True, compress: bool = False) -> bytes:
        """Encode a push/pull with these members. Unlike L{write_stream}, this compresses a state of any size."""
        times = {name: self._l_times[name] for name in names}
        clocks = serf.PushPullState(event_l_time=self.event_time, l_time=self._l_time + 1, status_l_times=times)
        state = PushPull(join, [self.nodes[name] for name in names], serf.write(clocks))
        data = finish(write_stream(state, _PLAIN, compress=False))
        if compress:
            data = with_compression(data)
        head = bytes([swim.SwimMessageKind.ENCRYPT]) + _ENCRYPTED.encrypted_size(len(data)).to_bytes(4)
        return head + _ENCRYPTED.encrypt(data, head)

    async def fail(self, name: str) -> None:
        """Silence a member. Three others suspect it in turn, and the first declares it dead after the least timeout."""
        self._silent.add(name)
        incarnation, accusers = self.nodes[name].incarnation, self.names[-3:]
        await asyncio.sleep(LAN.probe_interval * (1 + self._random.expovariate(1)))
        for accuser in accusers:
            self._spread(swim.Suspect(from_=accuser, incarnation=incarnation, node=name), MemberState.SUSPECT)
            await asyncio.sleep(LAN.probe_interval)
        timeout = suspicion_minimum(LAN.suspicion_mult, len(self.nodes), LAN.probe_interval)
        await asyncio.sleep(timeout - len(accusers) * LAN.probe_interval)
        self._spread(swim.Dead(from_=accusers[0], incarnation=incarnation, node=name), MemberState.DEAD)

    async def restart(self, name: str, seconds: float) -> None:
        """Let a member leave gracefully, and come back after some seconds."""
        self._spread_intent(serf.LeaveIntent, name)
        await asyncio.sleep(seconds / 2)
        self._spread(swim.Dead(from_=name, incarnation=self.nodes[name].incarnation, node=name), MemberState.LEFT)
        await asyncio.sleep(seconds / 2)
        self._announce(self.nodes[name])
        self._spread_intent(serf.JoinIntent, name)

    def _announce(self, node: swim.NodeState) -> None:
        alive = swim.Alive(addr=node.addr, meta=node.meta, node=node.name, port=node.port, vsn=node.vsn)
        self._spread(replace(alive, incarnation=node.incarnation + 1), MemberState.ALIVE)

    def _spread(self, news: swim.Alive | swim.Suspect | swim.Dead, state: MemberState) -> None:
        self.nodes[news.node] = replace(self.nodes[news.node], incarnation=news.incarnation, state=state)
        self._news.queue(news.node, swim.write_message(news))

    def _spread_intent(self, kind: type[serf.JoinIntent | serf.LeaveIntent], name: str) -> None:
        self._l_times[name] = self._l_time = self._l_time + 1
        payload = serf.write(kind(l_time=self._l_time, node=name))
        self._news.queue(f"intent of {name}", swim.write_message(swim.User(payload=payload)))

    def datagram_received(self, data: bytes, sender: tuple[str, int]) -> None:
        for message in _ENCRYPTED.open(data).messages:
            response: swim.Message | None = None
            match message:
                case swim.Ping() | swim.IndirectPing() if message.node not in self._silent:
                    response = swim.Ack(payload=serf.write_coordinate(ORIGIN), seq_no=message.seq_no)
                case swim.IndirectPing():
                    response = swim.Nack(seq_no=message.seq_no)
                case swim.Suspect(node=name) if name in self.nodes and name not in self._silent:
                    if message.incarnation == self.nodes[name].incarnation:
                        self._announce(self.nodes[name])
            if response is not None:
                self._transport.sendto(_ENCRYPTED.seal(swim.write_message(response)), sender)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Respond to a ping or a push/pull. The agent's state is not decoded."""
        with closing(writer), suppress(OSError, EOFError):
            frame = await asyncio.wait_for(_read_frame(reader), LAN.stream_timeout)
            request = finish(StreamReader(_ENCRYPTED).feed(frame)) if len(frame) < _SHORT_BYTES else None
            if not isinstance(request, swim.Ping):
                writer.write(self.encode_state(self.names, join=False))
            elif request.node not in self._silent:
                writer.write(finish(write_stream(swim.Ack(seq_no=request.seq_no), _ENCRYPTED, compress=False)))
