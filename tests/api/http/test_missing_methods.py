"""Routes whose method a server does not have, since it runs Consul."""

from unittest.mock import Mock

from twisted.internet.defer import fail
from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking
from txconsul.api.http.kv.extensions import call_extension
from txconsul.api.methods.kv.pages import page
from txconsul.errors import NotYetUpgraded, PermissionDenied, UnknownMethod
from txconsul.records.query import Context


class MissingMethodTests(SynchronousTestCase):
    def test_failingChecks(self):
        """The summary of failing checks has status 404 without the method, but not after another error."""
        asking = Asking()
        for error, status in ((UnknownMethod, 404), (PermissionDenied, 403)):
            asking.served.door.call = lambda method, *_, error=error: fail(error(method))
            self.assertEqual(asking.ask("GET", "/v1/txconsul/health/failing").status, status)

    def test_keys(self):
        """An extension of the KV store reports that the server needs an upgrade."""
        api = Mock()
        api.door.call.return_value = fail(UnknownMethod(page.name))
        self.failureResultOf(call_extension(api, page, None, Context(), "no pages"), NotYetUpgraded)
