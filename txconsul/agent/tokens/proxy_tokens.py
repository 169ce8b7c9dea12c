"""The tokens of an agent's registered proxies. What they have read is never evicted from the caches."""

from __future__ import annotations

from collections.abc import Callable

#: The source in the context of a proxy's queries.
PROXY_SOURCE = "proxy"

#: The ID of a proxy, and the purpose of its token.
_Use = tuple[str, str]


class ProxyTokens:
    """
    The last token of each proxy. It counts until the proxy is deregistered, also while Envoy is not connected: an Envoy
    that restarts during an outage of the servers needs the cached data.

    @param is_registered: whether the agent has a service with an ID.
    """

    def __init__(self, is_registered: Callable[[str], bool]) -> None:
        self._is_registered = is_registered
        self._tokens: dict[_Use, str] = {}
        self._proxies: dict[str, set[_Use]] = {}

    def add(self, proxy_id: str, token: str, purpose: str = "") -> None:
        """
        A proxy was authorized with a token.

        @param purpose: for a token with which the agent itself reads for the proxy. It replaces only one like it.
        """
        use = (proxy_id, purpose)
        if self._tokens.get(use) == token or not self._is_registered(proxy_id):
            return
        for old in [old for old in self._tokens if old == use or not self._is_registered(old[0])]:
            earlier = self._tokens.pop(old)
            self._proxies[earlier].remove(old)
            if not self._proxies[earlier]:
                del self._proxies[earlier]
        self._tokens[use] = token
        self._proxies.setdefault(token, set()).add(use)

    def has(self, token: str) -> bool:
        """Whether a registered proxy uses a token."""
        return any(self._is_registered(id) for id, _ in self._proxies.get(token, ()))
