"""
A cache of authorizers, by the rules of their policies.

A changed policy gives another key, so entries need no invalidation. Only the changed policy is parsed again. An
authorizer is cached while a token uses it, so those of deleted tokens take no memory.
"""

from __future__ import annotations

from typing import Any
from weakref import WeakKeyDictionary, WeakValueDictionary

from txconsul.acl.authorizer import PolicyAuthorizer, authorizer
from txconsul.acl.resource_types import Policy
from txconsul.acl.rules import read_stored
from txconsul.basics.sized_cache import Held, SizedCache
from txconsul.records.acl.objects import ACLPolicy

#: The memory of a cached token without its authorizer.
TOKEN_BYTES = 500
#: The memory of a parsed policy and of an authorizer: of each one, and for each character of its rules.
_POLICY_BYTES, _POLICY_FACTOR = 1000, 8
_AUTHORIZER_BYTES, _AUTHORIZER_FACTOR = 1800, 4


class AuthorizerCache:
    """
    Authorizers by their policies, and parsed policies by their text.

    @param tokens: the cache that refers to the authorizers. Each counts for it once, however many tokens share it.
    """

    def __init__(self, tokens: SizedCache[str, Any]) -> None:
        self._tokens = tokens
        self._policies: SizedCache[str, Policy] = SizedCache("acl_rules", tokens.budget)
        self._sizes: WeakKeyDictionary[PolicyAuthorizer, Held] = WeakKeyDictionary()
        self._authorizers: WeakValueDictionary[tuple[bool, tuple[str, ...]], PolicyAuthorizer] = WeakValueDictionary()

    def of(self, policies: tuple[ACLPolicy, ...], *, default: bool) -> PolicyAuthorizer:
        """Return the authorizer for these policies. The same rules return the same object, while it is in use."""
        key = default, tuple([policy.rules for policy in policies])
        cached = self._authorizers.get(key)
        if cached is None:
            cached = self._authorizers[key] = authorizer(policies, default=default, read=self._parse)
            size = _AUTHORIZER_BYTES + _AUTHORIZER_FACTOR * sum(map(len, key[1]))
            self._sizes[cached] = self._tokens.hold(size)
        return cached

    def _parse(self, rules: str) -> Policy:
        policy = self._policies.get(rules)
        if policy is None:
            policy = read_stored(rules)
            self._policies.put(rules, policy, _POLICY_BYTES + _POLICY_FACTOR * len(rules))
        else:
            self._policies.hits += 1
        return policy
