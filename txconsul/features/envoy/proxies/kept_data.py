"""Track what the agent caches and stores for a proxy, and release it when the proxy no longer needs it."""

from __future__ import annotations

from collections import Counter

from txconsul.basics.steps import Steps
from txconsul.features.envoy.proxies.proxy_sources import ProxySources
from txconsul.records.query import ReadRequest

#: A method with its request, or the name of a service whose certificate a terminating gateway has.
Need = tuple[str, ReadRequest] | str


class KeptData:
    """The responses and certificates that the agent keeps for one set of a proxy's queries."""

    def __init__(self, proxy_id: str, token: str, sources: ProxySources, users: Counter[tuple[str, Need]]) -> None:
        """@param users: how many of these objects have each need of each proxy. A proxy may have several streams."""
        self._proxy_id = proxy_id
        self._token = token
        self._sources = sources
        self._users = users
        self._needs: set[Need] = set()

    def add(self, need: Need) -> None:
        """Keep a certificate or a response on disk for this proxy, if it is registered at this client agent."""
        if isinstance(need, str):
            self._sources.leaves.keep_for(self._proxy_id, need)
        else:
            self._sources.door.keep_for(self._proxy_id, self._token, *need)
        if need not in self._needs:
            self._needs.add(need)
            self._users[self._proxy_id, need] += 1

    def take_over(self, earlier: KeptData) -> None:
        """Become responsible for the data of queries that are about to end, if they have the same token."""
        if earlier._token == self._token:
            moved = earlier._needs - self._needs
            earlier._needs -= moved
            self._needs |= moved

    def keep_only(self, needed: set[Need]) -> Steps[None]:
        """Release the responses and certificates that are not C{needed}, in the cache and the data directory."""
        for need in self._needs - needed:
            is_last = self._discard(need)
            if not isinstance(need, str):
                self._sources.door.release(self._token, *need)
                if is_last:
                    self._sources.door.stop_keeping(self._proxy_id, *need)
            elif is_last:
                self._sources.leaves.stop_keeping(self._proxy_id, need)
            yield

    def close(self, releases_cache: bool) -> Steps[None]:
        """Stop tracking. The stored data stays for the proxy's next start."""
        for need in [*self._needs]:
            self._discard(need)
            if releases_cache and not isinstance(need, str):
                self._sources.door.release(self._token, *need)
            yield

    def _discard(self, need: Need) -> bool:
        """Forget a need, and return whether no other queries of the proxy have it."""
        key = self._proxy_id, need
        if need in self._needs:
            self._needs.remove(need)
            self._users[key] -= 1
            if not self._users[key]:
                del self._users[key]
        return key not in self._users
