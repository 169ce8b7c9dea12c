"""Tells the leader's record of calls which destinations have changed in the catalog."""

from __future__ import annotations

from collections.abc import Iterator

from twisted.internet.defer import Deferred

from txconsul.records.mesh.intentions import ANY
from txconsul.state.db.watches import Key


class ChangedDestinations:
    """Collects the destinations whose instances or checks are written; a L{txconsul.state.store.DerivedCache}."""

    def __init__(self) -> None:
        self._names = set[str]()
        self._waiting: Deferred[None] | None = None

    def __len__(self) -> int:
        """Return 1, since the store tells an empty cache nothing."""
        return 1

    def invalidate(self, touched: set[Key] | None) -> list[Iterator[None]]:
        """Note the destinations among the watch keys of a write."""
        for kind, name in touched or ():
            if kind == "mesh" and name != ANY:
                self._names.add(str(name))
        if self._names and (waiting := self._waiting) is not None:
            self._waiting = None
            waiting.callback(None)
        return []

    async def wait(self) -> None:
        """Wait until there is a changed destination."""
        if not self._names:
            self._waiting = Deferred()
            await self._waiting

    def take(self) -> set[str]:
        """Return the changed destinations, in lower case, and forget them."""
        names, self._names = self._names, set()
        return names
