"""Lists of healthy instances that are kept current by watches, for any thread and event loop."""

from __future__ import annotations

import os
import threading
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Future
from typing import TYPE_CHECKING, NamedTuple

from txconsul.client import Client, ClientError, Instance, Watch
from txconsul.client.connection import ADDRESS_READERS
from txconsul.client.mesh.instances import MeshInstances
from txconsul.client.reads import ReadOptions
from txconsul.client.runtime.call import BlockingCall
from txconsul.client.runtime.tasks import Task

if TYPE_CHECKING:
    from txconsul.client.mesh.source import SourceIdentity

#: Seconds after a lookup has failed.
RETRY_SECONDS = 1.0

Address = tuple[str, int]


class InstanceQuery(NamedTuple):
    """What one watch is for."""

    service: str
    tag: str
    datacenter: str


class InstanceList:
    """
    The result of one watch.

    @ivar ready: is done as soon as there are instances or an error. Those who wait for it cannot cancel it.
    @ivar result: the last known instances, or why there are none.
    @ivar failed: when a request last failed, for each address.
    @ivar source: the caller's identity, if these are instances in the mesh.
    """

    def __init__(self, source: SourceIdentity | None = None) -> None:
        self.source = source
        self.ready: Future[None] = Future()
        self.ready.set_running_or_notify_cancel()
        self.result: Sequence[Instance] | str = "the agent has not responded yet"
        self.failed: dict[Address, float] = {}

    def update(self, result: Sequence[Instance] | str) -> None:
        """Replace the result."""
        self.result = result
        if not self.ready.done():
            self.ready.set_result(None)


class InstanceLists:
    """Runs the watches in the client's thread. An event loop of its own would not work with gevent."""

    def __init__(self, make_client: Callable[[], Client], watches_max: int, source: str | None = None) -> None:
        """
        Begin without watches.

        @param watches_max: a further watch ends the one that was not used for the longest time.
        @param source: the caller's service in the mesh; None for instances outside the mesh.
        """
        self._source = source
        self._make_client = make_client
        self._watches_max = watches_max
        self._process = os.getpid()
        self._lock = threading.Lock()
        self._lists: OrderedDict[InstanceQuery, InstanceList] = OrderedDict()
        self._watches: _Watches | None = None
        ADDRESS_READERS[self] = InstanceLists.close

    def get(self, query: InstanceQuery) -> InstanceList:
        """The list for a query. It is watched from now on."""
        self._forget_parent()
        with self._lock:
            if query in self._lists:
                self._lists.move_to_end(query)
                return self._lists[query]
            if self._watches is None:
                self._watches = _Watches(self._make_client(), self._source)
            if len(self._lists) >= self._watches_max:
                self._watches.end_watch(self._lists.popitem(last=False)[1])
            found = self._lists[query] = InstanceList(self._watches.source)
            self._watches.start_watch(query, found)
            return found

    def close(self, wait: bool = True) -> None:
        """End all watches. @param wait: until their connections are closed."""
        self._forget_parent()
        with self._lock:
            watches, self._watches = self._watches, None
            self._lists.clear()
        if watches is not None:
            watches.stop(wait)

    def _forget_parent(self) -> None:
        """After a fork, the watches are gone, and the lists would stay as they are for ever."""
        if self._process != os.getpid():
            self._lock, self._lists, self._watches = threading.Lock(), OrderedDict(), None
            self._process = os.getpid()


class _Watches:
    """Tasks in the runtime of one client. Other threads call the public methods."""

    def __init__(self, client: Client, source: str | None) -> None:
        self._client = client
        self._runtime = client._connection.runtime
        self._tasks: dict[InstanceList, Task[None]] = {}
        self.source: SourceIdentity | None = None
        if source is not None:
            from txconsul.client.mesh import source as mesh  # it loads Twisted

            self.source = mesh.SourceIdentity(client._connection, source)
            self._runtime.submit(self.source.follow)

    def start_watch(self, query: InstanceQuery, found: InstanceList) -> None:
        """Keep a list current."""

        def start() -> None:
            task = self._tasks[found] = self._runtime.spawn(self._watch(query, found))
            task.add_callback(ended)

        def ended() -> None:
            del self._tasks[found]
            if not found.ready.done():
                found.update("the transport is closed")

        self._runtime.submit(start)

    def end_watch(self, found: InstanceList) -> None:
        """End a watch, but only after its first result, for which requests may be waiting."""
        found.ready.add_done_callback(lambda _: self._runtime.submit(lambda: self._cancel(found)))

    def _cancel(self, found: InstanceList) -> None:
        if found in self._tasks:
            self._tasks[found].cancel()

    def stop(self, wait: bool) -> None:
        """End all watches, and close the client."""
        closing = BlockingCall(self._runtime, self._close())
        if wait:
            closing.wait()

    async def _close(self) -> None:
        for task in self._tasks.values():
            task.cancel()
        await self._client.close()

    def _readers(
        self, query: InstanceQuery
    ) -> tuple[Callable[[], Awaitable[list[Instance]]], Callable[[], Watch[list[Instance]]]]:
        """Return functions that read the instances, and that watch them."""
        services, (name, tag, datacenter) = self._client.services, query
        if self.source is None:
            return (
                lambda: services.healthy(name, tag=tag, datacenter=datacenter, consistency="stale"),
                lambda: services.watch(name, tag=tag, datacenter=datacenter, consistency="stale"),
            )
        options = ReadOptions("cached", None, datacenter, has_cache=True)
        instances = MeshInstances(self._client._connection, name, options, tag)
        return instances.healthy, instances.watch

    async def _watch(self, query: InstanceQuery, found: InstanceList) -> None:
        read, start_watch = self._readers(query)
        while True:
            try:
                if self.source is not None:
                    await self.source.refresh()
                    self.source.require(query.service)
                if isinstance(found.result, str):
                    # A watch would wait for an agent that is down, and requests would not learn the cause.
                    instances = await read()
                    if instances:  # otherwise the watch tells whether a permission is missing
                        found.update(instances)
                watch = start_watch()
                while True:
                    found.update(await watch._next())
            except Exception as error:
                if isinstance(found.result, str) or not (isinstance(error, ClientError) and error.is_temporary):
                    found.update(str(error))
            await self._runtime.sleep(RETRY_SECONDS)
