"""Calls the functions of methods directly, with tokens that have exactly some permissions."""

from collections.abc import Awaitable, Generator

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.door.guarded import Guarded
from txconsul.acl.authorizer import PolicyAuthorizer
from txconsul.acl.rules import read_rules
from txconsul.api.methods.all_methods import METHODS
from txconsul.basics.steps import finish
from txconsul.door.authorizer import ALLOW_ALL, TokenAuthorizer
from txconsul.door.method_registry import Read, Write
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import PermissionDenied, TxconsulError


def permitted(permissions="", default=False):
    """
    Return the authorizer of a token.

    @param permissions: words such as C{acl:read}, C{node:write:a} or C{key_prefix:read:}.
    """
    rules = []
    for resource, verb, *name in (word.split(":") for word in permissions.split()):
        if resource == "intention":
            rules.append(f'service "{name[0]}" {{ policy = "read" intentions = "{verb}" }}')
        else:
            rules.append(f'{resource} "{name[0]}" {{ policy = "{verb}" }}' if name else f'{resource} = "{verb}"')
    return TokenAuthorizer("accessor", PolicyAuthorizer(map(read_rules, rules), default=default), secret="secret")


def without_each(permissions):
    """Yield each of some permissions, and an authorizer that has all the others."""
    words = permissions.split()
    for word in words:
        yield word, permitted(" ".join(other for other in words if other != word))


class EndpointTestCase(SynchronousTestCase):
    """A server with ACLs and a state in memory."""

    def setUp(self):
        self.served = Guarded()
        self.server, self.store, self.leader = self.served.context, self.served.store, self.served.leader

    def outcome(self, result):
        """Return the final value of what a function has returned, or raise its error."""
        if isinstance(result, Generator):
            return finish(result)
        if isinstance(result, Awaitable):
            results = []
            (result if isinstance(result, Deferred) else Deferred.fromCoroutine(result)).addBoth(results.append)
            self.served.clock.advance(0)
            (result,) = results
            getattr(result, "raiseException", int)()
        return result

    def call(self, name, authorizer=ALLOW_ALL, /, **fields):
        """Return the value of a method for a request with these fields. Of a write, that is its command."""
        method = METHODS[name]
        request = method.request(**fields)
        if isinstance(method, Read):
            return self.outcome(method.function(self.store, request, authorizer))[1]
        if isinstance(method, Write):
            return self.outcome(method.function(self.store, request, authorizer, self.leader))
        result = self.outcome(method.function(self.server, request, authorizer))
        return result.value if isinstance(result, ReadResponse) else result

    def assertRefused(self, cause, function, /, *arguments, **fields):
        """Assert that a function fails with an error of txconsul that names the cause."""
        error = self.assertRaises(TxconsulError, lambda: self.outcome(function(*arguments, **fields)))
        self.assertIn(cause, str(error))

    def assertNeeds(self, permissions, function):
        """Assert that a function of an authorizer is refused without each of these permissions, and needs no other."""
        for _, authorizer in without_each(permissions):
            with self.assertRaises(PermissionDenied):
                self.outcome(function(authorizer))
        return self.outcome(function(permitted(permissions)))
