"""Declared methods can be called by reference."""

from __future__ import annotations

from inspect import unwrap

from twisted.trial.unittest import SynchronousTestCase

from txconsul.door.method_registry import METHODS, call_method
from txconsul.errors import PermissionDenied
from txconsul.methods.kv import keys
from txconsul.records.query import Context


class CallMethodTests(SynchronousTestCase):
    """L{call_method} with a function that a decorator returned."""

    request = METHODS["KVS.Get"].request()

    def test_notWrapped(self) -> None:
        """The door runs the declared function itself, apart from the check that the tests add."""
        self.assertIs(unwrap(METHODS["KVS.Get"].function), keys.get)

    def test_name(self) -> None:
        """The caller gets the method's name, and its result comes in a Deferred."""
        context = Context(token="secret")
        result = call_method(lambda *arguments: arguments, keys.get, self.request, context)
        self.assertEqual(self.successResultOf(result), ("KVS.Get", self.request, context))

    def test_error(self) -> None:
        """An error that the caller raises at once fails the Deferred."""

        def refuse(*arguments: object) -> None:
            raise PermissionDenied()

        self.failureResultOf(call_method(refuse, keys.get, self.request, Context()), PermissionDenied)
