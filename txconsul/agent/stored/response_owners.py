"""Which of the agent's services need which cached responses."""

from __future__ import annotations

from collections.abc import Callable

#: The key of a response in the agent cache: method, encoded request and token.
ResponseKey = tuple[str, bytes, str]

#: The most tokens for which the responses of one service are stored. Tokens may be replaced every hour.
TOKENS_MAX = 8


class ResponseOwners:
    """Remembers which local services have read each cached response. These services are its owners."""

    def __init__(self) -> None:
        """Begin with no responses and no services."""
        self._owners: dict[ResponseKey, set[str]] = {}
        #: By service and token; the token that was used last is last.
        self._keys: dict[str, dict[str, set[ResponseKey]]] = {}

    def of(self, key: ResponseKey) -> set[str] | frozenset[str]:
        """Return the IDs of the local services that have read a cached response."""
        return self._owners.get(key) or frozenset()

    def count(self, service_id: str, token: str) -> int:
        """Return how many responses a local service has read with a token."""
        return len(self._keys.get(service_id, {}).get(token, ()))

    def add(self, service_id: str, key: ResponseKey) -> set[ResponseKey]:
        """
        Record that the local service C{service_id} has read the cached response C{key}, and therefore needs it.

        A service's responses are tracked for at most L{TOKENS_MAX} ACL tokens. Beyond that limit, its responses for the
        least recently used token are forgotten.

        @return: the keys of the responses that were forgotten for this service.
        """
        self._owners.setdefault(key, set()).add(service_id)
        by_token = self._keys.setdefault(service_id, {})
        keys = by_token[key[2]] = by_token.pop(key[2], set())
        keys.add(key)
        if len(by_token) <= TOKENS_MAX:
            return set()
        forgotten = by_token.pop(next(token for token in by_token if token))  # the roots are read without one
        self._remove(service_id, forgotten)
        return forgotten

    def discard(self, service_id: str, method: str, request: bytes) -> list[ResponseKey]:
        """Forget that a local service has sent a request, with any token. Return the keys of the responses."""
        forgotten = []
        for token, keys in self._keys.get(service_id, {}).items():
            if (key := (method, request, token)) in keys:
                keys.remove(key)
                forgotten.append(key)
        self._remove(service_id, set(forgotten))
        return forgotten

    def keep_only(self, is_registered: Callable[[str], bool]) -> None:
        """Forget which responses a service has read, for each service that is no longer registered."""
        for service_id in [id for id in self._keys if not is_registered(id)]:
            for keys in self._keys.pop(service_id).values():
                self._remove(service_id, keys)

    def _remove(self, service_id: str, keys: set[ResponseKey]) -> None:
        for key in keys:
            self._owners[key].remove(service_id)
            if not self._owners[key]:
                del self._owners[key]
