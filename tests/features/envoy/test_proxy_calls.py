"""Which Envoys get a log of their callers, and what their agent reports of them."""

from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from txconsul.features.envoy import call_logs
from txconsul.features.envoy.call_log_entries import MESSAGES, LoggedCall
from txconsul.features.envoy.call_logs import EnvoyLogs
from txconsul.features.envoy.resources.call_log import EXTENSIONS
from txconsul.features.envoy.resources.kinds.mesh_gateway import MeshGateway
from txconsul.features.envoy.resources.kinds.sidecar import Sidecar
from txconsul.features.envoy.resources.kinds.terminating_gateway import TerminatingGateway


class ProxyTests(SynchronousTestCase):
    """Each proxy has the setting that makes it report."""

    def setUp(self):
        self.sender = Mock()
        self.patch(call_logs, "envoy_version", lambda node: "1.40.0")
        self.patch(call_logs, "replace", lambda record, **fields: Mock(**fields))

    def gets_log(self, kind=Sidecar, extensions=EXTENSIONS, listener=None):
        self.calls = EnvoyLogs(self.sender, Mock()).proxy(Mock(extensions=extensions), "token")
        snapshot = Mock(kind, linked=["db"], proxy=Mock(settings=Mock(public_listener_json=listener)))
        return self.calls.prepare(snapshot) is not snapshot

    def test_kinds(self):
        """Only sidecars and terminating gateways get a log."""
        self.assertEqual([*map(self.gets_log, (Sidecar, TerminatingGateway, MeshGateway))], [True, True, False])

    def test_missingExtension(self):
        """An Envoy that lacks an extension gets no log, since it would reject the listener."""
        self.assertFalse(self.gets_log(extensions=[*EXTENSIONS][1:]))

    def test_ownListener(self):
        """A sidecar with C{envoy_public_listener_json} gets no log. A gateway ignores that setting."""
        self.assertEqual([self.gets_log(kind, listener="{}") for kind in (Sidecar, TerminatingGateway)], [False, True])

    def test_ownListenerRemoved(self):
        """A sidecar that gets its log later may have older connections, which is a gap."""
        self.gets_log(listener="{}")
        self.calls.configured(lambda: True)
        self.calls.prepare(Mock(Sidecar, proxy=Mock(settings=Mock(public_listener_json=None))))
        self.calls.configured(lambda: True)
        self.assertEqual(self.sender.interrupt.call_count, 1)

    def test_entryWithoutCall(self):
        """An entry without a caller, as of a health check, is no call."""
        self.gets_log()
        self.calls.take(MESSAGES["LogCommon"]())
        self.assertEqual(self.sender.method_calls, [])

    def test_unchangedLog(self):
        """A later change of a listener that has its log already is no gap."""
        self.gets_log()
        self.calls.configured(lambda: False)
        self.sender.reset_mock()
        self.calls.configured(lambda: True)
        self.sender.interrupt.assert_not_called()

    def test_call(self):
        """An entry with a caller is reported."""
        self.gets_log(TerminatingGateway)
        self.patch(call_logs, "logged_call", lambda *entry, **options: LoggedCall("web", True, 1))
        self.patch(call_logs, "linked_service", lambda entry, names: "db")
        self.calls.take(MESSAGES["LogCommon"]())
        self.assertEqual(self.sender.add.call_args.args[1:], ("token", "db", "web", True, 1))
