"""The tokens of an agent's registered proxies. What they have read is never evicted from the caches."""

from __future__ import annotations

from collections.abc import Callable

#: The source in the context of a proxy's queries.
PROXY_SOURCE = "proxy"


class ProxyTokens:
    """
    The last token of each proxy. It counts until the proxy is deregistered, also while Envoy is not connected: an Envoy
    that restarts during an outage of the servers needs the cached data.

    @param is_registered: whether the agent has a service with an ID.
    """

    def __init__(self, is_registered: Callable[[str], bool]) -> None:
        self._is_registered = is_registered
        self._tokens: dict[str, str] = {}
        self._proxies: dict[str, set[str]] = {}

    def add(self, proxy_id: str, token: str) -> None:
        """A proxy was authorized with a token."""
        if self._tokens.get(proxy_id) == token or not self._is_registered(proxy_id):
            return
        for id in [id for id in self._tokens if id == proxy_id or not self._is_registered(id)]:
            earlier = self._tokens.pop(id)
            self._proxies[earlier].remove(id)
            if not self._proxies[earlier]:
                del self._proxies[earlier]
        self._tokens[proxy_id] = token
        self._proxies.setdefault(token, set()).add(proxy_id)

    def has(self, token: str) -> bool:
        """Whether a registered proxy uses a token."""
        return any(map(self._is_registered, self._proxies.get(token, ())))
