"""Lists of healthy instances that are kept current by watches, for any thread and event loop."""

from __future__ import annotations

import asyncio
import os
import threading
from collections import OrderedDict
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from typing import NamedTuple

from txconsul.client import Client, ClientError, Instance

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
    """

    def __init__(self) -> None:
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
    """Runs the watches in one thread, which starts with the first of them."""

    def __init__(self, make_client: Callable[[], Client], watches_max: int) -> None:
        """@param watches_max: a further watch ends the one that was not used for the longest time."""
        self._make_client = make_client
        self._watches_max = watches_max
        self._process = os.getpid()
        self._lock = threading.Lock()
        self._lists: OrderedDict[InstanceQuery, InstanceList] = OrderedDict()
        self._thread: _WatchThread | None = None
        #: Threads of parent processes. Closing their loops here would remove the parent's sockets from its epoll.
        self._inherited: list[_WatchThread | None] = []

    def get(self, query: InstanceQuery) -> InstanceList:
        """The list for a query. It is watched from now on."""
        self._forget_parent()
        with self._lock:
            if query in self._lists:
                self._lists.move_to_end(query)
                return self._lists[query]
            if self._thread is None:
                self._thread = _WatchThread(self._make_client())
            if len(self._lists) >= self._watches_max:
                self._thread.end_watch(self._lists.popitem(last=False)[1])
            found = self._lists[query] = InstanceList()
            self._thread.start_watch(query, found)
            return found

    def close(self, wait: bool = True) -> None:
        """End all watches. @param wait: until their connections are closed."""
        self._forget_parent()
        with self._lock:
            thread, self._thread = self._thread, None
            self._lists.clear()
        if thread is not None:
            thread.stop(wait)

    def _forget_parent(self) -> None:
        """After a fork, the thread is gone, and the lists would stay as they are for ever."""
        if self._process != os.getpid():
            self._inherited.append(self._thread)
            self._lock, self._lists, self._thread = threading.Lock(), OrderedDict(), None
            self._process = os.getpid()


class _WatchThread:
    """A thread with an event loop. Other threads call its public methods."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._loop = asyncio.SelectorEventLoop()
        self._stopping = asyncio.Event()
        self._tasks: dict[InstanceList, asyncio.Task[None]] = {}
        self._thread = threading.Thread(target=self._run, name="txconsul-instance-lists", daemon=True)
        self._thread.start()

    def start_watch(self, query: InstanceQuery, found: InstanceList) -> None:
        """Keep a list current."""

        def start() -> None:
            task = self._tasks[found] = self._loop.create_task(self._watch(query, found))
            task.add_done_callback(ended)

        def ended(task: asyncio.Task[None]) -> None:
            del self._tasks[found]
            if not found.ready.done():
                found.update("the transport is closed")

        self._loop.call_soon_threadsafe(start)

    def end_watch(self, found: InstanceList) -> None:
        """End a watch, but only after its first result, for which requests may be waiting."""

        def cancel(ready: Future[None]) -> None:
            if found in self._tasks:
                self._tasks[found].cancel()

        self._loop.call_soon_threadsafe(found.ready.add_done_callback, cancel)

    def stop(self, wait: bool) -> None:
        """End all watches and the thread."""
        self._loop.call_soon_threadsafe(self._stopping.set)
        if wait:
            self._thread.join()

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            runner.run(self._serve())

    async def _serve(self) -> None:
        async with self._client:
            await self._stopping.wait()
            tasks = list(self._tasks.values())
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _watch(self, query: InstanceQuery, found: InstanceList) -> None:
        services = self._client.services
        while True:
            try:
                if isinstance(found.result, str):
                    # A watch would wait for an agent that is down, and requests would not learn the cause.
                    instances = await services.healthy(query.service, tag=query.tag, datacenter=query.datacenter)
                    if instances:  # otherwise the watch tells whether a permission is missing
                        found.update(instances)
                async for instances in services.watch(query.service, tag=query.tag, datacenter=query.datacenter):
                    found.update(instances)
            except Exception as error:
                if isinstance(found.result, str) or not (isinstance(error, ClientError) and error.is_temporary):
                    found.update(str(error))
            await asyncio.sleep(RETRY_SECONDS)
