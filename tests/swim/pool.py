"""A pool of SWIM nodes on a small simulated network, with virtual time and without sockets."""

import heapq
from collections.abc import Callable
from random import Random
from typing import Any

from txconsul.basics.steps import finish
from txconsul.swim.delegate import SwimHooks
from txconsul.swim.members import Address
from txconsul.swim.messages import MemberState
from txconsul.swim.node import SwimNode
from txconsul.swim.outputs import Output, SendPacket, StreamRequest
from txconsul.swim.packet import Wrapping
from txconsul.swim.recipients import messages_for
from txconsul.swim.stream import StreamReader, write_stream
from txconsul.swim.timing import LAN, GossipTiming

VSN = bytes.fromhex("010502020504")


class Pool[N: Any]:
    """
    Nodes named n0, n1, ..., at 10.0.0.0, 10.0.0.1, ....

    @ivar events: the events of each node, in order, with their time.
    @ivar cut: pairs of names between which packets are lost; C{(None, name)} for all packets to that node.
    @ivar stalled: names of nodes that are suspended.
    """

    def __init__(self, count: int, seed: int = 1, timing: GossipTiming = LAN, loss: float = 0.0) -> None:
        self.random = Random(seed)
        self.now = 0.0
        self.timing = timing
        self.loss = loss
        self.nodes: dict[str, N] = {}
        self.addresses: dict[Address, str] = {}
        self.events: dict[str, list[tuple[float, Output]]] = {}
        self.cut: set[tuple[str | None, str]] = set()
        self.cut_streams: set[tuple[str | None, str]] = set()
        self.stalled: dict[str, list[Callable[[], None]]] = {}
        self.packets = 0
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._number = 0
        self._homes: dict[str, Address] = {}
        self._wrapping = Wrapping(entropy=bytes)
        for _ in range(count):
            self.add()

    def make(self, name: str, address: Address, **options: Any) -> N:
        """Create a node of the tested layer."""
        raise AssertionError("a pool is of nodes of some layer")

    def add(self, name: str = "", *, at: int = -1, label: str = "", **options: Any) -> N:
        """
        Add a node that knows no other yet.

        @param at: the number of its address; by default the next one.
        @param label: its name in this class, if another node has the same name.
        """
        number = len(self.nodes) if at < 0 else at
        name = name or f"n{number}"
        node = self.make(name, self.address(number), **options)
        name = node.label = label or name
        self.nodes[name] = node
        self.addresses[self.address(number)] = name
        self._homes[name] = self.address(number)
        self.events[name] = []
        self.drain(node)
        return node

    def address(self, number: int) -> Address:
        """Return the address of a node."""
        return bytes([10, 0, number >> 8, number & 255]), 7946

    def join_all(self) -> None:
        """Join all nodes through the first one, and advance the time until all know each other."""
        for node in list(self.nodes.values())[1:]:
            self.join(node)
        self.run(5.0)

    def join(self, node: N) -> None:
        """Join a node through the first one."""
        raise AssertionError("a pool is of nodes of some layer")

    def do(self, node: N, act: Callable[[], object]) -> None:
        """Call a function of a node, and carry out its outputs."""
        act()
        self.drain(node)

    def kill(self, name: str) -> N:
        """Stop a node without a message to the others."""
        return self.nodes.pop(name)

    def resume(self, name: str) -> None:
        """Resume a suspended node, which then reads the received data."""
        for event in self.stalled.pop(name):
            event()
        if name in self.nodes:
            self._wake(self.nodes[name])

    def run(self, seconds: float) -> None:
        """Advance the time."""
        self.until(lambda: False, seconds)

    def until(self, done: Callable[[], bool], seconds: float) -> bool:
        """Advance the time until a condition is true. @return: whether it is true within this time."""
        end = self.now + seconds
        while not done():
            if not self._events or self._events[0][0] > end:
                self.now = end
                return done()
            self.now, _, event = heapq.heappop(self._events)
            event()
        return True

    def views(self) -> dict[str, dict[str, MemberState]]:
        """Return each node's view of all members."""
        return {name: {one.name: one.state for one in node.members} for name, node in self.nodes.items()}

    def agrees(self, **states: MemberState) -> bool:
        """Return whether all nodes see each other alive, and the named ones in the given state, or not at all."""
        names = set(self.nodes)
        for view in self.views().values():
            for name in names | set(view):
                if name in states and view.get(name, states[name]) is not states[name]:
                    return False
                if name not in states and view.get(name) is not MemberState.ALIVE:
                    return False
        return True

    def outputs(self, name: str, kind: type) -> list[Output]:
        """Return the events of a node of one type."""
        return [output for _, output in self.events[name] if isinstance(output, kind)]

    # ---- outputs ----

    def _after(self, seconds: float, owner: str, event: Callable[[], None]) -> None:
        def happen() -> None:
            if owner in self.stalled:
                self.stalled[owner].append(event)
            else:
                event()

        self._number += 1
        heapq.heappush(self._events, (self.now + seconds, self._number, happen))

    def _latency(self) -> float:
        return 0.0002 + self.random.random() * 0.001

    def _wake(self, node: N) -> None:
        if self.nodes.get(node.label) is node:
            node._pool_deadline = None
            node.wake(self.now)
            self.drain(node)

    def drain(self, node: N) -> None:
        """Carry out the outputs of a node, and record its events."""
        for output in node.take_output():
            if isinstance(output, SendPacket):
                self._carry(node, output)
            elif isinstance(output, StreamRequest):
                self._connect(node, output)
            else:
                self.events[node.label].append((self.now, output))
        deadline = node.next_deadline()
        if deadline is not None and deadline != getattr(node, "_pool_deadline", None):
            node._pool_deadline = deadline
            self._after(max(0.0, deadline - self.now), node.label, lambda: self._wake(node))

    def _find(self, address: tuple[bytes, int]) -> N | None:
        return self.nodes.get(self.addresses.get(address, ""))

    def _is_cut(self, cut: set[tuple[str | None, str]], sender: str, to: str) -> bool:
        return (sender, to) in cut or (None, to) in cut

    def _carry(self, sender: N, packet: SendPacket) -> None:
        self.packets += 1
        target = self._find(packet.to)
        if target is None or self._is_cut(self.cut, sender.label, target.label) or self.random.random() < self.loss:
            return
        sealed = self._wrapping.seal(packet.data, checksum=packet.checksum)
        source = self._homes[sender.label]

        def arrive() -> None:
            if self.nodes.get(target.label) is target:
                opened = self._wrapping.open(sealed)
                assert not opened.damage
                for message in messages_for(target.name, opened.messages):
                    target.receive(message, source, self.now)
                self.drain(target)

        self._after(self._latency(), target.label, arrive)

    def _connect(self, asker: N, request: StreamRequest) -> None:
        def fail() -> None:
            if self.nodes.get(asker.label) is asker:
                asker.failed(request.number, "no route to host", self.now)
                self.drain(asker)

        target = self._find(request.to)
        if target is None or self._is_cut(self.cut_streams, asker.label, target.label):
            self._after(min(0.05, request.deadline - self.now), asker.label, fail)
            return
        data = finish(write_stream(request.message, self._wrapping, compress=False))

        def arrive() -> None:
            if self.nodes.get(target.label) is not target:
                return
            message = finish(StreamReader(self._wrapping).feed(data))
            assert message is not None
            answer = target.serve(message, self.now)
            self.drain(target)
            self._after(self._latency(), asker.label, lambda: back(answer))

        def back(answer: object) -> None:
            if self.nodes.get(asker.label) is not asker:
                return
            if self.now > request.deadline:
                asker.failed(request.number, "deadline exceeded", self.now)
            elif answer is not None:
                asker.answered(request.number, answer, self.now)
            else:
                asker.failed(request.number, "closed without an answer", self.now)
            self.drain(asker)

        self._after(self._latency(), target.label, arrive)


class SwimPool(Pool[SwimNode]):
    """A pool of SWIM nodes without another layer."""

    def make(self, name: str, address: Address, *, meta: bytes = b"", delegate: SwimHooks | None = None) -> SwimNode:
        """Create a node."""
        return SwimNode(
            name,
            address,
            meta=meta,
            vsn=VSN,
            timing=self.timing,
            random=Random(self.random.random()),
            delegate=delegate or SwimHooks(),
            now=self.now,
        )

    def join(self, node: SwimNode) -> None:
        """Join a node through the first one."""
        self.do(node, lambda: node.exchange(self.address(0), self.now, join=True))
