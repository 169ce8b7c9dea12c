"""
Simulates thousands of SWIM or Serf nodes in one process, in virtual time.

Only the protocol cores are real; packets and streams are events in a heap. A pool may start converged: then all nodes
share one L{Base<txconsul.swim.members.Base>}, and each stores only its differences.
"""

import heapq
from collections.abc import Callable, Mapping
from functools import lru_cache
from hashlib import blake2b
from random import Random
from typing import Any

from txconsul.serf.node import SerfNode
from txconsul.serf.outputs import MemberEvent, UserEventReceived
from txconsul.serf.settings import Settings
from txconsul.swim.delegate import SwimHooks
from txconsul.swim.members import Address, Base, SwimMember
from txconsul.swim.messages import ErrorMessage, MemberState, Message, SwimMessageKind, read_message
from txconsul.swim.node import SwimNode
from txconsul.swim.outputs import LogLine, MemberChanged, SendPacket, StreamRequest
from txconsul.swim.packet import parts
from txconsul.swim.stream import StreamMessage
from txconsul.swim.timing import LAN, GossipTiming

VSN = bytes.fromhex("010502020504")
#: The same messages reach many nodes; each is decoded once and cached.
_read = lru_cache(maxsize=1 << 16)(read_message)
Node = SerfNode | SwimNode
#: What an event calls, with the node if it is for one, and with its argument.
_Action = Callable[..., object]

#: When the members of a converged pool joined.
_LONG_AGO = -1e6
#: The outputs about members and events, from nodes of either layer.
_OBSERVED = (MemberChanged, LogLine, MemberEvent, UserEventReceived)


class GossipWorld:
    """
    A simulated pool.

    @ivar now: virtual seconds.
    @ivar nodes: the nodes by number, all of one layer; None for a killed one.
    @ivar packets: how many were sent.
    @ivar observe: called with each member change, event and problem: time, number of the node, output.
    """

    def __init__(
        self,
        count: int,
        seed: int,
        *,
        timing: GossipTiming = LAN,
        loss: float = 0.0,
        converged: bool = True,
        serf: Settings | None = None,
    ) -> None:
        """
        @param timing: of SWIM nodes.
        @param loss: the share of lost packets.
        @param converged: whether all nodes know each other from the start.
        @param serf: the settings of Serf nodes; None for SWIM nodes.
        """
        self.now = 0.0
        self.random = Random(seed)
        self._timing = timing
        self._serf = serf
        self.loss = loss
        self.packets = 0
        self.observe: Callable[[float, int, object], object] = lambda now, number, output: None
        self.nodes: list[Any] = []
        self._events: list[tuple[float, int, int, _Action | None, object]] = []
        self._count = 0
        self._wakes: list[float] = []
        self._stalled: dict[int, list[tuple[int, _Action | None, object]]] = {}
        self._numbers: dict[Address, int] = {}
        self._digest = blake2b(digest_size=16)
        base = Base([self._member(number) for number in range(count)]) if converged else None
        for _ in range(count):
            self.add(base)

    def _member(self, number: int) -> SwimMember:
        addr, port = address_of(number)
        return SwimMember(name_of(number), addr, port, b"", VSN, 1, MemberState.ALIVE, _LONG_AGO)

    def add(self, base: Base | None = None, tags: Mapping[str, str] | None = None) -> int:
        """Add a node. Only a Serf node has tags. @return: its number."""
        number = len(self.nodes)
        name, address = name_of(number), address_of(number)
        self._numbers[address] = number
        random = Random(self.random.getrandbits(64))
        node: Node
        if self._serf is not None:
            node = SerfNode(
                name,
                address,
                tags=tags or {},
                settings=self._serf,
                random=random,
                now=self.now,
                refuse=None,
                allows=None,
                base=base,
            )
        else:
            timing, now = self._timing, self.now
            node = SwimNode(
                name, address, meta=b"", vsn=VSN, timing=timing, delegate=SwimHooks(), random=random, now=now, base=base
            )
        self.nodes.append(node)
        self._wakes.append(0.0)
        self._process_output(number, node)
        return number

    @property
    def digest(self) -> str:
        """A digest of everything that happened; equal for equal seeds."""
        return self._digest.hexdigest()

    # ---- actions ----

    def do(self, number: int, act: Callable[[Any], object]) -> None:
        """Call a function with the node of this number, if it is alive, and process its output."""
        node = self.nodes[number]
        if node is not None:
            act(node)
            self._process_output(number, node)

    def kill(self, number: int) -> None:
        """Remove a node without notice."""
        self.nodes[number] = None

    def stall(self, number: int, seconds: float) -> None:
        """
        Delay everything that a node sends and receives for a while. Its timers continue, as in Lifeguard's experiments.
        """
        if number not in self._stalled and self.nodes[number] is not None:
            self._stalled[number] = []
            self.after(seconds, lambda: self._resume(number))

    def _resume(self, number: int) -> None:
        for receiver, act, argument in self._stalled.pop(number):
            self._schedule(self._latency(), receiver, act, argument)

    def after(self, seconds: float, act: Callable[[], object]) -> None:
        """Call a function after so many virtual seconds."""
        self._schedule(seconds, -1, lambda _: act(), None)

    def run(self, seconds: float, done: Callable[[], bool] = lambda: False) -> bool:
        """
        Run until the time is over or the condition is true.

        @return: whether the condition is true.
        """
        end, events = self.now + seconds, self._events
        while not done():
            if not events or events[0][0] > end:
                self.now = end
                return done()
            self.now, _, number, act, argument = heapq.heappop(events)
            self._run_event(number, act, argument)
        return True

    # ---- events ----

    def _run_event(self, number: int, act: _Action | None, argument: object) -> None:
        if number < 0:
            assert act is not None
            act(argument)
            return
        stalled = None if act is None else self._stalled.get(number)
        if stalled is not None:
            stalled.append((number, act, argument))
            return
        node = self.nodes[number]
        if node is None:
            return
        if act is None:
            if argument == self._wakes[number]:
                self._wakes[number] = 0.0
                node.wake(self.now)
                self._process_output(number, node)
            return
        act(node, argument)
        self._process_output(number, node)

    def _schedule(self, seconds: float, number: int, act: _Action | None, argument: object) -> None:
        self._count += 1
        heapq.heappush(self._events, (self.now + seconds, self._count, number, act, argument))

    def _process_output(self, number: int, node: Node) -> None:
        for output in node.take_output():
            if type(output) is SendPacket:
                self._send_packet(number, output)
            elif type(output) is StreamRequest:
                self._connect(number, output)
            elif isinstance(output, _OBSERVED):
                self._digest.update(repr((self.now, number, output)).encode())
                self.observe(self.now, number, output)
        deadline = node.next_deadline()
        if deadline is not None and not 0.0 < self._wakes[number] <= deadline:
            self._wakes[number] = deadline
            self._schedule(max(0.0, deadline - self.now), number, None, deadline)

    def _latency(self) -> float:
        return 0.0002 + self.random.random() * 0.001

    def _send_packet(self, number: int, packet: SendPacket) -> None:
        self.packets += 1
        target = self._numbers.get(packet.to)
        if target is None or self.nodes[target] is None or (self.loss and self.random.random() < self.loss):
            return
        data = packet.data
        messages = [_read(part) for part in (parts(data, []) if data[0] == SwimMessageKind.COMPOUND else (data,))]
        self._send(number, target, self._deliver_packet, (messages, number))

    def _send(self, number: int, target: int, act: _Action, argument: object) -> None:
        """Schedule a delivery, unless the sender is stalled."""
        stalled = self._stalled.get(number)
        if stalled is not None:
            stalled.append((target, act, argument))
        else:
            self._schedule(self._latency(), target, act, argument)

    def _deliver_packet(self, node: Node, argument: tuple[list[Message | ErrorMessage], int]) -> None:
        messages, sender = argument
        source = address_of(sender)
        for message in messages:
            assert not isinstance(message, ErrorMessage)  # only streams have these
            node.receive(message, source, self.now)

    def _connect(self, number: int, request: StreamRequest) -> None:
        target = self._numbers.get(request.to)
        if target is None or self.nodes[target] is None:
            self._schedule(0.01, number, self._fail, request.number)
        else:
            self._send(number, target, self._serve, (request, number))

    def _serve(self, node: Node, argument: tuple[StreamRequest, int]) -> None:
        request, sender = argument
        response = node.serve(request.message, self.now)
        self._schedule(self._latency(), sender, self._deliver_response, (request, response))

    def _deliver_response(self, node: Node, argument: tuple[StreamRequest, StreamMessage | None]) -> None:
        request, response = argument
        if self.now <= request.deadline and response is not None:
            node.answered(request.number, response, self.now)
        else:
            self._fail(node, request.number)

    def _fail(self, node: Node, number: int) -> None:
        node.failed(number, "no response", self.now)


def name_of(number: int) -> str:
    """The name of a node."""
    return f"node-{number}"


def address_of(number: int) -> Address:
    """The address of a node."""
    return bytes([10, number >> 16 & 255, number >> 8 & 255, number & 255]), 7946
