"""
A cache of authorizers, by the rules of their policies.

A changed policy gives another key, so entries need no invalidation. Only the changed policy is parsed again. An
authorizer is cached while a token uses it, so those of deleted tokens take no memory.
"""

from __future__ import annotations

from collections import deque
from weakref import WeakValueDictionary

from txconsul.acl.authorizer import Authorizer, authorizer
from txconsul.acl.resource_types import Policy
from txconsul.acl.rules import read_stored
from txconsul.records.acl.objects import ACLPolicy

#: Maximum size of the cached rules, in characters: a hundred thousand short rules, which take about 30 MB.
CHARACTERS_MAX = 4 * 1024 * 1024
#: Each policy counts for this many characters more, so at most 1,024 small ones are cached.
_CHARACTERS_PER_POLICY = 4096
#: This many of the newest authorizers are cached without a token, for short-lived tokens with the same policies.
NEWEST_CACHED = 16


class AuthorizerCache:
    """Authorizers by their policies, and parsed policies by their text. The oldest policies are dropped first."""

    def __init__(self, characters_max: int = CHARACTERS_MAX) -> None:
        self._characters_max = characters_max
        self._characters = 0
        self._policies: dict[str, Policy] = {}
        self._authorizers: WeakValueDictionary[tuple[bool, tuple[str, ...]], Authorizer] = WeakValueDictionary()
        self._newest: deque[Authorizer] = deque(maxlen=NEWEST_CACHED)

    def of(self, policies: tuple[ACLPolicy, ...], *, default: bool) -> Authorizer:
        """Return the authorizer for these policies. The same rules return the same object, while it is in use."""
        key = default, tuple([policy.rules for policy in policies])
        cached = self._authorizers.get(key)
        if cached is None:
            cached = self._authorizers[key] = authorizer(policies, default=default, read=self._parse)
            self._newest.append(cached)
        return cached

    def _parse(self, rules: str) -> Policy:
        policy = self._policies.get(rules)
        if policy is None:
            policy = self._policies[rules] = read_stored(rules)
            self._characters += len(rules) + _CHARACTERS_PER_POLICY
            while self._characters > self._characters_max:
                oldest = next(iter(self._policies))
                del self._policies[oldest]
                self._characters -= len(oldest) + _CHARACTERS_PER_POLICY
        return policy
