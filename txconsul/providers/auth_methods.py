"""
The types of auth methods.

The object of a method is cached until the method's definition changes, with the keys that it has fetched.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from importlib import import_module
from typing import Protocol

from twisted.internet.defer import Deferred

from txconsul.door.acl_context import Identity
from txconsul.errors import InvalidRequest
from txconsul.interfaces import INetwork
from txconsul.records.acl.objects import ACLAuthMethod


class _AuthMethod(Protocol):
    """An auth method of one type."""

    async def check(self) -> None:
        """
        Check that the servers on which the method depends respond.

        @raise InvalidRequest: they do not.
        """

    def empty_identity(self) -> Identity:
        """Return an identity with all fields of this method, all of them empty."""

    async def identify(self, token: str, now: float) -> Identity:
        """Verify a bearer token at this time, in seconds since 1970, and return its identity."""


#: The class of each type, C{module:class}, imported when it is first used.
_TYPES = {
    "jwt": "txconsul.providers.jwt_method:JWTMethod",
    "kubernetes": "txconsul.providers.kubernetes:KubernetesMethod",
}


class AuthMethods:
    """
    See L{txconsul.door.acl_context.AuthMethods}.

    @param now: seconds since 1970.
    @param environment: may name proxies for outgoing requests.
    """

    types = sorted(_TYPES)

    def __init__(
        self, network: INetwork, now: Callable[[], float], environment: Mapping[str, str] | None = None
    ) -> None:
        self._network = network
        self._now = now
        self._environment = environment or {}
        self._methods: dict[str, tuple[ACLAuthMethod, _AuthMethod]] = {}

    def _create_method(self, method: ACLAuthMethod) -> _AuthMethod:
        module, _, name = _TYPES[method.type].partition(":")
        instance: _AuthMethod = getattr(import_module(module), name)(method, self._network, self._environment)
        return instance

    def _cached_method(self, method: ACLAuthMethod) -> _AuthMethod:
        if method.type not in _TYPES:
            raise InvalidRequest(f"no auth method registered with type: {method.type}")
        cached = self._methods.get(method.name)
        if cached is None or cached[0] != method:
            cached = self._methods[method.name] = (method, self._create_method(method))
        return cached[1]

    def check(self, method: ACLAuthMethod) -> Deferred[None]:
        return Deferred.fromCoroutine(self._check(method))

    async def _check(self, method: ACLAuthMethod) -> None:
        await self._create_method(method).check()

    def empty_identity(self, method: ACLAuthMethod) -> Identity:
        return self._cached_method(method).empty_identity()

    def identify(self, method: ACLAuthMethod, bearer_token: str) -> Deferred[Identity]:
        return Deferred.fromCoroutine(self._identify(method, bearer_token))

    async def _identify(self, method: ACLAuthMethod, bearer_token: str) -> Identity:
        return await self._cached_method(method).identify(bearer_token, self._now())
