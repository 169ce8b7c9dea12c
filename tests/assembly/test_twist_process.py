"""The service that C{twist} and C{twistd} run, with a substitute for its agent."""

import os
from unittest.mock import Mock

from twisted.application.service import Service
from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from txconsul.assembly import twist_process
from txconsul.assembly.twist_process import TwistProcess
from txconsul.errors import TxconsulError

_EFFECTS = "assemble check_own_code give_to_user global_reactor log_failure log_file mark_if_new process_status syslog"


class ProcessTests(SynchronousTestCase):
    """@ivar outside: has a substitute for each function with an effect outside of the service."""

    def setUp(self):
        self.outside, self.loaded, self.logs = Mock(), Mock(), Mock()
        for name in (*_EFFECTS.split(), "DiskThread"):
            self.patch(twist_process, name, getattr(self.outside, name))
        self.agent = self.outside.assemble.return_value = Service()
        self.agent.leave_at = self.agent.print_metrics = self.agent.hurry = Mock()
        self.configuration = self.loaded.configuration = Mock(data_dir="data", dev_mode=False, server=False)
        self.reactor, self.status = self.outside.global_reactor(), self.outside.process_status()

    def start(self, **options):
        process = TwistProcess(self.loaded, self.logs, **options)
        process.startService()
        return process

    def fail_under_twistd(self):
        self.outside.assemble.side_effect = TxconsulError("no disk")
        self.start(is_under_twistd=True)

    def test_agentRuns(self):
        """The start makes the agent run."""
        self.start()
        self.assertTrue(self.agent.running)

    def test_signals(self):
        """The agent gets the signals once the reactor runs."""
        self.start()
        self.assertIs(self.reactor.callWhenRunning.call_args.args[0], twist_process.handle_signals)

    def test_owner(self):
        """The data directory is given to the user that C{twistd} switches to."""
        TwistProcess(self.loaded, self.logs).privilegedStartService()
        self.outside.give_to_user.assert_called_once_with(os.path.abspath("data"))

    def test_daemonWaits(self):
        """The command that has launched a daemon waits until the ports are open."""
        self.start()._on_listening()
        self.assertEqual([call[0] for call in self.status.method_calls], ["starting", "started"])

    def test_unreadableCode(self):
        """Under C{twist}, a user who cannot read the program's own files gets a message and no agent."""
        self.outside.check_own_code.side_effect = TxconsulError("cannot read")
        self.assertIn("cannot read", str(self.assertRaises(SystemExit, self.start)))

    def test_failureIsLogged(self):
        """Under C{twistd}, the cause of a failed start is logged."""
        self.fail_under_twistd()
        self.assertEqual(self.outside.log_failure.call_args.args[0].getErrorMessage(), "no disk")

    def test_failureEndsProcess(self):
        """Under C{twistd}, a failed start ends the process with an error."""
        self.fail_under_twistd()
        self.status.fail.assert_called_once_with("no disk")

    def test_lastLogLine(self):
        """After a failure, the shutdown repeats a failed log entry, and then closes the logs."""
        self.fail_under_twistd()
        triggers = [call.args[2] for call in self.reactor.addSystemEventTrigger.call_args_list]
        self.assertEqual(triggers, [twist_process.repeat_failed_entry, self.logs.close])

    def test_notMarked(self):
        """Neither a client agent nor a server with C{-dev} gets the mark for loopback."""
        for is_server in (False, True):
            self.configuration.server = self.configuration.dev_mode = is_server
            self.start()
        self.outside.mark_if_new.assert_not_called()

    def test_whoCanJoin(self):
        """The log of a server on loopback says whether agents of its own machine can join."""
        with capturedLogs() as events:
            for self.configuration.refuses_joins in (False, True):
                self.start()._on_listening()
        beginnings = [formatEvent(event).partition(" can join")[0] for event in events]
        self.assertEqual(beginnings, ["Only this machine", "No agent"])

    def test_threadEnds(self):
        """The thread that removes the mark for loopback ends afterwards."""
        self.configuration.configure_mock(server=True, is_loopback_only=False, rpc_bind=Mock(host="0.0.0.0"))
        self.start()._on_listening()
        self.assertEqual([call[0] for call in self.outside.DiskThread().method_calls], ["run", "close"])
