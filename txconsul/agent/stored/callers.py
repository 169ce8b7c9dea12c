"""
The programs that own stored items without being registered. A I{caller} is a token with the name of a service.

The token of kept keys counts as a caller with an empty name. L{txconsul.agent.stored.cleanup} says when callers end.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import dataclass, field
from math import inf
from operator import attrgetter

from twisted.internet.interfaces import IReactorTime

from txconsul.agent.stored.items import secret_hash
from txconsul.system.throttled_log import ThrottledLog

#: The most callers with a name, besides the connected ones of registered services.
CALLERS_MAX = 64
#: The start of each caller's ID. Earlier releases take it for that of a deregistered service, and delete its items.
_PREFIX = "\0caller "


@dataclass(slots=True, eq=False)
class StoredCaller:
    """
    A token with a name.

    @ivar id: stands for it among the owners of an item. It has only the token's hash.
    @ivar users: the streams or the kept reads that need it now.
    @ivar idle_since: when the last of them ended, by the reactor's clock; infinite while there is one.
    @ivar was_registered: whether a service with its name has been registered at this agent.
    """

    id: str
    token: str
    name: str
    users: set[Hashable] = field(default_factory=set)
    idle_since: float = inf
    was_registered: bool = False


class Callers:
    """
    The callers of an agent.

    @ivar awaited: the IDs of the callers of earlier runs that have not returned. Their tokens are unknown.
    @ivar on_added: called after a caller was added.
    @ivar on_idle: called with a caller that has lost its last user.
    @ivar on_removed: called after callers were removed.
    """

    def __init__(self, is_service: Callable[[str], bool], clock: IReactorTime) -> None:
        """
        Begin without callers.

        @param is_service: returns whether a service with a name is registered at this agent.
        """
        self.awaited: set[str] = set()
        self.on_added: Callable[[], object] = lambda: None
        self.on_idle: Callable[[StoredCaller], object] = lambda caller: None
        self.on_removed: Callable[[], object] = lambda: None
        self._is_service = is_service
        self._clock = clock
        self._log = ThrottledLog(clock, "txconsul.cache")
        self._by_id: dict[str, StoredCaller] = {}
        self._by_token: dict[str, dict[str, StoredCaller]] = {}

    def __iter__(self) -> Iterator[StoredCaller]:
        return iter(self._by_id.values())

    def has(self, id: str) -> bool:
        """Return whether a caller with this ID exists, or may still return."""
        return id in self._by_id or id in self.awaited

    def of_token(self, token: str) -> list[StoredCaller]:
        """Return the callers with a token."""
        return [*self._by_token.get(token, {}).values()]

    def await_earlier(self, owners: Iterable[str]) -> None:
        """Let the callers among the owners of the loaded items keep them, until they return or are removed."""
        self.awaited = {id for id in owners if id.startswith(_PREFIX)}

    def add(self, token: str, name: str, user: Hashable) -> str | None:
        """
        Record that a token which was accepted is in use, until L{release} is called with the same arguments.

        @param name: the service whose certificate the token has got; empty for kept keys.
        @return: the caller's ID; None if there are too many callers.
        """
        id, is_registered = _id_of(token, name), bool(name) and self._is_service(name)
        if (caller := self._by_id.get(id)) is None:
            if name and not self._make_room(is_registered=is_registered):
                text = "Nothing is stored for an outage for more than {limit} unregistered programs: service={name}"
                self._log.warn("callers", text, limit=CALLERS_MAX, name=name)
                return None
            caller = self._by_id[id] = self._by_token.setdefault(token, {})[name] = StoredCaller(id, token, name)
            self.awaited.discard(id)
            self.on_added()
        caller.users.add(user)
        caller.idle_since = inf
        caller.was_registered |= is_registered
        return id

    def release(self, token: str, name: str, user: Hashable) -> None:
        """Undo L{add}, if it was called. The caller stays."""
        caller = self._by_token.get(token, {}).get(name)
        if caller is not None and user in caller.users:
            caller.users.remove(user)
            if not caller.users:
                caller.idle_since = self._clock.seconds()
                self.on_idle(caller)

    def note_registration(self, name: str) -> None:
        """Record that a service with this name was registered."""
        for caller in self:
            caller.was_registered |= caller.name == name

    def remove(self, ids: Iterable[str]) -> None:
        """Remove the callers with these IDs, also if they are only awaited."""
        known = [*filter(self.has, ids)]
        for id in known:
            self.awaited.discard(id)
            if (caller := self._by_id.pop(id, None)) is not None:
                del self._by_token[caller.token][caller.name]
                if not self._by_token[caller.token]:
                    del self._by_token[caller.token]
        if known:
            self.on_removed()

    def remove_token(self, token: str) -> None:
        """Remove the callers with a token that a server has refused."""
        start = _id_of(token, "")
        self.remove([id for id in (*self._by_id, *self.awaited) if id.startswith(start)])

    def _make_room(self, *, is_registered: bool) -> bool:
        """Remove the callers that have been idle longest until a new one fits, and return whether it does."""
        counted = [one for one in self if one.name and not (one.users and self._is_service(one.name))]
        idle = sorted((one for one in counted if not one.users), key=attrgetter("idle_since"))
        excess = max(0, len(counted) + (not is_registered) - CALLERS_MAX)
        self.remove([one.id for one in idle[:excess]])
        return is_registered or excess <= len(idle)


def _id_of(token: str, name: str) -> str:
    return f"{_PREFIX}{secret_hash(token)} {name}"
