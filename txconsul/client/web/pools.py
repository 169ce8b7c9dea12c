"""Keeps the connections apart that were verified for different names or services."""

from __future__ import annotations

import threading
from collections import Counter, OrderedDict
from collections.abc import Callable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from txconsul.client.mesh.ssl_contexts import MeshDestination

    #: What the connections of a pool were verified for.
    PoolName = str | MeshDestination

#: Seconds for which an idle connection is used again. uvicorn closes it after five, perhaps just as a request is sent.
IDLE_SECONDS = 4


class VerifiedPools[Pool]:
    """
    A pool of connections for each TLS name or service in the mesh, and one with the empty name for other requests.

    An HTTP library finds a connection by address and port. With one pool, a connection whose certificate was verified
    for one service would get the requests for another service at that address.
    """

    def __init__(self, make: Callable[[PoolName], Pool], names_max: int) -> None:
        self._make: Callable[[PoolName], Pool] = make
        self._names_max = names_max
        self._lock = threading.Lock()
        self.default: Pool = make("")
        self._named: OrderedDict[PoolName, Pool] = OrderedDict()
        self._users: Counter[PoolName] = Counter()

    def acquire(self, name: PoolName) -> Pool:
        """Return the pool for a name. It stays open until L{release}."""
        if not name:
            return self.default
        with self._lock:
            if name not in self._named:
                self._named[name] = self._make(name)
            self._named.move_to_end(name)
            self._users[name] += 1
            return self._named[name]

    def release(self, name: PoolName) -> list[Pool]:
        """End a use, and return the unused pools beyond the limit, which the caller closes."""
        if not name:
            return []
        with self._lock:
            self._users -= Counter([name])
            unused = [other for other in self._named if other not in self._users]
            return [self._named.pop(other) for other in unused[: max(0, len(self._named) - self._names_max)]]

    def all(self) -> list[Pool]:
        """Return all pools."""
        with self._lock:
            return [self.default] + [self._named[name] for name in self._named]
