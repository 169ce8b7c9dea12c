"""Lists of healthy instances that are kept current by watches, for any thread and event loop."""

from __future__ import annotations

import os
import random
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from typing import TYPE_CHECKING, NamedTuple

from txconsul.client import Client, ClientError, Instance
from txconsul.client.connection import ADDRESS_READERS
from txconsul.client.runtime.call import BlockingCall
from txconsul.client.runtime.tasks import Task

if TYPE_CHECKING:
    from txconsul.client.mesh.ssl_contexts import MeshDestination

#: Seconds after a lookup has failed.
RETRY_SECONDS = 1.0
#: Seconds for which other instances are preferred after a failure.
AVOID_SECONDS = 5.0

Address = tuple[str, int]


class InstanceQuery(NamedTuple):
    """What one watch is for."""

    service: str
    tag: str
    datacenter: str


class RecentFailures:
    """The addresses at which requests have failed in the last seconds. Threads can share it."""

    def __init__(self, seconds: Callable[[], float] = time.monotonic) -> None:
        self._seconds = seconds
        self._times: dict[Address, float] = {}

    def add(self, address: Address) -> None:
        """Note a failure."""
        self._times = {**self.present(), address: self._seconds()}  # replaced, since other threads read it

    def present(self) -> dict[Address, float]:
        """Return the times of the failures, by their addresses."""
        since = self._seconds() - AVOID_SECONDS
        return {address: when for address, when in self._times.items() if when > since}


class InstanceList:
    """
    The result of one watch.

    @ivar ready: is done as soon as there are instances or an error. Those who wait for it cannot cancel it.
    @ivar result: the last known instances, or why there are none.
    @ivar destination: what the other side must prove to be, if these are instances in the mesh.
    @ivar acl_hint: the end of a sentence that says why ACLs may have hidden instances.
    """

    destination: MeshDestination | None = None
    acl_hint = ""

    def __init__(self, failed: RecentFailures) -> None:
        self.failed = failed
        self.ready: Future[None] = Future()
        self.ready.set_running_or_notify_cancel()
        self.result: Sequence[Instance] | str = "the agent has not responded yet"

    def update(self, result: Sequence[Instance] | str) -> None:
        """Replace the result."""
        self.result = result
        if result and not isinstance(result, str):  # so ACLs do not hide this service
            self.acl_hint = ""
        if not self.ready.done():
            self.ready.set_result(None)

    def candidates(self) -> Iterator[Instance]:
        """Yield the instances in the order in which a request tries them."""
        instances = () if isinstance(self.result, str) else self.result
        if instances:
            yield (first := random.choice(instances))
            yield from (one for one in random.sample(instances, len(instances)) if one is not first)


class InstanceLists:
    """Runs the watches in the client's thread. An event loop of its own would not work with gevent."""

    def __init__(self, make_client: Callable[[], Client], watches_max: int) -> None:
        """
        Begin without watches.

        @param watches_max: a further watch ends the one that was not used for the longest time.
        """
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
                self._watches = _Watches(self._make_client())
            if len(self._lists) >= self._watches_max:
                self._watches.end_watch(self._lists.popitem(last=False)[1])
            instance_list = self._lists[query] = InstanceList(RecentFailures())
            self._watches.start_watch(query, instance_list)
            return instance_list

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

    def __init__(self, client: Client) -> None:
        self._client = client
        self._runtime = client._connection.runtime
        self._tasks: dict[InstanceList, Task[None]] = {}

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

    async def _watch(self, query: InstanceQuery, found: InstanceList) -> None:
        services, (name, tag, datacenter) = self._client.services, query
        while True:
            try:
                if isinstance(found.result, str):
                    # A watch would wait for an agent that is down, and requests would not learn the cause.
                    instances = await services.healthy(name, tag=tag, datacenter=datacenter, consistency="stale")
                    found.acl_hint = instances._acl_hint
                    if instances:  # otherwise the watch tells whether a permission is missing
                        found.update(instances)
                watch = services.watch(name, tag=tag, datacenter=datacenter, consistency="stale")
                while True:
                    found.update(await watch._next())
            except Exception as error:
                if isinstance(found.result, str) or not (isinstance(error, ClientError) and error.is_temporary):
                    found.update(str(error))
            await self._runtime.sleep(RETRY_SECONDS)
