"""
Clients that follow the events of keys, and the check of what they got.

The log says which events there must be: it is applied once more, and the keys before and after each entry are compared.
"""

import json
import re
from base64 import b64decode
from collections.abc import Callable, Iterable
from itertools import zip_longest
from random import Random
from typing import Any, NamedTuple

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IProtocol, IReactorTime
from twisted.internet.protocol import Factory

from simulation.agents_clients import DATACENTER, ClientWorld, Lost, WorkloadClient
from simulation.invariants import InvariantViolated
from txconsul.net.http_client.http1 import HTTPClientProtocol
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.raft.log import Entry, EntryType
from txconsul.state.commands import decode_command
from txconsul.state.machine import StateMachine
from txconsul.testing.memory_agent import MemoryAgent

_PATH = "/v1/txconsul/kv/events"
#: What the clients follow: everything, or the keys of one workload.
PREFIXES = ("", "r", "l", "k", "expiring")

#: Type, key, old value, new value, session.
Event = tuple[str, str, str | None, str | None, str]
#: The events of one index.
Message = tuple[int, list[Event]]


class Followed(NamedTuple):
    """
    What a client got without a gap.

    @ivar start: the index after which it started.
    """

    prefix: str
    start: int
    messages: list[Message]


class _Stream(HTTPClientProtocol):
    """A connection whose response does not end."""

    @property
    def received(self) -> bytes:
        """What has come of the body."""
        return bytes(self._body)


class Following(WorkloadClient):
    """
    Follows events by long poll and by stream, at any agent, each time from its last index.

    @ivar followed: what it got. A new part starts when the events after its index are not known any more.
    """

    name = "following"

    def __init__(
        self,
        world: ClientWorld,
        number: int,
        rng: Random,
        connect: Callable[[MemoryAgent, Factory], Deferred[IProtocol]],
    ) -> None:
        """@param connect: opens a connection to an agent's HTTP API."""
        super().__init__(world, number, rng)
        self._connect = connect
        self._prefix = rng.choice(PREFIXES)
        self.followed: list[Followed] = []
        self._index = 0

    async def step(self) -> None:
        """See L{WorkloadClient}."""
        target = f"{_PATH}?prefix={self._prefix}&from={self._index}"
        if self._index and self._rng.random() < 0.4:
            await self._stream(f"{target}&dc={DATACENTER}", self._rng.choice((0.5, 5.0, 15.0)))
            return
        response = await self.request("GET", f"{target}&wait={self._rng.choice((1, 4))}s")
        if response.status == 410:
            self._index = 0
        else:
            self._record_messages(response.body.splitlines())

    async def final_check(self, key: str) -> None:
        """See L{WorkloadClient}. Afterwards, it has every event up to the end of the recovery."""
        last = json.loads((await self.request("GET", _PATH)).body)["Index"]
        while self._index < last:
            await self.step()

    async def _stream(self, target: str, seconds: float) -> None:
        """Follow a stream for some time, or until the connection is lost."""
        agent: Any = self._world.any_agent(self._rng)
        stream = _Stream()
        factory: Factory = Factory.forProtocol(lambda: stream)  # type: ignore[arg-type]
        factory.noisy = False
        clock: IReactorTime = self._world.clock
        try:
            connecting = self._connect(agent, factory)
            connecting.addTimeout(seconds, clock)
            await connecting
            head = f"GET {target} HTTP/1.1\r\nHost: agent\r\nAccept: text/event-stream\r\n\r\n"
            request = stream.request(head.encode())
            request.addTimeout(seconds, clock)
            response = await request
        except Exception as error:  # whatever ended it: what came before counts
            self._world.trace(f"{self.client}> {agent.name} stream {target}: {type(error).__name__}")
        else:
            self._world.trace(f"{self.client}> {agent.name} stream {target}: {response.status} {response.body[:60]!r}")
            if response.status == 410:
                self._index = 0
                return
            if response.status != 200:
                raise Lost
        if not stream.usable and not stream.has_received:
            raise Lost
        self._record_messages(re.findall(rb"data: (.*)\n\n", stream.received))

    def _record_messages(self, lines: Iterable[bytes]) -> None:
        for line in lines:
            message = json.loads(line)
            index = message["Index"]
            if not self._index:
                self.followed.append(Followed(self._prefix, index, []))
            elif index < self._index:
                text = f"{self.client} got index {index} after {self._index}"
                raise InvariantViolated("events_come_in_order", text, (self.client,))
            self._index = index
            self.followed[-1].messages.append((index, [_decode_event(row) for row in message.get("Events", ())]))


def _decode_event(row: dict[str, Any]) -> Event:
    old, new = (value and b64decode(value).decode() for value in (row["OldValue"], row["Value"]))
    return row["Type"], row["Key"], old, new, row["Session"]


def events_in(log: Iterable[Entry]) -> list[Message]:
    """The events of a log that starts with the first entry, by its effect on the keys."""
    machine, messages = StateMachine(), []
    before: dict[bytes, DirEntry] = {}
    for entry in log:
        if entry.type != EntryType.COMMAND:
            continue
        machine.apply(entry.index, entry.data or b"", None)
        machine.applied(entry.index)
        after = {row.key: row for row in machine.store.kv.list(b"")[1]}
        expires = _is_expiry(entry)
        events = [
            _event_between(before.get(key), after.get(key), expires)
            for key in sorted(before.keys() | after.keys())
            if before.get(key) != after.get(key)
        ]
        if events:
            messages.append((entry.index, events))
        before = after
    return messages


def _is_expiry(entry: Entry) -> bool:
    """Whether this is the leader's command for an expired key."""
    _, record = decode_command(entry.data or b"")
    return isinstance(record, KVSRequest) and record.op == "delete-cas" and record.dir_ent.expires_at > 0


def _event_between(old: DirEntry | None, new: DirEntry | None, expires: bool) -> Event:
    held, holds = old.session if old else "", new.session if new else ""
    if new is None:
        type_ = "expire" if expires else "delete"
    elif held == holds:
        type_ = "put"
    else:
        type_ = "lock" if holds else "unlock"
    key = (old or new).key  # type: ignore[union-attr]
    values = [None if entry is None or not entry.value else entry.value.decode() for entry in (old, new)]
    return type_, key.decode(), values[0], values[1], holds or held


def events_are_complete(client: str, followed: Followed, expected: list[Message]) -> None:
    """
    A client got every event after its first index, up to its last one, once and in order.

    @raise InvariantViolated: it did not.
    """
    if not followed.messages:
        return
    received = [(index, sorted(events)) for index, events in followed.messages if events]
    required = []
    for index, events in expected:
        matching = sorted(event for event in events if event[1].startswith(followed.prefix))
        if matching and followed.start < index <= followed.messages[-1][0]:
            required.append((index, matching))
    if received != required:
        first = next(pair for pair in zip_longest(received, required) if pair[0] != pair[1])
        raise InvariantViolated(
            "events_are_complete", f"{client} after {followed.start}: got, expected: {first}", (client,)
        )
