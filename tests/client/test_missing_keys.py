"""When a watch of settings accepts that it may not read a key that is missing in a list."""

import json
from types import SimpleNamespace

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from txconsul.client import Refused
from txconsul.client.kv import _MissingKeys


def listed(*keys):
    entries = [
        {"Key": key, "Value": None, "Flags": 0, "LockIndex": 0, "CreateIndex": 1, "ModifyIndex": 1} for key in keys
    ]
    return SimpleNamespace(status=200, body=json.dumps(entries).encode(), headers={})


class DefaultTokenTests(SynchronousTestCase):
    """The program has no token and expects the keys C{a} and C{b}. The read of a single key is refused."""

    def watch(self, status=403, local=False, **params):
        async def read(connection, path, more, allowed):
            if path != "/v1/acl/token/self":
                raise Refused(status, "refused")
            return SimpleNamespace(status=200, body=json.dumps({"AccessorID": "default", "Local": local}))

        connection = SimpleNamespace(has_token=False, datacenter="")
        options = SimpleNamespace(read=read, params=params, is_kept=False)
        keys = _MissingKeys(connection, "", ["a", "b"], options, options)
        return lambda *names: Deferred.fromCoroutine(keys.verify(listed(*names)))

    def test_toldOfHiddenKeys(self):
        """
        A key that is missing from the list counts as absent if the agent's default token is global, or is local and
        reads its own datacenter. The response to such a token would say if the key were only hidden.
        """
        self.successResultOf(self.watch(dc="dc2")("a"))
        self.successResultOf(self.watch(local=True)("a"))

    def test_otherRefusal(self):
        """A refusal that is not about a permission is passed on."""
        self.failureResultOf(self.watch(status=429)("a"), Refused)

    def test_lostKey(self):
        """A key that was listed before, and may not be read any more, does not count as deleted."""
        verify = self.watch()
        self.successResultOf(verify("a", "b"))
        self.failureResultOf(verify("a"), Refused)
