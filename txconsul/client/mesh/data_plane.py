"""
Holds all that a process needs in the mesh, and keeps it current by one connection to its agent.

An agent without that stream is asked by its other routes instead. docs/internals/client.md describes both ways.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Hashable, Iterable
from contextlib import suppress
from math import inf
from weakref import WeakSet, WeakValueDictionary

from msgspec.structs import replace

from txconsul.basics.backoff import Backoff
from txconsul.client.agents.response_lines import ResponseLines, SilentAgent
from txconsul.client.connection import ClientOptions, Connection
from txconsul.client.errors import ClientError, Refused, Unreachable
from txconsul.client.mesh.lockout import NO_ROOTS
from txconsul.client.mesh.mesh_log import log
from txconsul.client.mesh.polling import poll
from txconsul.client.mesh.subscribed import Subscribed
from txconsul.client.runtime.tasks import Function, Future, Scope, Task
from txconsul.records.codec.json import encode
from txconsul.records.mesh.subscriptions import (
    CHAIN,
    DEFAULT_POLICY,
    HEARTBEAT_SECONDS,
    INSTANCES,
    LEAF,
    PATH,
    ROOTS,
    SUBSCRIPTIONS_MAX,
    MeshSubscribeRequest,
    MeshSubscription,
)

#: Seconds after its last use at which a caller's subscription ends, unless the agent is away.
UNUSED_SECONDS = 600.0
#: Seconds in which new subscriptions are collected, since each change of them opens the stream again.
GATHER_SECONDS = 0.005
#: The pauses while the agent is away, or refuses the token. And those after a failed query at an agent without streams.
RETRY, POLL_RETRY = Backoff(0.1, 2.0), Backoff(0.5, 5.0)
#: Seconds after which an agent without streams is asked for one again. It may have been upgraded.
UPGRADE_SECONDS = 60.0
#: At such an agent, the most services whose instances are watched. Each needs a connection.
WATCHED_SERVICES_MAX = 32
#: Seconds after which a use goes on with the last value, if such an agent has sent no new one.
PATIENCE_SECONDS = 1.0

#: No request waits for another, so that a slow upstream does not delay other connections.
_OPTIONS = ClientOptions(timeout=10.0, idle_max=0, watches_max=1, is_blocking=False, requests_max=sys.maxsize)
_ROOTS = MeshSubscription(kind=ROOTS)
_TOKEN_REFUSALS = ("ACL not found", "Permission denied")


class _NoStream(Exception):
    """The agent lacks the route of the stream, or blocks it, or does not accept these subscriptions."""


class _Interrupted(Exception):
    """The subscriptions or the token have changed."""


class DataPlane:
    """
    The subscriptions of a process at one agent, with one token. It runs while it has any.

    Any thread may read its attributes, and call L{subscribe} and L{add_caller}. All else is for its C{runtime}.

    @ivar connection: to the agent. No client closes it.
    @ivar is_polling: whether the agent has no streams. The default policy is then unknown.
    @ivar absence: why the agent cannot be reached; empty if it can.
    @ivar trusted_roots: the latest roots, which judge open connections. They stay if the token is refused.
    @ivar version: counts the changes of all these, and of the subscriptions' values.
    @ivar callers: the connections of the clients whose subscriptions have no holder.
    """

    def __init__(self, connection: Connection) -> None:
        self.connection = connection.with_options(_OPTIONS)
        self.runtime = self.connection.runtime
        self.process = os.getpid()
        self.subscriptions: dict[MeshSubscription, Subscribed] = {}
        self.is_polling = self._has_streamed = False
        self.absence = ""
        self.trusted_roots = NO_ROOTS
        self.version = 0
        self.callers: WeakSet[Connection] = WeakSet()
        self._changed = Future[None](self.runtime)
        self._running: Task[None] | None = None
        self._waiting: Scope | None = None
        self._is_outdated = False
        self._stream_token = ""
        self._cancel_gathering: Function | None = None
        self._polls: dict[Subscribed, Task[None]] = {}
        self._logged: dict[MeshSubscription | None, str] = {}

    # ---- subscriptions ----

    def subscribe(self, key: MeshSubscription, used_at: float = -inf) -> Subscribed:
        """Return the state of a subscription, and begin it if it is new. @param used_at: the time of a caller's use."""
        existing = self.subscriptions.get(key)
        subscribed = existing or Subscribed(key)
        subscribed.used_at = max(subscribed.used_at, used_at)
        if existing is None:
            subscribed = self.subscriptions.setdefault(key, subscribed)
            self.runtime.submit(self._on_subscriptions_changed)
        return subscribed

    def hold(self, keys: Iterable[MeshSubscription], *, is_watched: bool) -> None:
        """Keep subscriptions until L{release}."""
        for subscribed in map(self.subscribe, keys):
            subscribed.holders += 1
            subscribed.is_watched |= is_watched
        self._update_polls()

    def release(self, keys: Iterable[MeshSubscription]) -> None:
        """Undo L{hold}."""
        for key in keys:
            self.subscriptions[key].holders -= 1
        self._end_unused(self.runtime.seconds() - UNUSED_SECONDS if self.callers else inf)

    def add_caller(self, connection: Connection) -> None:
        """From any thread: count a client among the callers until it is closed."""
        if connection not in self.callers:
            self.callers.add(connection)
            connection.on_close.add(self._remove_caller)

    def _remove_caller(self, connection: Connection) -> None:
        """From any runtime: a client was closed. If it was the last caller, its subscriptions end at once."""
        self.callers.discard(connection)
        self.runtime.submit(lambda: None if self.callers else self._end_unused(inf))

    def _end_unused(self, since: float) -> None:
        """End the subscriptions without a holder that were not used since a time, or that are too many."""
        unheld = sorted((one for one in [*self.subscriptions.values()] if not one.holders), key=lambda one: one.used_at)
        surplus = len(self.subscriptions) - SUBSCRIPTIONS_MAX
        ended = [one for rank, one in enumerate(unheld) if rank < surplus or one.used_at < since]
        for subscribed in ended:
            del self.subscriptions[subscribed.key]
            self._logged.pop(subscribed.key, None)
        if ended:
            self._on_subscriptions_changed()
            self._announce()

    def _on_subscriptions_changed(self) -> None:
        self._update_polls()
        if not self.subscriptions:
            self._stop()
        elif self._cancel_gathering is None:
            self._cancel_gathering = self.runtime.call_later(GATHER_SECONDS, self._on_gathered)

    def _on_gathered(self) -> None:
        self._cancel_gathering = None
        if self._running is None:
            self._running = self.runtime.spawn(self._run())
        elif self.absence or not self.is_polling:
            self._interrupt()

    def _stop(self) -> None:
        if self._cancel_gathering is not None:
            self._cancel_gathering()
        if self._running is not None:
            self._running.cancel()
        self._running = self._cancel_gathering = None
        self.absence, self.is_polling = "", False
        self._logged.clear()

    async def next_change(self) -> None:
        """Wait until any subscription has a new value or error, or the agent goes or returns."""
        await self._changed

    def _announce(self) -> None:
        if (roots := self.subscriptions.get(_ROOTS)) is not None:
            self.trusted_roots = self.trusted_roots.updated(roots.value, self.runtime.seconds())
        self.version += 1
        changed, self._changed = self._changed, Future[None](self.runtime)
        changed.set_result(None)

    # ---- the stream ----

    async def _run(self) -> None:
        failures, cleanup_task = 0, self.runtime.spawn(self._keep_tidying())
        try:
            while True:
                started_at, self._is_outdated = self.runtime.seconds(), False
                leaves = self._leaves()
                try:
                    await self._follow_stream()
                    continue
                except _NoStream:
                    self._on_agent_responds(is_polling=True)
                    pause = UPGRADE_SECONDS
                except ClientError as error:
                    if _refuses_token(error) and self.connection.is_token_replaced(self._stream_token):
                        continue
                    # The agent judges a token by the certificates. Another thread may have asked for one too late.
                    if not _refuses_token(error) or (leaves and leaves >= self._leaves()):
                        self._on_stream_error(error)
                    if _refuses_token(error):
                        await self._read_roots()
                    failures = 1 if self.runtime.seconds() - started_at > RETRY.longest else failures + 1
                    pause = RETRY.pause(failures)
                with suppress(_Interrupted), Scope(self.runtime) as self._waiting:
                    await self.runtime.sleep(0 if self._is_outdated and not self.is_polling else pause)
        finally:
            cleanup_task.cancel()

    async def _read_roots(self) -> None:
        """Read the roots, which need no permission. Open connections outlast a token, but not a drop of old roots."""
        if (roots := self.subscriptions.get(_ROOTS)) is not None:
            await self._poll(roots, 0)

    def _leaves(self) -> set[MeshSubscription]:
        return {key for key in [*self.subscriptions] if key.kind == LEAF}

    def _interrupt(self) -> None:
        """Let the stream be opened again, with the present subscriptions and token."""
        self._is_outdated = True
        if self._waiting is not None:
            self._waiting.fail(_Interrupted())

    async def _follow_stream(self) -> None:
        """Open the stream, and apply its updates until it is interrupted."""
        self.connection.read_token_again()
        self._stream_token = self.connection.first_agent.settings.token
        self._end_unused(-inf)
        subscriptions = [*self.subscriptions.values()]
        lines = await self._open([replace(subscribed.key, digest=subscribed.digest) for subscribed in subscriptions])
        try:
            self._has_streamed = True
            self._on_agent_responds(is_polling=False)
            with suppress(_Interrupted), Scope(self.runtime) as self._waiting:
                while not self._is_outdated:
                    if updates := [line for line in await lines.read() if line]:
                        for update in updates:
                            self._apply(update, subscriptions)
                        self._announce()
        finally:
            lines.close()

    async def _open(self, keys: list[MeshSubscription]) -> ResponseLines:
        body = encode(MeshSubscribeRequest(subscriptions=tuple(keys)))
        try:
            lines = await self.connection.open_lines(PATH, body, 2 * HEARTBEAT_SECONDS)
        except Refused as error:
            if error.status in (400, 403, 404, 405, 413, 501) and not _refuses_token(error):
                raise _NoStream from None
            raise
        except SilentAgent:
            if not self._has_streamed and not self.is_polling:  # a proxy in between may wait for the response's end
                raise _NoStream from None
            raise
        if "ndjson" not in lines.content_type:
            lines.close()
            raise _NoStream
        return lines

    def _apply(self, line: bytearray, subscriptions: list[Subscribed]) -> None:
        try:
            update = json.loads(line)
            subscribed = subscriptions[update["ID"]]
            if update.get("Withdrawn") and self.connection.is_token_replaced(self._stream_token):
                self._interrupt()  # the value stays until the agent has judged the new token
            elif "Error" in update:
                self._fail(subscribed, update["Error"], is_withdrawn=update["Withdrawn"])
            else:
                subscribed.update(update["Value"], update["Index"], update["Digest"], is_stored=update["Stored"])
                self._logged.pop(subscribed.key, None)
        except (ValueError, TypeError, LookupError) as error:
            raise ClientError(f"the agent has sent an update that is not valid: {error!r}") from None

    def _on_agent_responds(self, *, is_polling: bool) -> None:
        if self.absence:
            log(self.connection, "info", "The agent is back")
        self.absence, self.is_polling = "", is_polling
        self._logged.pop(None, None)
        for subscribed in [*self.subscriptions.values()]:
            if is_polling and subscribed.key.kind == DEFAULT_POLICY:
                subscribed.fail("", is_withdrawn=True)
            elif subscribed.value is None and subscribed not in self._polls:
                subscribed.problem = ""  # it is asked for anew
        self._update_polls()
        self._announce()

    def _on_stream_error(self, error: ClientError) -> None:
        is_refused = _refuses_token(error)
        if is_refused:
            self.absence = ""
            self._log_once(None, f"The agent refuses the token, so there are no new connections in the mesh: {error}")
        elif not self.absence:
            self.absence = str(error)
            log(self.connection, "warn", f"The agent is away. The mesh goes on with what the agent has sent: {error}")
        for subscribed in [*self.subscriptions.values()]:
            if is_refused or subscribed.value is None:
                subscribed.fail(str(error), is_withdrawn=is_refused)
        self._announce()

    def _fail(self, subscribed: Subscribed, problem: str, *, is_withdrawn: bool) -> None:
        subscribed.fail(problem, is_withdrawn=is_withdrawn)
        if subscribed.key.kind != CHAIN:  # callers with routing get the error; the others need it only for a warning
            self._log_once(subscribed.key, f"Cannot get {subscribed.key}: {problem}")

    def _log_once(self, subject: MeshSubscription | None, text: str) -> None:
        if self._logged.get(subject) != text:
            self._logged[subject] = text
            log(self.connection, "error", text)

    async def _keep_tidying(self) -> None:
        while True:
            await self.runtime.sleep(HEARTBEAT_SECONDS)
            if self.connection.is_token_replaced(self._stream_token):
                self._interrupt()
            if not self.absence:
                self._end_unused(self.runtime.seconds() - UNUSED_SECONDS)

    # ---- agents without streams ----

    def refresh(self, subscribed: Subscribed) -> None:
        """Read a subscription that is not watched, unless that has begun."""
        if self.is_polling and subscribed not in self._polls and self.subscriptions.get(subscribed.key) is subscribed:
            reading = self._polls[subscribed] = self.runtime.spawn(self._read_once(subscribed))
            reading.add_callback(lambda: self._on_read_ended(subscribed, reading))

    def watch(self, subscribed: Subscribed) -> None:
        """Keep a subscription current by blocking queries, unless there are too many."""
        watched = sum(one.is_watched and one.key.kind == INSTANCES for one in [*self.subscriptions.values()])
        if not subscribed.is_watched and (subscribed.key.kind != INSTANCES or watched < WATCHED_SERVICES_MAX):
            subscribed.is_watched = True
            self._update_polls()

    def _update_polls(self) -> None:
        for subscribed in [*self._polls]:
            if not self.is_polling or self.subscriptions.get(subscribed.key) is not subscribed:
                self._polls.pop(subscribed).cancel()
        for subscribed in [*self.subscriptions.values()] if self.is_polling else ():
            if subscribed.is_watched and subscribed not in self._polls and subscribed.key.kind != DEFAULT_POLICY:
                self._polls[subscribed] = self.runtime.spawn(self._keep_polling(subscribed))

    async def _read_once(self, subscribed: Subscribed) -> None:
        """Read a value. Its users wait for the response, or go on with the last value after L{PATIENCE_SECONDS}."""
        cancel_timer = self.runtime.call_later(PATIENCE_SECONDS, lambda: self._mark_as_read(subscribed))
        try:
            await self._poll(subscribed, 0)
        finally:
            cancel_timer()
        self._mark_as_read(subscribed)

    def _mark_as_read(self, subscribed: Subscribed) -> None:
        subscribed.read_at = self.runtime.seconds()
        self._announce()

    def _on_read_ended(self, subscribed: Subscribed, reading: Task[None]) -> None:
        if self._polls.get(subscribed) is reading:  # a cancelled read was removed already
            del self._polls[subscribed]
        if subscribed.is_watched:  # a watch that was asked for during the read begins now
            self._update_polls()

    async def _keep_polling(self, subscribed: Subscribed) -> None:
        index, failures = 0, 0
        while True:
            before, reached = index, await self._poll(subscribed, index)
            index, failures = (0, failures + 1) if reached is None else (reached, 0)
            if failures or index == before:
                await self.runtime.sleep(POLL_RETRY.pause(failures or 1))

    async def _poll(self, subscribed: Subscribed, index: int) -> int | None:
        """Send one query. Return the next index; None after an error."""
        next_index = None
        try:
            next_index = await poll(self.connection, subscribed, index)
            if index:  # the first response after an error may come from the cache, while the outage goes on
                self._logged.pop(subscribed.key, None)
        except Unreachable as error:
            subscribed.fail(str(error), is_withdrawn=False)
            if not self.absence:
                self._interrupt()  # the request for a stream shows whether the agent is away, or upgraded
        except ClientError as error:
            self._fail(subscribed, str(error), is_withdrawn=isinstance(error, Refused) and error.status == 403)
        self._announce()
        return next_index


def _refuses_token(error: ClientError) -> bool:
    return isinstance(error, Refused) and error.status == 403 and any(text in str(error) for text in _TOKEN_REFUSALS)


_planes: WeakValueDictionary[Hashable, DataPlane] = WeakValueDictionary()


def data_plane(connection: Connection) -> DataPlane:
    """Return the data plane of this process for the agent and the token of a connection."""
    agent, network = connection.first_agent, connection.network
    settings = agent.settings._replace(token="") if agent.settings.token_file else agent.settings
    key = os.getpid(), id(network), settings, agent.proxy
    return _planes.get(key) or _planes.setdefault(key, DataPlane(connection))
