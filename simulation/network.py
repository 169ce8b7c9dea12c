"""
The network between simulated servers: it can delay, drop, duplicate and reorder messages, and cut connections in one or
both directions.

Messages are passed as records; the test vectors cover their bytes.
"""

import typing
from collections.abc import Callable, Iterable
from functools import partial
from io import BytesIO
from random import Random
from typing import BinaryIO

from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectionLost
from zope.interface import implementer

from txconsul.interfaces import IRaftTransport, ISnapshotReceiver
from txconsul.net.memory import Conditions
from txconsul.raft.messages import InstallSnapshot, Message
from txconsul.testing.clock import SimulatedClock

#: Bytes of a snapshot per step: few, so that much can happen between two steps.
_PIECE_BYTES = 64


class SimulatedReceiver(typing.Protocol):
    """The receiving side of a server."""

    def receive(self, sender: str, message: Message) -> None:
        """A message arrived."""

    def receive_snapshot(self, sender: str, message: InstallSnapshot) -> ISnapshotReceiver:
        """A snapshot starts to arrive."""

    def unreachable(self, server: str) -> None:
        """A message to C{server} could not be sent."""


class Network:
    """
    @ivar cuts: pairs (from, to) between which all messages are lost.
    @ivar servers: running servers, by id.
    @ivar paused_until: until when a server is paused and receives nothing.
    @ivar sent: called for each sent message: sender, receiver, message.
    @ivar piece_seconds: the additional time that each piece of a snapshot takes.
    @ivar silence_seconds: after so long, the receiver of a snapshot notices that its sender has crashed.
    """

    def __init__(self, clock: SimulatedClock, rng: Random, trace: Callable[[str], None]) -> None:
        self.conditions = Conditions(delay=0.002)
        self.cuts: set[tuple[str, str]] = set()
        self.servers: dict[str, SimulatedReceiver] = {}
        self.clock = clock
        self.sent: Callable[[str, str, Message], None] = lambda sender, to, message: None
        self.paused_until: Callable[[str], float] = lambda server: 0.0
        self.piece_seconds = self.silence_seconds = 0.0
        self._rng = rng
        self._trace = trace

    def cut(self, from_: Iterable[str], to: Iterable[str]) -> None:
        """Lose all messages from these servers to those."""
        to = list(to)
        self.cuts.update((sender, other) for sender in from_ for other in to if sender != other)

    def heal(self) -> None:
        """Remove all cuts."""
        self.cuts.clear()

    def carry(self, sender: str, to: str, message: Message) -> None:
        """Send a message."""
        self._trace(f"{sender}> {to} {message_text(message)}")
        self.sent(sender, to, message)
        rng, conditions = self._rng, self.conditions
        if rng.random() >= conditions.loss:
            self.clock.callLater(self._random_delay(), self._deliver, sender, to, message)
        if conditions.double and rng.random() < conditions.double:
            self.clock.callLater(self._random_delay(), self._deliver, sender, to, message)

    def _random_delay(self) -> float:
        rng, conditions = self._rng, self.conditions
        seconds = conditions.delay * (0.5 + 1.5 * rng.random())
        if conditions.late and rng.random() < conditions.late:
            seconds *= 1 + 9 * rng.random()
        return seconds

    def _deliver(self, sender: str, to: str, message: Message) -> None:
        if (sender, to) in self.cuts:
            return
        receiver = self.servers.get(to)
        paused = self.paused_until(to)
        if paused > self.clock.now:
            self.clock.callLater(paused - self.clock.now, self._deliver, sender, to, message)
        elif receiver is not None:
            receiver.receive(sender, message)
        elif sender in self.servers and self._rng.random() < 0.5:
            self.servers[sender].unreachable(to)

    def carry_snapshot(self, sender: str, to: str, message: InstallSnapshot, stream: BinaryIO) -> Deferred[None]:
        """Send a snapshot in pieces. The connection may break at each of them."""
        self._trace(f"{sender}> {to} {message_text(message)}")
        self.sent(sender, to, message)
        data = BytesIO(stream.read())
        stream.close()
        cancelled: list[bool] = []
        done: Deferred[None] = Deferred(lambda _: cancelled.append(True))
        sending, receiving = self.servers.get(sender), self.servers.get(to)
        receiver: list[ISnapshotReceiver] = []

        def tell_receiver() -> None:
            if receiver and self.servers.get(to) is receiving:
                receiver[0].lost()

        def fail() -> None:
            tell_receiver()
            if not done.called:
                done.errback(ConnectionLost())

        def step() -> None:
            is_broken = (sender, to) in self.cuts or self._rng.random() < self.conditions.loss
            has_crashed = self.servers.get(sender) is not sending
            if has_crashed and self.silence_seconds:
                self.clock.callLater(self.silence_seconds, tell_receiver)
                return
            if has_crashed or cancelled:
                tell_receiver()
                return
            paused = max(self.paused_until(sender), self.paused_until(to))
            if paused > self.clock.now:
                self.clock.callLater(paused - self.clock.now, step)
                return
            if is_broken or receiving is None or self.servers.get(to) is not receiving:
                fail()
                return
            if not receiver:
                receiver.append(receiving.receive_snapshot(sender, message))
            piece = data.read(_PIECE_BYTES)
            if piece:
                receiver[0].write(piece)
                self.clock.callLater(self._random_delay() + self.piece_seconds, step)
            else:
                receiver[0].finished()
                if not done.called:
                    done.callback(None)

        self.clock.callLater(self._random_delay(), step)
        return done


def message_text(message: Message) -> str:
    """A short description of a message: its name, and the fields that differ from their defaults."""
    words = [type(message).__name__]
    for name in message.__struct_fields__:
        value = getattr(message, name)
        if name in ("leader", "candidate", "configuration") or value in (0, "", ()) or value is False:
            continue
        if name == "entries":
            value = " ".join(f"{entry.term}/{entry.index}" for entry in (value[:1] + value[1:][-1:]))
        elif value is True:
            words.append(name)
            continue
        words.append(f"{name}={value}")
    return " ".join(words)


@implementer(IRaftTransport)
class Transport:
    """One server's transport."""

    def __init__(self, network: Network, id: str) -> None:
        self._carry = partial(network.carry, id)
        self._carry_snapshot = partial(network.carry_snapshot, id)

    def send(self, to: str, address: str, message: Message) -> None:
        """See L{IRaftTransport.send}."""
        self._carry(to, message)

    def send_snapshot(self, to: str, address: str, message: InstallSnapshot, stream: BinaryIO) -> Deferred[None]:
        """See L{IRaftTransport.send_snapshot}."""
        return self._carry_snapshot(to, message, stream)
