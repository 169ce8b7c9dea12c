"""The log tells an operator what happens."""

from tests import slow
from tests.agent.cluster.secured import LoggingTestCase, ask
from txconsul.agent.logs.formatting import text_message
from txconsul.agent.pools.member_log import INTERVAL, LINES_MAX, MemberLog
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import EventKind, MemberEvent


class ErrorTextTests(LoggingTestCase):
    def test_otherValues(self):
        """L{text_message} leaves an empty string empty, and formats an attribute of an error as usual."""
        event = {"log_format": "name={name} errno={error.errno}", "name": "", "error": OSError(5, "failed")}
        self.assertIn("name= errno=5", text_message(event))

    def test_empty(self):
        """L{text_message} shows the class name of an error that has no text."""
        self.assertIn("error=TimeoutError", text_message({"log_format": "error={error}", "error": TimeoutError()}))


class MemberTests(LoggingTestCase):
    @slow
    def test_changes(self):
        """
        Each other member of a gossip pool logs once that a node has joined, left or failed, and a node that left is not
        logged as failed. No line contains Python notation such as C{b'...'}.
        """
        cluster = self.start(1, 2, ("dc1", "dc2"))
        ask(cluster["client1"], "PUT", "agent/leave")
        cluster.advance(10)
        cluster["client2"].kill()
        cluster.advance(40)
        expected = {
            "(LAN) Member joined: node=client1 role=client": 2,
            "(WAN) Member joined: node=server1.dc1 role=server": 1,
            "(LAN) Member left: node=client1": 2,
            "(LAN) Member failed: node=client2": 1,
            "Member failed: node=client1": 0,
        }
        self.assertEqual({text: len(self.lines(text)) for text in expected}, expected)
        self.assertNotRegex("\n".join(map(text_message, self.events)), r"\bb'|payload=| at 0x|gossip: gossip")

    def test_massFailure(self):
        """
        Failures of client agents beyond C{LINES_MAX} are summarized in one line with their number. A server among them,
        and a failure after the interval, get lines of their own.
        """
        pool = self.start()["server1"].agent.pools.lan
        log = MemberLog(pool, "LAN")

        def fail(name, role="node"):
            member = Member(name, bytes(4), 1, {"role": role}, MemberStatus.FAILED, b"")
            log.on_event(pool, MemberEvent(EventKind.FAILED, member))

        for number in range(LINES_MAX + 1000):
            fail(f"n{number}")
        fail("important", "consul")
        self.cluster.advance(INTERVAL + 1)
        fail("later")
        server, summary, later = self.lines(" failed: ")[LINES_MAX:]
        self.assertIn("node=important", server)
        self.assertRegex(summary, r"More members failed: count=1000 role=client nodes=n20,.*,n69,\.\.\.$")
        self.assertIn("node=later", later)

    def test_twisted(self):
        """Log events from Twisted's own namespaces are prefixed with just C{twisted:}."""
        for name in "log_legacy", "twisted.application.runner._runner.Runner":
            self.assertEqual(text_message({"log_namespace": name, "log_format": "a"}), "twisted: a")


class CheckTests(LoggingTestCase):
    def register(self, check, **more):
        ask(self.cluster["server1"], "PUT", "agent/service/register", {"Name": "web", "Check": check, **more})
        self.cluster.advance(5)
        return self.lines("Check is now")

    def test_neverPassed(self):
        """
        A check that never passed is logged once, also if it is registered again, with its reason but without the
        secrets of its URL.
        """
        self.start()
        for _ in range(2):
            (line,) = self.register({"HTTP": "http://me:secret@127.0.0.1:9/up?key=secret", "Interval": "1s"})
        self.assertRegex(line, 'critical: check=service:web reason=Get "http://127.0.0.1:9/up": .*refused$')

    def test_body(self):
        """
        The log line for a failing HTTP check ends with the response's status, and has neither the body nor the URL's
        query.
        """
        self.start()
        (line,) = self.register({"HTTP": "http://127.0.0.1:8500/v1/nothing?key=secret", "Interval": "1s"})
        self.assertRegex(line, "/v1/nothing: 404 Not Found$")

    def test_discardedOutput(self):
        """With C{discard_check_output}, the log line for a critical check has no reason."""
        self.start(discard_check_output=True)
        self.assertEqual(self.register({"TTL": "1s"}), ["Check is now critical: check=service:web"])

    def test_noResultYet(self):
        """
        No failure is logged for a check that has no result yet, or for an alias of its service. An alias of an unknown
        service is logged as failing.
        """
        self.start()
        self.register({"TTL": "1h"}, Connect={"SidecarService": {"Check": {"AliasService": "web"}}})
        self.assertEqual(self.register({"AliasService": "web"}, Name="proxy"), [])
        (line,) = self.register({"AliasService": "wbe"}, Name="mistake")
        self.assertIn("wbe could not be found", line)
