"""
Reads the values of a data plane, from any thread and event loop.

Users write a plain function that asks a L{PlaneView} for each value that it needs. Usually all are there, and it
returns at once. If one is missing, the function is called again after each update.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from math import inf
from operator import is_
from typing import Any

from txconsul.client.connection import Connection
from txconsul.client.mesh.data_plane import DataPlane, data_plane
from txconsul.client.mesh.subscribed import Subscribed
from txconsul.client.runtime.async_results import AwaitableResult
from txconsul.client.runtime.call import ExternalTask
from txconsul.errors import Unavailable
from txconsul.records.mesh.subscriptions import INSTANCES, MeshSubscription

#: At an agent without streams: the seconds for which a value is used without asking again. A server accepts
#: connections for longer after its deregistration than its instances are reused.
FRESH_SECONDS, FRESH_INSTANCES_SECONDS = 2.0, 0.25


class NotArrived(Unavailable):
    """A subscription has neither a value nor an error yet."""


class PlaneView:
    """One use of a data plane, such as for a new connection."""

    def __init__(self, plane: DataPlane, *, watches: bool = False, is_use: bool = True) -> None:
        """
        Begin a use.

        @param watches: at an agent without streams, keep the values current instead of reading them at each use.
        @param is_use: whether it keeps subscriptions from ending. Those of a server end with it.
        """
        self.plane = plane
        self._watches = watches
        self._began = plane.runtime.seconds()
        self._used_at = self._began if is_use else -inf

    def subscribe(self, key: MeshSubscription) -> Subscribed:
        """Return the state of a subscription without waiting for it, and begin it if it is new."""
        plane = self.plane
        subscribed = plane.subscribe(key, self._used_at)
        if plane.is_polling and self._watches and not subscribed.is_watched:
            plane.runtime.submit(lambda: plane.watch(subscribed))
        if self._is_stale(subscribed):
            plane.runtime.submit(lambda: plane.refresh(subscribed) if self._is_stale(subscribed) else None)
        return subscribed

    def last_value(self, key: MeshSubscription) -> Any:
        """Return a value without waiting for it, or None. An agent without streams is asked for it only once."""
        subscribed = self.plane.subscribe(key, self._used_at)
        if self.plane.is_polling and subscribed.read_at == -inf:
            self.plane.runtime.submit(lambda: self.plane.refresh(subscribed))
        return subscribed.value

    def _is_stale(self, subscribed: Subscribed) -> bool:
        """Return whether an agent without streams must be asked for a value."""
        if not self.plane.is_polling or subscribed.is_watched:
            return False
        value, is_instances = subscribed.value, subscribed.key.kind == INSTANCES
        is_missing = value is None or (is_instances and not value.rows)
        seconds = 0.0 if is_missing else FRESH_INSTANCES_SECONDS if is_instances else FRESH_SECONDS
        return subscribed.read_at < self._began - seconds

    def values(self, *keys: MeshSubscription) -> list[Any]:
        """
        Return the values of subscriptions.

        @raise NotArrived: one is still awaited.
        @raise Unavailable: one is missing because of an error.
        """
        states = [(one, one.value, one.problem) for one in [*map(self.subscribe, keys)]]
        for subscribed, value, problem in states:
            if self._is_stale(subscribed) or (value is None and not problem):
                raise NotArrived(f"the agent has not sent {subscribed.key} yet")
        for _, value, problem in states:
            if value is None:
                raise Unavailable(problem)
        return [value for _, value, _ in states]

    def derived[T](self, key: MeshSubscription, make: Callable[..., T], *values: object) -> T:
        """Return C{make(*values)}. It is kept with a subscription, for as long as the values are the same objects."""
        subscribed = self.plane.subscribe(key)
        cached_inputs, result = subscribed.derived
        if len(cached_inputs) != len(values) or not all(map(is_, cached_inputs, values, strict=False)):
            result = make(*values)
            subscribed.derived = values, result
        return result  # type: ignore[no-any-return]


class Subscriber:
    """
    One user of a data plane: a server, a proxy or a caller.

    @ivar connection: that of its client. It names the agent and the token.
    """

    def __init__(self, connection: Connection, *, watches: bool = False, is_caller: bool = True) -> None:
        """
        Make a subscriber without subscriptions.

        @param watches: see L{PlaneView}.
        @param is_caller: whether its subscriptions end when they are not used, or when its client is closed.
        """
        self.connection = connection
        self._watches = watches
        self._is_caller = is_caller
        self._held: Sequence[MeshSubscription] = ()
        self._plane: DataPlane | None = None
        self._address = ""

    @property
    def plane(self) -> DataPlane:
        """Return the present data plane. If that is a new one, the held subscriptions move to it first."""
        if self._plane is None or self._needs_new_plane(self._plane):
            return self._move_subscriptions(data_plane(self.connection))
        return self._plane

    def _needs_new_plane(self, plane: DataPlane) -> bool:
        """Return whether the process was forked, or the client has moved to another agent."""
        return plane.process != os.getpid() or self._address != self.connection.first_address

    def _move_subscriptions(self, plane: DataPlane) -> DataPlane:
        """Hold the subscriptions at another data plane, and return it."""
        held = self._held
        self.hold(())
        self._plane, self._address = plane, self.connection.first_address
        self.hold(held)
        return plane

    def hold(self, keys: Sequence[MeshSubscription]) -> None:
        """Keep these subscriptions whether they are used or not, instead of those of the last call."""
        plane = self.plane if keys else self._plane  # a mere release needs no new data plane
        old_keys, self._held = self._held, keys
        if plane is not None and plane.process == os.getpid() and (keys or old_keys):

            def change() -> None:
                plane.hold(keys, is_watched=self._watches)
                plane.release(old_keys)

            plane.runtime.submit(change)

    def view(self) -> PlaneView:
        """Begin a use of the present values."""
        plane = self.plane
        if self._is_caller:
            plane.add_caller(self.connection)
        return PlaneView(plane, watches=self._watches, is_use=self._is_caller)

    async def result[T](self, compute: Callable[[PlaneView], T]) -> T:
        """In a user's event loop: return the result of a function, as soon as it no longer raises L{NotArrived}."""
        view = self.view()
        try:
            return compute(view)
        except NotArrived:
            pass
        return await AwaitableResult(self.task_for(compute, view))

    def task_for[T](self, compute: Callable[[PlaneView], T], view: PlaneView) -> ExternalTask[T]:
        """Return a task that calls a function after each update, until it no longer raises L{NotArrived}."""
        plane, seconds = view.plane, self.connection.timeout

        async def repeat() -> T:
            awaited = ""
            try:
                with plane.runtime.timeout(seconds):
                    while True:
                        try:
                            return compute(view)
                        except NotArrived as error:
                            awaited = str(error)
                        await plane.next_change()
            except TimeoutError:
                raise Unavailable(f"after {seconds:g} s, {awaited}") from None

        return ExternalTask(plane.runtime, repeat())

    def state(self) -> list[object]:
        """Return all that a change of the held subscriptions or of the agent can change."""
        plane = self.plane
        held = [plane.subscriptions.get(key) for key in self._held]
        parts = (part for one in held if one for part in (one.value, one.problem))
        return [plane.absence, plane.is_polling, plane.trusted_roots, *parts]

    def change_of(self, state: list[object]) -> AwaitableResult[None]:
        """In a user's event loop: wait until L{state} differs from an earlier result."""
        plane = self.plane

        async def wait() -> None:
            while len(now := self.state()) == len(state) and all(map(is_, now, state, strict=False)):
                await plane.next_change()

        return AwaitableResult(ExternalTask(plane.runtime, wait()))

    def wait_until_released(self) -> AwaitableResult[None]:
        """In a user's event loop: wait until the last L{hold} has taken effect, and unused sockets are closed."""
        runtime = self.plane.runtime  # it runs calls in order, and closes an aborted socket before any later timer
        return AwaitableResult(ExternalTask(runtime, runtime.sleep(0)))
