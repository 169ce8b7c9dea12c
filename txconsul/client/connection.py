"""Requests to the agents of a client: how many at a time, and which agent gets them."""

from __future__ import annotations

import weakref
from collections.abc import Callable, Container, Coroutine, Mapping, Sequence
from contextlib import nullcontext, suppress
from copy import copy
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import unquote, urlencode, urlsplit

from txconsul.client.agents.connections import AgentAddress, AgentConnections, KnowsNoLeader
from txconsul.client.agents.failover import Failover
from txconsul.client.agents.request_queue import RequestQueue
from txconsul.client.agents.response_lines import ResponseLines
from txconsul.client.errors import NO_AGENT, Closed, Refused, Unreachable
from txconsul.client.runtime.sockets import SocketConnector
from txconsul.client.runtime.tasks import Limit, Runtime, Scope, Task
from txconsul.client.runtime.thread import thread_runtime
from txconsul.net.http_client.agent_settings import ClientSettings, is_from_agent
from txconsul.net.http_client.proxy_settings import authorization, proxy_for
from txconsul.net.http_client.response import Response
from txconsul.net.http_client.sockets import AgentDialer

if TYPE_CHECKING:
    from txconsul.client.runtime.network import NetworkRuntime
    from txconsul.interfaces import INetwork

#: Ordinary requests at a time. There may be as many urgent ones, and as many of registrations. Agents refuse more than
#: 200 connections of one address.
REQUESTS_MAX = 16
#: Seconds that a blocking query waits at the server.
WAIT_SECONDS = 60.0
#: The same while there are too many, and they take turns.
TURN_SECONDS = 1.0
#: Seconds for which the agent may still count a connection that was closed to make room.
_CLOSING_SECONDS = 0.25
#: Servers add up to this part of the time, so that not all queries end at once.
_WAIT_SPREAD = 1 / 16
#: Seconds for a connection, if there is another agent to try.
CONNECT_SECONDS = 3.0
#: Seconds for which closing a client waits until locks are released and instances deregistered.
CLOSE_SECONDS = 5.0

Params = Mapping[str, object]
_NONE: Params = {}
#: The objects that depend on C{CONSUL_HTTP_ADDR}, with a function that the pytest fixtures call after changing it.
ADDRESS_READERS: weakref.WeakKeyDictionary[Any, Callable[[Any], None]] = weakref.WeakKeyDictionary()


class ClientOptions(NamedTuple):
    """See L{Client<txconsul.client.client.BaseClient>}."""

    timeout: float
    idle_max: int
    watches_max: int
    is_blocking: bool
    requests_max: int = REQUESTS_MAX


class _TurnIsOver(Exception):
    """A blocking query has to make room for another one."""


class _Pool:
    """What a client has in one process."""

    def __init__(self, runtime: Runtime, addresses: Sequence[AgentAddress], options: ClientOptions) -> None:
        self.runtime = runtime
        connect_seconds = CONNECT_SECONDS if len(addresses) > 1 else None
        self.agents = [AgentConnections(runtime, address, options.idle_max, connect_seconds) for address in addresses]
        self.failover = Failover(runtime, self.agents)
        self.ordinary = RequestQueue(runtime, options.requests_max, len(addresses))
        self.urgent = RequestQueue(runtime, options.requests_max, len(addresses))
        self.registrations = RequestQueue(runtime, options.requests_max, 1)
        self.watches = Limit(runtime, options.watches_max)
        self.long_waits: list[Scope] = []
        self.take_turns_until = 0.0
        self.operations: dict[Scope, None] = {}
        self.cleanups: list[Task[None]] = []

    def close_idle(self) -> None:
        for agent in self.agents:
            agent.close_idle()


class Connection:
    """
    What all parts of a client share. Its coroutines run in L{runtime}.

    @ivar timeout: seconds for a request, in addition to the time that it waits as a blocking query.
    @ivar is_blocking: whether users' calls wait for their results.
    @ivar has_token: whether requests are sent with a token.
    @ivar has_failover: whether there are several agents.
    @ivar has_warned_of_unkept: whether it was logged that the agent does not keep keys for an outage.
    @ivar first_address: of the agent at which services are registered.
    @ivar network: the one that was given; None for the sockets of this process.
    @ivar times_closed: how often the client was closed.
    @ivar on_close: functions that the next L{close} calls with this object.
    """

    def __init__(
        self,
        agents: Sequence[ClientSettings],
        environment: Mapping[str, str],
        options: ClientOptions,
        network: INetwork | None,
    ) -> None:
        """
        @param agents: they differ only in their addresses.
        @param environment: may name proxies; see L{txconsul.net.http_client.proxy_settings}.
        @param network: instead of the thread's sockets.
        @raise ValueError: a proxy or a file for TLS cannot be used.
        """
        self.timeout = options.timeout
        self.is_blocking = options.is_blocking
        self.has_token = bool(agents[0].token)
        self.has_failover = len(agents) > 1
        self.has_warned_of_unkept = False
        self.first_address = agents[0].address
        self.network = network
        self.times_closed = 0
        self.on_close: set[Callable[[Connection], object]] = set()
        self._options = options
        self._params = dict(agents[0].params)
        self._network_runtime: NetworkRuntime | None = None
        if network is not None:
            from txconsul.client.runtime import network as on_network

            self._network_runtime = on_network.NetworkRuntime(network)
        self._addresses = [self._address(settings, environment) for settings in agents]
        self._last_pool: _Pool | None = None

    def with_options(self, options: ClientOptions) -> Connection:
        """Return a connection to the same agents that has its own limits, and is closed separately."""
        other = copy(self)
        other.timeout, other._options, other._last_pool = options.timeout, options, None
        other.on_close = set()
        return other

    @property
    def first_agent(self) -> AgentAddress:
        """Return how the agent is reached at which services are registered."""
        return self._addresses[0]

    @property
    def datacenter(self) -> str:
        """Return the datacenter of requests that name none; empty for the agent's own."""
        return self._params.get("dc", "")

    def read_token_again(self) -> bool:
        """In the runtime: read the token's file, if it has one. Return whether that has another token now."""
        old_settings = self.first_agent.settings
        if (token := old_settings.with_present_token().token) == old_settings.token:
            return False
        self.has_token = True
        self._addresses = [entry._replace(settings=entry.settings._replace(token=token)) for entry in self._addresses]
        for agent, address in zip(self._pool.agents, self._addresses, strict=True):
            agent.use_credentials(address.settings)
        return True

    def is_token_replaced(self, token: str) -> bool:
        """In the runtime: read the token's file, and return whether requests now have another token than this one."""
        self.read_token_again()
        return self.first_agent.settings.token != token

    def move_to(self, settings: ClientSettings) -> None:
        """Use the agent of these settings from now on, if it has another address. Waiting watches start again there."""
        if settings.address == self.first_address:
            return
        self.has_token, self.first_address, self._params = bool(settings.token), settings.address, dict(settings.params)
        self._addresses = [self._address(settings, {})]
        if (pool := self._last_pool) is not None:
            old_agent = pool.agents[0]
            pool.agents = [AgentConnections(pool.runtime, self._addresses[0], self._options.idle_max, None)]
            pool.failover = Failover(pool.runtime, pool.agents)
            pool.runtime.submit(lambda: old_agent.give_up("the client uses another agent now"))

    def _address(self, settings: ClientSettings, environment: Mapping[str, str]) -> AgentAddress:
        url = urlsplit(f"{settings.scheme}://{settings.host}")
        if authorization(url):
            auth = (unquote(url.username or ""), unquote(url.password or ""))
            settings = settings._replace(address=url.netloc.rpartition("@")[2], auth=auth)
        proxy = None if settings.unix else proxy_for(url, environment)
        if self._network_runtime is None:
            return AgentAddress(settings, proxy, SocketConnector(AgentDialer(settings, proxy)).connect)
        from txconsul.client.runtime.network import NetworkConnector

        return AgentAddress(settings, proxy, NetworkConnector(self._network_runtime, settings, proxy).connect)

    # ---- the runtime ----

    @property
    def runtime(self) -> Runtime:
        """What runs the coroutines. After a fork, it is another one."""
        return self._network_runtime or thread_runtime()

    @property
    def _pool(self) -> _Pool:
        runtime = self.runtime
        if self._last_pool is None or self._last_pool.runtime is not runtime:
            self._last_pool = _Pool(runtime, self._addresses, self._options)
            if self._network_runtime is None:  # a forgotten client must not use up the agent's connections
                weakref.finalize(self, runtime.submit, self._last_pool.close_idle).atexit = False
        return self._last_pool

    def seconds(self) -> float:
        """The time of a clock that is never set back."""
        return self.runtime.seconds()

    async def sleep(self, seconds: float) -> None:
        """Wait for some seconds."""
        await self.runtime.sleep(seconds)

    def clean_up(self, coroutine: Coroutine[Any, Any, None]) -> Task[None]:
        """Start a task that nothing cancels, and for which L{close} waits."""
        cleanups, task = self._pool.cleanups, self.runtime.spawn(coroutine)
        cleanups.append(task)
        task.add_callback(lambda: cleanups.remove(task))
        return task

    async def until_closed[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Await a coroutine. @raise Closed: the client was closed meanwhile."""
        operations = self._pool.operations
        with Scope(self.runtime) as scope:
            operations[scope] = None
            try:
                return await coroutine
            finally:
                del operations[scope]

    async def close(self) -> None:
        """End all other operations, wait for what cleans up after them, and close the idle connections."""
        pool = self._pool
        self.times_closed += 1
        while self.on_close:
            self.on_close.pop()(self)
        for scope in pool.operations:
            if not scope.is_in_current_task:
                scope.fail(Closed("the client was closed"))
        try:
            await self.sleep(0)
            with suppress(TimeoutError), self.runtime.timeout(CLOSE_SECONDS):
                while running := [task for task in pool.cleanups if not task.is_done]:
                    await running[0].wait()
        finally:
            pool.failover.stop()
            pool.close_idle()
        await self.sleep(0)  # Twisted closes sockets in the next turn

    # ---- requests ----

    async def request(
        self,
        method: str,
        path: str,
        params: Params = _NONE,
        body: bytes = b"",
        *,
        allowed: Container[int] = (),
        timeout: float | None = None,
        repeatable: bool = False,
    ) -> Response:
        """
        Send a request. If an agent fails, the next one gets it, unless it is a write that may have been applied.
        Requests to C{/v1/agent/} concern one agent, and go only to the first.

        @param path: escaped.
        @param allowed: statuses that are no errors, beside those from 200 to 299.
        @param timeout: seconds for each agent, instead of L{timeout}. The request is then urgent, and does not wait for
            ordinary ones.
        @param repeatable: whether it does no harm if this write is applied twice.
        @raise Unreachable: there is no response.
        @raise Refused: the response has another status.
        """
        queue = self._pool.ordinary if timeout is None else self._pool.urgent
        send = partial(self._send, method, path, params, body, allowed, repeatable=repeatable)
        return await queue.send(f"{method} {path}", timeout or self.timeout, send)

    async def request_for_registration(
        self, method: str, path: str, body: bytes = b"", allowed: Container[int] = (), params: Params = _NONE
    ) -> Response:
        """Send a request that does not wait for other kinds of requests, so that no check expires meanwhile."""
        send = partial(self._send, method, path, params, body, allowed)
        return await self._pool.registrations.send(f"{method} {path}", self.timeout, send)

    async def open_lines(self, path: str, body: bytes, seconds: float) -> ResponseLines:
        """Send a POST to the first agent. See L{AgentConnections.open_lines}."""
        return await self._pool.agents[0].open_lines(path, body, seconds)

    async def blocking(
        self, path: str, params: Params, index: int, allowed: Container[int] = (), wait_max: float = WAIT_SECONDS
    ) -> Response:
        """
        Send a blocking query: wait until the index is higher than C{index}, or for some time. See L{request}.

        If there are more than C{watches_max}, they take turns, and each one waits only for L{TURN_SECONDS}.

        @param index: 0 for a response at once.
        @param wait_max: shortens the wait, but not below L{TURN_SECONDS}.
        """
        pool = self._pool
        longest_wait = max(TURN_SECONDS, min(wait_max, WAIT_SECONDS))
        if not index:
            send = partial(self._send, "GET", path, params, b"", allowed, probed=True)
            return await pool.ordinary.send(f"GET {path}", self.timeout, send)
        while True:
            if pool.watches.is_full:
                pool.take_turns_until = self.seconds() + WAIT_SECONDS
                if pool.long_waits:
                    pool.long_waits.pop(0).fail(_TurnIsOver())
            async with pool.watches:
                with suppress(_TurnIsOver), Scope(self.runtime) as scope:
                    wait = TURN_SECONDS if self.seconds() < pool.take_turns_until else longest_wait
                    if wait > TURN_SECONDS:
                        pool.long_waits.append(scope)
                    wait_params = {**params, "index": str(index), "wait": f"{wait:g}s"}
                    seconds = wait * (1 + _WAIT_SPREAD) + self.timeout
                    try:
                        return await self._send("GET", path, wait_params, b"", allowed, seconds, probed=True)
                    finally:
                        if scope in pool.long_waits:
                            pool.long_waits.remove(scope)
                await self.sleep(_CLOSING_SECONDS)

    async def _send(
        self,
        method: str,
        path: str,
        params: Params,
        body: bytes,
        allowed: Container[int],
        seconds: float,
        *,
        repeatable: bool = False,
        probed: bool = False,
    ) -> Response:
        pool = self._pool
        query = urlencode({**self._params, **params}, doseq=True, errors="surrogateescape")
        target = f"{path}{'&' if '?' in path else '?'}{query}" if query else path
        count, first = len(pool.agents), pool.failover.current
        agents_to_try = [0] if path.startswith("/v1/agent/") else [(first + step) % count for step in range(count)]
        failures: list[str] = []
        leaderless = None  # the first agent that knew no leader. It is asked again at the end, and then waits for one.
        while True:
            agent_index = agents_to_try.pop(0)
            try:
                needs_leader = bool(agents_to_try) and "stale" not in params
                with pool.agents[agent_index].probed(needs_leader=needs_leader) if probed else nullcontext():
                    token = self.first_agent.settings.token
                    response = await pool.agents[agent_index].request(method, target, body, seconds)
                if (response.status == 403 or is_all_filtered(response)) and self.is_token_replaced(token):
                    agents_to_try.insert(0, agent_index)
                    continue
                status = f"{response.status} {response.reason}".strip()
                if 200 <= response.status <= 299 or response.status in allowed:
                    if path.startswith("/v1/") and _is_from_other_server(response):
                        settings = self._addresses[agent_index].settings
                        text = f"{method} {path}: {settings.address}{settings.prefix} {NO_AGENT}: {status}"
                        raise Unreachable(text, was_sent=response.status != 404)
                    return response
                raise Refused(response.status, f"{method} {path}: {status}: {response.text.strip()}")
            except (Unreachable, Refused) as error:
                if isinstance(error, Refused) and not error.is_temporary:
                    raise
                pool.failover.leave(agent_index, error)
                failures.append(str(error))
                if isinstance(error, KnowsNoLeader) and leaderless is None:
                    agents_to_try.append(leaderless := agent_index)
                may_be_applied = error.was_sent if isinstance(error, Unreachable) else error.status != 429
                if not agents_to_try or (may_be_applied and not repeatable and method not in ("GET", "HEAD")):
                    error.args = ("; ".join(failures),)
                    raise


def _is_from_other_server(response: Response) -> bool:
    """Whether a response lacks an agent's headers, and is a web page or could be read as "there is no such thing"."""
    body = response.body[:16].strip()
    is_doubtful = response.status == 404 or body in (b"[]", b"{}", b"null") or body.startswith(b"<")
    return is_doubtful and response.status in (200, 404) and not is_from_agent(response.headers)


def index_of(response: Response) -> int:
    """The index of a response; 0 if it has none."""
    text = response.headers.get("x-consul-index", "")
    return int(text) if text.isdecimal() else 0


def is_filtered(response: Response) -> bool:
    """Whether results were left out for lack of a permission. The anonymous token is never told so."""
    return response.headers.get("x-consul-results-filtered-by-acls") == "true"


def is_all_filtered(response: Response) -> bool:
    """Return whether a list is empty only for lack of a permission."""
    return is_filtered(response) and response.body.strip() == b"[]"
