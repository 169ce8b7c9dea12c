"""Declared methods can be called by reference."""

from inspect import unwrap

from twisted.trial.unittest import SynchronousTestCase

from txconsul.api.methods.kv import keys
from txconsul.door.method_registry import METHODS, call_method
from txconsul.errors import PermissionDenied
from txconsul.records.query import Context


class CallMethodTests(SynchronousTestCase):
    """L{call_method} with a function that a decorator returned."""

    request = METHODS["KVS.Get"].request()

    def test_notWrapped(self) -> None:
        """
        The function that is registered for C{KVS.Get} is C{keys.get} itself, once the tests' own wrapper is removed.
        """
        self.assertIs(unwrap(METHODS["KVS.Get"].function), keys.get)

    def test_name(self) -> None:
        """
        L{call_method} calls the given callable with the method's name, the request and the context, and returns its
        result in a Deferred.
        """
        context = Context(token="secret")
        result = call_method(lambda *arguments: arguments, keys.get, self.request, context)
        self.assertEqual(self.successResultOf(result), ("KVS.Get", self.request, context))

    def test_error(self) -> None:
        """If the callable given to L{call_method} raises an error, the returned Deferred fails with it."""

        def refuse(*arguments: object) -> None:
            raise PermissionDenied()

        self.failureResultOf(call_method(refuse, keys.get, self.request, Context()), PermissionDenied)
