"""
Clients of agents: they send HTTP requests one after the other and record the results. The agents may be simulated, or
real processes (C{tests/real/cluster_faults.py}).

A refused request had no effect. If a request was interrupted, or its error does not say more, its outcome is unknown.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from random import Random
from typing import Protocol, TypedDict

from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectError, ConnectingCancelledError
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from txconsul.net.http.http1 import Response
from txconsul.simulation.invariants import InvariantViolated
from txconsul.testing.linearizability import History, Model
from txconsul.testing.memory_agent import Body

#: The datacenter of the shared objects, for requests to any agent.
DATACENTER = "dc1"

#: How long a client waits for an answer: longer than a request waits for a leader.
PATIENCE_SECONDS = 10.0
#: Texts in the answers to requests that had no effect.
REFUSALS = (b"No cluster leader", b"No known Consul servers")
#: The text in an answer when no server could resolve the token.
UNJUDGED = b"'primary-dc-down'"
#: Expected statuses besides 200: not found, a transaction that was rolled back, and events that are not kept any more.
STATUSES = (200, 404, 409, 410)


class Row(TypedDict, total=False):
    """The fields that workloads use of a key, or of a service instance."""

    Value: str | None
    ModifyIndex: int
    Session: str
    Service: dict[str, dict[str, str]]


class Refused(Exception):
    """The request had no effect."""


class Lost(Exception):
    """The outcome of the request is unknown."""


class SentRequest(Protocol):
    """
    An agent to which clients send requests.

    @ivar name: its node name.
    """

    @property
    def name(self) -> str:
        """See above."""

    def request(self, method: str, target: str, body: Body = b"") -> Deferred[Response]:
        """Send an HTTP request. See L{request<txconsul.net.http.client.request>}."""


class World(Protocol):
    """
    What clients need from the simulation.

    @ivar clock: for pauses and timeouts.
    """

    @property
    def clock(self) -> IReactorTime:
        """See above."""

    def trace(self, line: str) -> None:
        """Add a line to the transcript."""

    def failed(self, reason: Failure) -> None:
        """A client found a violation."""

    def next_value(self) -> str:
        """A value that was never written."""

    def any_agent(self, rng: Random) -> SentRequest:
        """Any agent, running or not."""


class Client:
    """
    Runs one step after the other until it is stopped.

    @ivar name: of the kind of client.
    @ivar client: its own name.
    @ivar keys: the objects it uses.
    @ivar answered: how many steps succeeded.
    @ivar ended: whether it has stopped and waits for nothing.
    """

    name = ""
    keys: tuple[str, ...] = ("",)

    def __init__(self, world: World, number: int, rng: Random) -> None:
        self.client = f"{self.name}{number}"
        self.answered = 0
        self.ended = False
        self._world = world
        self._rng = rng
        self._stopped = False

    def start(self, pause: float) -> None:
        """@param pause: seconds between two steps, on average."""
        Deferred.fromCoroutine(self._run(pause)).addErrback(self._world.failed)

    def stop(self) -> None:
        """Start no more steps."""
        self._stopped = True

    async def _run(self, pause: float) -> None:
        while not self._stopped:
            try:
                await self.step()
            except (Refused, Lost):
                pass
            else:
                self.answered += 1
            await deferLater(self._world.clock, self._rng.expovariate(1 / pause))
        self.ended = True

    async def step(self) -> None:
        """One request, or a few that belong together."""
        raise AssertionError("a client with nothing to do")

    async def look(self, key: str) -> None:
        """
        Check an object after the recovery.

        @raise Refused: the result is not known yet; likewise L{Lost}.
        """
        raise AssertionError("a client who sees nothing")

    async def ask(
        self,
        method: str,
        target: str,
        body: Body = b"",
        *,
        agent: SentRequest | None = None,
        datacenter: str = DATACENTER,
    ) -> Response:
        """
        Send a request to an agent, by default to any.

        @raise Refused: it had no effect.
        @raise Lost: its outcome is unknown.
        """
        world = self._world
        agent = agent or world.any_agent(self._rng)
        target += f"{'&' if '?' in target else '?'}dc={datacenter}"
        asking = agent.request(method, target, body)
        asking.addTimeout(PATIENCE_SECONDS, world.clock)
        try:
            answer = await asking
        except (ConnectError, ConnectingCancelledError) as error:
            world.trace(f"{self.client}> {agent.name} {method} {target}: no connection, {type(error).__name__}")
            raise Refused from None
        except Exception as error:
            world.trace(f"{self.client}> {agent.name} {method} {target}: {type(error).__name__}")
            raise Lost from None
        world.trace(f"{self.client}> {agent.name} {method} {target} {body!r}: {answer.status} {answer.body[:60]!r}")
        if answer.status == 429 or (answer.status >= 500 and any(text in answer.body for text in REFUSALS)):
            raise Refused
        if answer.status == 403 and UNJUDGED in answer.body:
            raise Refused
        if answer.status >= 500:
            raise Lost
        if answer.status not in STATUSES:
            text = f"{method} {target} gave {answer.status} {answer.body!r}"
            raise InvariantViolated("answers_are_known", text, (self.client,))
        return answer


class Workload(Client):
    """
    A client that changes and reads objects of one kind, and whose history is checked.

    Subclasses define the model of the objects (C{model}), where to read them and how to change them; L{seen} converts
    the rows of a read. There are only a few C{keys}, so that clients conflict. No value is written twice, so each value
    identifies its request.

    @ivar place: the path for reading an object; it returns a list of rows, which is empty if the object does not exist.
    @ivar modes: the consistency modes of the reads.
    @ivar reads: the share of reads among the steps.
    """

    model: Model
    place = "/v1/kv/{key}"
    modes: tuple[str, ...] = ("consistent", "consistent", "default", "default", "stale")
    reads = 0.5

    def __init__(self, world: World, number: int, rng: Random, history: History) -> None:
        """@param history: shared by all clients of this kind."""
        super().__init__(world, number, rng)
        self._history = history
        self._indexes: dict[str, int] = {}
        #: The rows of each object at its last read.
        self._rows: dict[str, list[Row]] = {}

    async def step(self) -> None:
        """See L{Client}."""
        rng, key = self._rng, self._rng.choice(self.keys)
        if rng.random() < self.reads:
            await self.read(key, rng.choice(self.modes), waits=rng.random() < 0.2)
        else:
            await self.change(key)

    async def look(self, key: str) -> None:
        """See L{Client}."""
        await self.read(key, "consistent")

    async def change(self, key: str) -> None:
        """Change an object with L{noted} requests."""
        raise AssertionError("a workload that changes nothing")

    def seen(self, rows: list[Row]) -> Hashable:
        """Convert the rows of a read into a state of the model."""
        raise AssertionError("a workload that sees nothing")

    async def read(self, key: str, mode: str, waits: bool = False) -> object:
        """
        Read an object: its present state or, if C{mode} promises no more, an older one.

        @param waits: whether this is a short blocking query.
        """
        target = f"{self.place.format(key=key)}?{mode}"
        if waits and key in self._indexes:
            target += f"&index={self._indexes[key]}&wait=2s"

        def understand(answer: Response) -> object:
            rows = self._rows[key] = [] if answer.status == 404 else answer.json()
            self._indexes[key] = answer.index
            return self.seen(rows)

        is_old = mode in ("stale", "cached")
        return await self.noted(key, ("read",), "GET", target, understand=understand, is_old=is_old)

    async def noted(
        self,
        key: str,
        input: Hashable,
        method: str,
        target: str,
        body: Body = b"",
        *,
        understand: Callable[[Response], object] = Response.json,
        is_old: bool = False,
    ) -> object:
        """
        Do an operation and record it.

        @param input: the operation in the terms of the model.
        @param understand: extracts its output from the answer.
        @param is_old: see L{History.call}.
        @return: the output.
        """
        number = self._history.call(self.client, key, input, is_old=is_old)
        try:
            answer = await self.ask(method, target, body)
        except Refused:
            self._history.refused(number)
            raise
        except Lost:
            self._history.unknown(number)
            raise
        output = understand(answer)
        self._history.returned(number, output)
        return output
