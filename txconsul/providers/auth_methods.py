"""
Uses auth methods, whose types are plugins.

The object of a method is cached until the method's definition changes, with the keys that it has fetched.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from copy import deepcopy

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.door.acl_context import BrowserLogin, LoginIdentity
from txconsul.errors import InvalidRequest, RequestRefused, TxconsulError, drop_frames
from txconsul.interfaces import IAuthMethod, IAuthMethodFactory, INetwork
from txconsul.language.go.quote import quote
from txconsul.providers.auth_context import AuthMethodContext
from txconsul.providers.identity_schema import IdentitySchema
from txconsul.providers.plugin_calls import PluginCaller, plugin_log
from txconsul.providers.plugin_lookup import PluginLookup
from txconsul.records.acl.objects import ACLAuthMethod
from txconsul.storage.disk_thread import Worker
from txconsul.system.process.plugin_loading import AUTH_METHODS

#: The longest time in seconds for one call. It is longer than a request of the built-in methods may take.
CALL_SECONDS_MAX = 45.0


class VerifiedMethod:
    """
    An auth method whose results are verified. All its errors are L{TxconsulError<txconsul.errors.TxconsulError>}s.

    @raise InvalidRequest: the configuration is invalid, or the plugin is broken.
    """

    def __init__(self, factory: IAuthMethodFactory, config: Mapping[str, object], context: AuthMethodContext) -> None:
        self._clock = context.network.clock
        label = f"the auth method type {quote(factory.name)}"
        self._caller = caller = PluginCaller(label, factory, (RequestRefused,), log=plugin_log(self._clock))
        try:
            method = caller.configure("method", deepcopy(config), context)
        except ValueError as error:
            raise InvalidRequest(str(error)) from None
        self._method = caller.verify(IAuthMethod, method)
        try:
            self._schema = IdentitySchema(method.fields, method.variables)
        except ValueError as error:
            raise InvalidRequest(f"{caller.label} is broken: {error}") from None

    async def check(self) -> None:
        """Verify that the method can work."""
        await self._caller.wait(self._clock, CALL_SECONDS_MAX, self._method, "check")

    def empty_identity(self) -> LoginIdentity:
        """An identity with all fields and variables, all of them empty."""
        return self._schema.empty_identity()

    def browser_login(self) -> BrowserLogin:
        """@raise InvalidRequest: this method takes bearer tokens."""
        if not isinstance(self._method, BrowserLogin):
            raise InvalidRequest(f"{self._caller.label} has no login with OIDC")
        return self._method

    async def identify(self, token: str) -> LoginIdentity:
        """Verify a bearer token, and return its identity."""
        values = await self._caller.wait(self._clock, CALL_SECONDS_MAX, self._method, "identify", token)
        try:
            return self._schema.identity(values)
        except ValueError as error:
            raise InvalidRequest(f"{self._caller.label} returned an invalid identity: {error}") from None


def _without_frames(reason: Failure) -> Failure:
    if reason.check(TxconsulError):
        drop_frames(reason)
    return reason


class AuthMethods:
    """See L{txconsul.door.acl_context.AuthMethodTypes}."""

    def __init__(
        self,
        network: INetwork,
        now: Callable[[], float],
        worker: Worker,
        environment: Mapping[str, str] | None = None,
        plugins: Iterable[object] = (),
        stored: Callable[[], Iterable[ACLAuthMethod]] = tuple,
    ) -> None:
        """
        @param now: seconds since 1970.
        @param worker: searches for plugins.
        @param environment: may name proxies for outgoing requests.
        @param plugins: those that the program gave to the agent.
        @param stored: returns the methods in the state. The others are dropped whenever a method is cached.
        """
        self._network = network
        self._now = now
        self._stored = stored
        self._environment = environment or {}
        self._factories = PluginLookup(AUTH_METHODS.including(plugins), worker, network.clock)
        self._methods: dict[str, tuple[ACLAuthMethod, VerifiedMethod]] = {}

    async def _find_factory(self, method: ACLAuthMethod) -> IAuthMethodFactory:
        factory = await self._factories.find(method.type)
        if factory is None:
            raise InvalidRequest(f"no auth method registered with type: {method.type}")
        return factory

    def _create_method(self, factory: IAuthMethodFactory, method: ACLAuthMethod) -> VerifiedMethod:
        context = AuthMethodContext(
            name=method.name, network=self._network, now=self._now, environment=self._environment
        )
        return VerifiedMethod(factory, method.config or {}, context)

    async def _cached_method(self, method: ACLAuthMethod) -> VerifiedMethod:
        factory = await self._find_factory(method)
        cached = self._methods.get(method.name)
        if cached is None or cached[0] != method:
            self._methods = {one.name: self._methods[one.name] for one in self._stored() if one.name in self._methods}
            cached = self._methods[method.name] = (method, self._create_method(factory, method))
        return cached[1]

    async def validate_type(self, name: str) -> None:
        if await self._factories.find(name) is None:
            raise InvalidRequest(f"Type should be one of: [{' '.join(self._factories.names())}]")

    def check(self, method: ACLAuthMethod) -> Deferred[None]:
        return Deferred.fromCoroutine(self._check(method))

    async def _check(self, method: ACLAuthMethod) -> None:
        await self._create_method(await self._find_factory(method), method).check()

    async def empty_identity(self, method: ACLAuthMethod) -> LoginIdentity:
        return (await self._cached_method(method)).empty_identity()

    def identify(self, method: ACLAuthMethod, bearer_token: str) -> Deferred[LoginIdentity]:
        return Deferred.fromCoroutine(self._identify(method, bearer_token)).addErrback(_without_frames)

    async def _identify(self, method: ACLAuthMethod, bearer_token: str) -> LoginIdentity:
        return await (await self._cached_method(method)).identify(bearer_token)

    async def browser_login(self, method: ACLAuthMethod) -> BrowserLogin:
        return (await self._cached_method(method)).browser_login()
