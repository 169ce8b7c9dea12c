"""The instances in the mesh for HTTP requests, from the data plane of the process. Any thread can ask for them."""

from __future__ import annotations

import os
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from random import Random

from txconsul.client import Client, Instance
from txconsul.client.connection import ADDRESS_READERS
from txconsul.client.mesh.credentials import MeshIdentity
from txconsul.client.mesh.ssl_contexts import LockoutCheck, MeshDestination
from txconsul.client.mesh.subscriber import NotArrived, PlaneView, Subscriber
from txconsul.client.mesh.upstream import Destination, MeshUpstream, Targets
from txconsul.client.runtime.call import BlockingCall
from txconsul.client.web.instance_lists import InstanceList, InstanceQuery, RecentFailures
from txconsul.errors import TxconsulError


class MeshLists:
    """Like L{InstanceLists<txconsul.client.web.instance_lists.InstanceLists>}, for a caller in the mesh."""

    def __init__(self, make_client: Callable[[], Client], source: str, *, routing: bool | None) -> None:
        """
        Begin without subscriptions.

        @param source: the caller's own service.
        @param routing: see L{MeshUpstream}.
        """
        self._make_client = make_client
        self._source = MeshIdentity(source)
        self._routing = routing
        self._failed: RecentFailures | None = None
        self._subscriber: Subscriber | None = None
        self._random, self._lock, self._process = Random(), threading.Lock(), os.getpid()
        ADDRESS_READERS[self] = MeshLists.close

    def get(self, query: InstanceQuery) -> InstanceList:
        """Return the instances for one request."""
        if self._process != os.getpid():  # or all workers would choose the same instances
            self._random, self._lock, self._process = Random(), threading.Lock(), os.getpid()
        with self._lock:  # a second client, made by another thread, would never be closed
            subscriber = self._subscriber or Subscriber(self._make_client()._connection, watches=True)
            self._subscriber = subscriber
            failed = self._failed = self._failed or RecentFailures(subscriber.connection.seconds)
        datacenter = query.datacenter or subscriber.connection.datacenter
        upstream = MeshUpstream(
            query.service, self._random, tag=query.tag, datacenter=datacenter, routing=self._routing
        )
        instance_list, view = _MeshList(failed, subscriber, self._source, upstream), subscriber.view()
        try:
            instance_list.fill(view)
        except NotArrived:
            task = subscriber.task_for(instance_list.fill, view)
            task.start(lambda: instance_list.finish(task.result))
        return instance_list

    def close(self, wait: bool = True) -> None:
        """Close the client. Its subscriptions end unless others use them. @param wait: until that is done."""
        subscriber, self._subscriber = self._subscriber, None
        if subscriber is not None:
            closing = BlockingCall(subscriber.connection.runtime, subscriber.connection.close())
            if wait:
                closing.wait()


class _MeshList(InstanceList):
    def __init__(
        self, failed: RecentFailures, subscriber: Subscriber, source: MeshIdentity, upstream: MeshUpstream
    ) -> None:
        super().__init__(failed)
        self._lockout = LockoutCheck(subscriber, source)
        self._source = source
        self._upstream = upstream
        self._targets: Targets | None = None
        self._chosen: Destination | None = None

    def fill(self, view: PlaneView) -> None:
        """Choose the destination, or store why there is none. @raise NotArrived: the agent must send more first."""
        upstream = self._upstream
        try:
            upstream.subscribe(view)
            credentials = upstream.credentials(view, self._source)
            if self._targets is None:
                self._targets = upstream.choose_targets(view)
            chosen = upstream.destination(view, self._targets)
        except NotArrived:
            raise
        except TxconsulError as error:
            self.update(str(error))
            return
        upstream.warn_of_ignored_entries(view)
        with suppress(StopIteration):
            datacenter = next(chosen.group.in_order(weighted=False)).datacenter
            self.destination = MeshDestination(credentials, chosen.service, datacenter, ssl.SSLContext, self._lockout)
            self._chosen = chosen
        self.update(())

    def finish(self, result: Callable[[], None]) -> None:
        """Store the error of a wait for L{fill}, if it had one."""
        try:
            result()
        except Exception as error:
            self.update(str(error))

    def candidates(self) -> Iterator[Instance]:
        return iter(()) if self._chosen is None else self._upstream.instances(self._chosen)
