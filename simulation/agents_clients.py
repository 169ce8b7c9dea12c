"""
Clients of agents: they send HTTP requests one after the other and record the results. The agents may be simulated, or
real processes (C{tests/real/cluster_faults.py}).

A refused request had no effect. If a request was interrupted, or its error does not say more, its outcome is unknown.
"""

import typing
from collections.abc import Callable, Hashable
from random import Random
from typing import TypedDict

from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectError, ConnectingCancelledError
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from simulation.invariants import InvariantViolated
from txconsul.net.http_client.http1 import Response
from txconsul.testing.linearizability import History, Model
from txconsul.testing.memory_agent import Body

#: The datacenter of the shared objects, for requests to any agent.
DATACENTER = "dc1"

#: How long a client waits for a response: longer than a request waits for a leader.
TIMEOUT_SECONDS = 10.0
#: Messages in the responses to requests that had no effect.
REFUSALS = (b"No cluster leader", b"No known Consul servers")
#: The message in a response when no server could resolve the token.
TOKEN_UNRESOLVED = b"'primary-dc-down'"
#: Expected statuses besides 200: not found, a transaction that was rolled back, and events that are not kept any more.
STATUSES = (200, 404, 409, 410)


class ResponseRow(TypedDict, total=False):
    """The fields that workloads use of a key, or of a service instance."""

    Value: str | None
    ModifyIndex: int
    Session: str
    Service: dict[str, dict[str, str]]


class NoEffect(Exception):
    """The request had no effect."""


class Lost(Exception):
    """The outcome of the request is unknown."""


class TargetAgent(typing.Protocol):
    """An agent to which clients send requests."""

    @property
    def name(self) -> str:
        """Its node name."""

    @property
    def is_server(self) -> bool:
        """Whether it is a server."""

    def request(self, method: str, target: str, body: Body = b"") -> Deferred[Response]:
        """Send an HTTP request. See L{request<txconsul.net.http_client.client.request>}."""


class ClientWorld(typing.Protocol):
    """What clients need from the simulation."""

    @property
    def clock(self) -> IReactorTime:
        """The clock for pauses and timeouts."""

    def trace(self, line: str) -> None:
        """Add a line to the transcript."""

    def failed(self, reason: Failure) -> None:
        """Record the failure of a client."""

    def next_value(self) -> str:
        """A value that was never written."""

    def any_agent(self, rng: Random) -> TargetAgent:
        """Any agent, running or not."""


class WorkloadClient:
    """
    Runs one step after the other until it is stopped.

    @ivar name: of the kind of client.
    @ivar client: its own name.
    @ivar keys: the objects it uses.
    @ivar successes: how many steps succeeded.
    @ivar ended: whether it has stopped and waits for nothing.
    """

    name = ""
    keys: tuple[str, ...] = ("",)

    def __init__(self, world: ClientWorld, number: int, rng: Random) -> None:
        self.client = f"{self.name}{number}"
        self.successes = 0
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
            except NoEffect, Lost:
                pass
            else:
                self.successes += 1
            await deferLater(self._world.clock, self._rng.expovariate(1 / pause))
        self.ended = True

    async def step(self) -> None:
        """Send one request, or a few that belong together."""
        raise AssertionError("subclasses implement step")

    async def final_check(self, key: str) -> None:
        """
        Check an object after the recovery.

        @raise NoEffect: the result is not known yet; likewise L{Lost}.
        """
        raise AssertionError("subclasses implement final_check")

    async def request(
        self,
        method: str,
        target: str,
        body: Body = b"",
        *,
        agent: TargetAgent | None = None,
        datacenter: str = DATACENTER,
    ) -> Response:
        """
        Send a request to an agent, by default to any.

        @raise NoEffect: it had no effect.
        @raise Lost: its outcome is unknown.
        """
        world = self._world
        agent = agent or world.any_agent(self._rng)
        target += f"{'&' if '?' in target else '?'}dc={datacenter}"
        request = agent.request(method, target, body)
        request.addTimeout(TIMEOUT_SECONDS, world.clock)
        try:
            response = await request
        except (ConnectError, ConnectingCancelledError) as error:
            world.trace(f"{self.client}> {agent.name} {method} {target}: no connection, {type(error).__name__}")
            raise NoEffect from None
        except Exception as error:
            world.trace(f"{self.client}> {agent.name} {method} {target}: {type(error).__name__}")
            raise Lost from None
        world.trace(f"{self.client}> {agent.name} {method} {target} {body!r}: {response.status} {response.body[:60]!r}")
        if response.status == 429 or (response.status >= 500 and any(text in response.body for text in REFUSALS)):
            raise NoEffect
        if response.status == 403 and TOKEN_UNRESOLVED in response.body:
            raise NoEffect
        if response.status >= 500:
            raise Lost
        if response.status not in STATUSES:
            text = f"{method} {target} gave {response.status} {response.body!r}"
            raise InvariantViolated("responses_are_known", text, (self.client,))
        return response


class Workload(WorkloadClient):
    """
    A client that changes and reads objects of one kind, and whose history is checked.

    Subclasses define the model of the objects (C{model}), where to read them and how to change them;
    L{model_state} converts the rows of a read. There are only a few C{keys}, so that clients conflict. No value is
    written twice, so each value identifies its request.

    @ivar path: the path for reading an object; it returns a list of rows, which is empty if the object does not exist.
    @ivar modes: the consistency modes of the reads.
    @ivar is_streamed: client agents serve blocking queries from a subscription, unless they are consistent. As in
        Consul, these may return an older state.
    @ivar reads: the share of reads among the steps.
    """

    model: Model
    path = "/v1/kv/{key}"
    modes: tuple[str, ...] = ("consistent", "consistent", "default", "default", "stale")
    is_streamed = False
    reads = 0.5

    def __init__(self, world: ClientWorld, number: int, rng: Random, history: History) -> None:
        """@param history: shared by all clients of this kind."""
        super().__init__(world, number, rng)
        self._history = history
        self._indexes: dict[str, int] = {}
        #: The rows of each object at its last read.
        self._rows: dict[str, list[ResponseRow]] = {}

    async def step(self) -> None:
        """See L{WorkloadClient}."""
        rng, key = self._rng, self._rng.choice(self.keys)
        if rng.random() < self.reads:
            await self.read(key, rng.choice(self.modes), waits=rng.random() < 0.2)
        else:
            await self.change(key)

    async def final_check(self, key: str) -> None:
        """See L{WorkloadClient}."""
        await self.read(key, "consistent")

    async def change(self, key: str) -> None:
        """Change an object with L{perform} requests."""
        raise AssertionError("subclasses implement change")

    def model_state(self, rows: list[ResponseRow]) -> Hashable:
        """Convert the rows of a read into a state of the model."""
        raise AssertionError("subclasses implement model_state")

    async def read(self, key: str, mode: str, waits: bool = False) -> object:
        """
        Read an object: its present state or, if C{mode} promises no more, an older one.

        @param waits: whether this is a short blocking query.
        """
        agent = self._world.any_agent(self._rng)
        target = f"{self.path.format(key=key)}?{mode}"
        is_old = mode in ("stale", "cached")
        if waits and key in self._indexes:
            target += f"&index={self._indexes[key]}&wait=2s"
            is_old |= self.is_streamed and not agent.is_server and mode != "consistent"

        def parse_output(response: Response) -> object:
            rows = self._rows[key] = [] if response.status == 404 else response.json()
            self._indexes[key] = response.index
            return self.model_state(rows)

        return await self.perform(key, ("read",), "GET", target, parse_output=parse_output, is_old=is_old, agent=agent)

    async def perform(
        self,
        key: str,
        input: Hashable,
        method: str,
        target: str,
        body: Body = b"",
        *,
        parse_output: Callable[[Response], object] = Response.json,
        is_old: bool = False,
        agent: TargetAgent | None = None,
    ) -> object:
        """
        Send the request of an operation, and record it in the history.

        @param input: the operation in the terms of the model.
        @param parse_output: extracts its output from the response.
        @param is_old: see L{History.call}.
        @param agent: by default any.
        @return: the output.
        """
        number = self._history.call(self.client, key, input, is_old=is_old)
        try:
            response = await self.request(method, target, body, agent=agent)
        except NoEffect:
            self._history.refused(number)
            raise
        except Lost:
            self._history.unknown(number)
            raise
        output = parse_output(response)
        self._history.returned(number, output)
        return output
