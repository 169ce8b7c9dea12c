"""Pin the data of proxies in all caches that have a part of it, so that it does not displace that of other requests."""

from __future__ import annotations

from collections.abc import Callable, Hashable

from txconsul.agent.cache.streamed_requests import may_stream, subscription_key
from txconsul.api.methods.catalog.reads import health_service_nodes
from txconsul.api.rpc.result_cache import cached_reply, result_key
from txconsul.basics.caching.entry import CacheEntry
from txconsul.basics.sized_cache import Budget
from txconsul.basics.steps import Steps

#: Keys, each with the name of its cache.
_Keys = list[tuple[str, Hashable]]


class ProxyData:
    """
    The entries of the agent cache that a registered proxy has read, or for which any proxy waits.

    @param is_proxy_token: whether a registered proxy uses a token.
    """

    def __init__(self, budget: Budget, is_proxy_token: Callable[[str], bool]) -> None:
        self._budget = budget
        self._is_proxy_token = is_proxy_token
        self._by_token: dict[str, dict[CacheEntry, _Keys]] = {}

    def review(self, entry: CacheEntry) -> None:
        """Pin an entry if a proxy needs it, and otherwise unpin it."""
        token = entry.request[2].token
        is_needed = entry.is_for_proxy and (bool(entry.waiters) or self._is_proxy_token(token))
        if is_needed == (entry in self._by_token.get(token, ())):
            return
        if is_needed:
            keys = self._by_token.setdefault(token, {})[entry] = _keys_of(entry)
        else:
            keys = self._by_token[token].pop(entry)
            if not self._by_token[token]:
                del self._by_token[token]
        for cache in self._budget.caches:
            for cache_name, key in keys:
                if cache_name == cache.name:
                    (cache.pin if is_needed else cache.unpin)(key)

    def release(self, token: str) -> Steps[None]:
        """Unpin what was kept only for the registered proxies with a token."""
        for entry in [*self._by_token.get(token, ())]:
            self.review(entry)
            yield


def _keys_of(entry: CacheEntry) -> _Keys:
    """Return the key of an entry, and those of the subscription or the result that its fetches may use."""
    method, request, context = entry.request
    keys: _Keys = [("agent_cache", entry.key)]
    if method == health_service_nodes.name and may_stream(request):
        keys.append(("subscriptions", subscription_key(request, request.datacenter, context.token)))
    if cached_reply(method) is not None:
        key = result_key(method, request, context.token)
        keys += [("results", key), ("results", (*key[:2], None))]
    return keys
