"""Which process gets the name of a server that dials out."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.dial_out import names
from txconsul.agent.dial_out.messages import ControlHeartbeat, Hello, LogEntry, LogQuestion, Standing
from txconsul.agent.dial_out.names import NameVerdict, ServerNames
from txconsul.agent.dial_out.targets import LinkTarget

SHOP = LinkTarget("dc2", "shop")
ENTRY = LogEntry(7, 2, "0badcafe")
HEARTBEAT = ControlHeartbeat(ENTRY)


class ServerNamesTests(SynchronousTestCase):
    """The run C{first} is connected, and has reported an entry."""

    def setUp(self):
        self.names = ServerNames()
        self.judge("first")
        self.names.on_heartbeat(SHOP, HEARTBEAT)

    def judge(self, run, has_entry=None, *, disk="disk", standing=Standing.NEW, node="shop"):
        return self.names.judge(Hello("dc2", node, run, disk, standing), has_entry)

    def test_sameRun(self):
        """A process that dials again replaces its own connection."""
        self.assertIs(self.judge("first"), NameVerdict.ACCEPT)

    def test_whileConnected(self):
        """A second process waits, and counts as a copy only when the first has been heard again."""
        self.assertEqual([self.judge("second"), self.judge("second")], [NameVerdict.WAIT] * 2)
        self.names.on_heartbeat(SHOP, HEARTBEAT)
        self.assertIs(self.judge("second"), NameVerdict.COPY)

    def test_afterClose(self):
        """After a process has closed its connection, the next one may have an older disk."""
        self.names.on_ended(SHOP, is_silent=False)
        self.assertIs(self.judge("second"), NameVerdict.ACCEPT)

    def test_afterSilence(self):
        """After a process has gone silent, the next one must have its last entry."""
        self.names.on_ended(SHOP, is_silent=True)
        verdicts = [self.judge("second", has_entry) for has_entry in (None, False, True)]
        self.assertEqual(verdicts, [LogQuestion(ENTRY), NameVerdict.COPY, NameVerdict.ACCEPT])

    def test_entrySurvivesNewConnection(self):
        """The last entry still counts if the process has dialed again, and has reported none since."""
        self.judge("first")
        self.names.on_heartbeat(SHOP, ControlHeartbeat())
        self.names.on_ended(SHOP, is_silent=True)
        self.assertEqual(self.judge("second"), LogQuestion(ENTRY))

    def test_newInstallation(self):
        """A server with another data directory is no copy."""
        self.names.on_ended(SHOP, is_silent=True)
        self.assertIs(self.judge("second", disk="new"), NameVerdict.ACCEPT)

    def test_groupLearnedLater(self):
        """A copy is also recognized if the holder has learned the ID of its Raft group only after its hello."""
        self.names.on_heartbeat(SHOP, ControlHeartbeat(ENTRY, disk="disk group"))
        self.names.on_ended(SHOP, is_silent=True)
        self.assertIs(self.judge("second", False, disk="disk group"), NameVerdict.COPY)

    def test_return(self):
        """A process that was only cut off gets its name back, and keeps it."""
        for run in ("second", "third"):
            self.names.on_ended(SHOP, is_silent=True)
            self.judge(run, True)
        verdicts = [self.judge(run) for run in ("first", "second", "third")]
        self.assertEqual(verdicts, [NameVerdict.RETURN, NameVerdict.WAIT, NameVerdict.WAIT])

    def test_copyDuringRestart(self):
        """A known copy does not get in while the true server restarts."""
        self.names.on_ended(SHOP, is_silent=False)
        self.assertEqual(self.judge("second", standing=Standing.COPY), LogQuestion(ENTRY))

    def test_copyAfterOwnRestart(self):
        """A known copy does not get in at an open server that has restarted."""
        self.names = ServerNames()
        self.assertIs(self.judge("second", standing=Standing.COPY), NameVerdict.COPY)

    def test_releasedAtAnotherServer(self):
        """A refused copy gets in once another server has accepted it, until the former holder returns."""
        self.names = ServerNames()
        accepted = self.names.judge(Hello("dc2", "shop", "second", "disk", Standing.COPY, is_connected=True))
        returned = self.judge("first", standing=Standing.ACCEPTED)
        self.assertEqual((accepted, returned), (NameVerdict.ACCEPT, NameVerdict.RETURN))

    def test_returnAfterOwnRestart(self):
        """A process that an open server has accepted before its restart gets its name back, and keeps it."""
        self.judge("first", standing=Standing.ACCEPTED)
        verdicts = [self.judge(run, standing=Standing.ACCEPTED) for run in ("older", "first")]
        self.assertEqual(verdicts, [NameVerdict.RETURN, NameVerdict.WAIT])

    def test_release(self):
        """A released name goes to a known copy, and the former holder cannot take it back."""
        self.names.on_ended(SHOP, is_silent=True)
        self.names.release(SHOP)
        verdicts = [self.judge("second", standing=Standing.COPY), self.judge("first", standing=Standing.ACCEPTED)]
        self.assertEqual(verdicts, [NameVerdict.ACCEPT, NameVerdict.WAIT])

    def test_releaseWhileConnected(self):
        """The name of a connected server is not released."""
        self.names.release(SHOP)
        self.assertIs(self.judge("second"), NameVerdict.WAIT)

    def test_bound(self):
        """A full table forgets the oldest name that is not connected."""
        self.patch(names, "NAMES_MAX", 2)
        self.judge("other", node="other")
        self.names.on_heartbeat(LinkTarget("dc2", "other"), HEARTBEAT)
        self.names.on_ended(LinkTarget("dc2", "other"), is_silent=True)
        self.judge("third", node="third")
        self.assertEqual(
            [self.judge("second"), self.judge("second", node="other")], [NameVerdict.WAIT, NameVerdict.ACCEPT]
        )
