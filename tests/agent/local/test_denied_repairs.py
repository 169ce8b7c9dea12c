"""Anti-entropy tells a missing permission from other errors."""

from unittest.mock import Mock

from twisted.internet.defer import Deferred, fail, maybeDeferred, succeed
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.local import antientropy
from txconsul.agent.local.antientropy import AntiEntropy
from txconsul.errors import Conflict, InvalidRequest, NoLeader, PermissionDenied, TooManyRequests
from txconsul.records.catalog.check_status import NO_SUCH_CHECK, OUTDATED, WRITTEN
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.services import NodeService


class DenialTests(SynchronousTestCase):
    """Single steps of a synchronization, whose requests fail."""

    def test_repair(self):
        """An error other than a denied permission fails the synchronization, and is not handled as a denial."""
        self.patch(antientropy, "repairs", lambda *arguments: [[Mock()]])
        for error in (InvalidRequest(), NoLeader()):
            syncer = Mock(_send_repair=Mock(return_value=fail(error)), _results_of=Mock(return_value=()))
            self.failureResultOf(Deferred.fromCoroutine(AntiEntropy._sync(syncer, False)), type(error))
            syncer._handle_denial.assert_not_called()

    def test_withdrawal(self):
        """
        If withdrawing a service from the catalog is denied, an error is logged and nothing is raised. L{NoLeader} is
        raised instead of logged.
        """
        for error, is_raised in ((PermissionDenied(), False), (NoLeader(), True)):
            syncer = Mock(_send=Mock(return_value=fail(error)))
            done = Deferred.fromCoroutine(AntiEntropy._withdraw(syncer, {"web": PermissionDenied()}))
            self.failureResultOf(done, NoLeader) if is_raised else self.successResultOf(done)
            self.assertEqual(syncer._log.error.called, not is_raised)

    def test_report(self):
        """
        Reporting a check's status returns true if it was written, and false if a retry cannot help: for an unknown
        check, a denial or an unknown method. Temporary errors and an outdated report are raised.
        """
        self.patch(antientropy, "status_request", Mock())

        def report(response):
            return Deferred.fromCoroutine(AntiEntropy._report(Mock(_send=Mock(return_value=response)), Mock()))

        self.assertIs(self.successResultOf(report(succeed(WRITTEN))), True)
        for response in (succeed(NO_SUCH_CHECK), fail(PermissionDenied()), fail(InvalidRequest("can't find method"))):
            self.assertIs(self.successResultOf(report(response)), False)
        self.failureResultOf(report(succeed(OUTDATED)), Conflict)
        for error in (NoLeader, TooManyRequests):
            self.failureResultOf(report(fail(error())), error)

    def test_customizations(self):
        """
        A refused proxy is sent again without its Envoy customizations only if the error is a denial for lack of
        C{mesh:write}. Any other error is passed on.
        """
        request = RegisterRequest(node="node", service=NodeService(id="proxy", service="proxy"))
        for error, is_sent in (
            (PermissionDenied("lacks permission 'mesh:write'"), True),
            (PermissionDenied("lacks permission 'service:write'"), False),
            (InvalidRequest("invalid name 'mesh:write'"), False),
        ):
            syncer = Mock()
            done = maybeDeferred(AntiEntropy._register_without_customizations, syncer, Failure(error), request, "")
            self.successResultOf(done) if is_sent else self.failureResultOf(done, type(error))
            self.assertEqual(syncer._send.called, is_sent)
