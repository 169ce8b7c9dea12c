"""Tests that every provider of IAuthMethodFactory must pass."""

from __future__ import annotations

import time
from collections.abc import Mapping
from unittest import SkipTest

from twisted.internet.defer import Deferred, gatherResults

from txconsul.errors import InvalidRequest, RequestRefused
from txconsul.interfaces import IAuthMethodFactory
from txconsul.providers.auth_context import AuthMethodContext
from txconsul.providers.auth_methods import VerifiedMethod
from txconsul.providers.plugin_calls import start_call
from txconsul.system.process.plugin_loading import AUTH_METHODS
from txconsul.testing.contracts.plugin_case import PluginCase, advancing_time


class AuthMethodContract(PluginCase):
    """
    A test case of your plugin inherits this class and C{TestCase}, and defines L{make_factory} and L{make_token}.

    @ivar config: a valid configuration.
    @ivar invalid_config: one that the plugin refuses; None skips that test.
    @ivar expected_variables: the variables of the identity that L{make_token} stands for.
    """

    config: Mapping[str, object] = {}
    invalid_config: Mapping[str, object] | None = None
    expected_variables: Mapping[str, str] = {}

    def make_factory(self) -> IAuthMethodFactory:
        """Return the factory."""
        raise NotImplementedError()

    def make_token(self) -> str:
        """Return a bearer token that is valid now."""
        raise NotImplementedError()

    def _context(self) -> AuthMethodContext:
        return AuthMethodContext(name="contract", network=self.network, now=time.time, environment={})

    def _method(self) -> VerifiedMethod:
        return VerifiedMethod(self.make_factory(), dict(self.config), self._context())

    @advancing_time
    async def test_interface(self) -> None:
        """The factory and its method provide their interfaces, and the method passes its own check."""
        AUTH_METHODS.verify(self.make_factory())
        await self._method().check()

    def test_invalidConfiguration(self) -> None:
        """An invalid configuration is refused with a reason."""
        if self.invalid_config is None:
            raise SkipTest("invalid_config is not set")
        with self.assertRaises((ValueError, InvalidRequest)):  # type: ignore[arg-type]
            self.make_factory().method(dict(self.invalid_config), self._context())

    @advancing_time
    async def test_validToken(self) -> None:
        """A valid token gives all declared fields, also without C{check} before, and in calls that overlap."""
        method = self._method()
        calls = [Deferred.fromCoroutine(method.identify(self.make_token())) for _ in range(2)]
        for identity in await gatherResults(calls, consumeErrors=True):
            self.assertEqual(dict(identity.variables), dict(self.expected_variables))

    @advancing_time
    async def test_invalidTokens(self) -> None:
        """Other tokens are refused, also after a valid one, and not by an unexpected exception."""
        method, valid = self.make_factory().method(dict(self.config), self._context()), self.make_token()
        await start_call(method.identify, valid)
        for token in (
            "",
            " ",
            "invalid",
            "a.b.c",
            valid[: len(valid) // 2],
            f"x{valid}",
            "\0\r\n\u00e9",
            "x" * 100_000,
        ):
            with self.assertRaises(RequestRefused):
                await start_call(method.identify, token)
