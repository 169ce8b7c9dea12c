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
    @ivar on_unused: called with a token that has lost its last proxy.
    """

    def __init__(self, is_registered: Callable[[str], bool]) -> None:
        self._is_registered = is_registered
        self.on_unused: Callable[[str], object] = lambda token: None
        #: By the ID of a proxy, and then by purpose.
        self._tokens: dict[str, dict[str, str]] = {}
        self._proxies: dict[str, set[_Use]] = {}

    def add(self, proxy_id: str, token: str, purpose: str = "") -> None:
        """
        Record that a registered proxy was authorized with a token.
        @param purpose: set if the agent itself reads with the token for the proxy. Each purpose has one token.
        """
        if not self._is_registered(proxy_id):
            return
        tokens = self._tokens.setdefault(proxy_id, {})
        if tokens.get(purpose, token) != token:
            self._remove_use(tokens[purpose], (proxy_id, purpose))
        tokens[purpose] = token
        self._proxies.setdefault(token, set()).add((proxy_id, purpose))

    def service_changed(self, id: str) -> None:
        """Forget the tokens of a service if it is no longer registered."""
        if id in self._tokens and not self._is_registered(id):
            for purpose, token in self._tokens.pop(id).items():
                self._remove_use(token, (id, purpose))

    def _remove_use(self, token: str, use: _Use) -> None:
        self._proxies[token].remove(use)
        if not self._proxies[token]:
            del self._proxies[token]
            self.on_unused(token)

    def is_known(self, proxy_id: str) -> bool:
        """Return whether a proxy has presented a token since the agent's start."""
        return "" in self._tokens.get(proxy_id, ())

    def proxies_of(self, token: str) -> set[str]:
        """Return the IDs of the proxies that have last presented a token."""
        return {id for id, purpose in self._proxies.get(token, ()) if not purpose}

    def has(self, token: str) -> bool:
        """Whether a registered proxy uses a token."""
        return any(self._is_registered(id) for id, _ in self._proxies.get(token, ()))
