"""What the results of external checks change in the catalog."""

from twisted.internet.defer import fail

from tests import slow
from tests.features.external_checks.sites import EXTERNAL, ExternalTestCase
from txconsul.features.external_checks.external_check import ExternalCheck
from txconsul.features.external_checks.ping import CannotPing
from txconsul.features.external_checks.result_writer import ResultWriter
from txconsul.net.memory import MemoryNetwork

PROBED = EXTERNAL | {"external-probe": "true"}
PROBE = "externalNodeHealth"


@slow
class ResultTests(ExternalTestCase):
    def last_index(self):
        return self.cluster.leader().agent.server.consensus.last_index

    def next_run(self):
        count = len(self.site.requests)
        self.cluster.until(lambda: len(self.site.requests) > count, 60)

    @slow
    def test_writes(self):
        """
        A second run of 210 external checks writes nothing to Raft if only their output changes. When all become
        critical, that takes at most six log entries. No connection to the checked site stays open.
        """
        self.launch({"client1": {}}, clients=1, disable_coordinates=True)
        self.register({f"c{number}": "http://db/" for number in range(210)})
        self.cluster.advance(4)
        index, self.site.body = self.last_index(), b"other"
        self.cluster.advance(5)
        self.assertEqual((self.last_index(), len(self.site.requests)), (index, 420))
        self.site.status = 500
        self.cluster.advance(5)
        self.assertEqual(set(self.checks().values()), {"critical"})
        self.assertLessEqual(self.last_index() - index, 6)
        self.assertEqual(self.site.host.streams, {})

    def test_output(self):
        """A check's new output reaches the catalog after C{check_update_interval}, cut to C{OutputMaxSize}."""
        self.launch({"server1": {}}, clients=0, check_update_interval="20s")
        self.register({"c": {"HTTP": "http://db/", "Interval": "5s", "OutputMaxSize": 60}})
        self.cluster.advance(4)
        self.site.body = b"x" * 100
        self.cluster.advance(25)
        self.assertRegex(self.checks("Output")["c"], r"^HTTP GET .*x \.\.\. \(captured 60 of")

    def test_thresholds(self):
        """
        With a critical threshold of 3, a check turns critical when its failures outnumber its successes by four, as in
        consul-esm's README. With a passing threshold of 1, it passes again at the second success.
        """
        self.launch({"server1": {"critical_threshold": 3, "passing_threshold": 1}}, clients=0)
        self.register({"c": "http://db/"})
        statuses = ""
        for result in "PFFPFFPFF" + "PP":
            self.site.status = 200 if result == "P" else 500
            self.next_run()
            self.cluster.advance(1)
            statuses += self.checks()["c"][0]
        self.assertEqual(statuses, "ppppppppc" + "cp")

    def test_changed_meanwhile(self):
        """
        A delayed result is dropped if its node was deleted, its check redefined or its node's address changed in the
        meantime. The delayed results for an unchanged node are written promptly.
        """
        self.launch({"server1": {"node_probe_interval": "5s"}}, clients=0)
        for node in ("gone", "changed", "moved", "kept"):
            self.register({"c": "http://db/"}, node, PROBED)
        self.cluster.advance(4)
        write, held = ResultWriter.write, []
        holding = self.patch(ResultWriter, "write", lambda *arguments: held.append(arguments))
        self.site.host.kill(silent=True)
        self.cluster.advance(16)
        self.patch(ExternalCheck, "_on_result", lambda *_: None)
        self.ask("PUT", "catalog/deregister", {"Node": "gone"})
        self.register({"c": "http://other/"}, "changed", PROBED)
        self.register({}, "moved", PROBED, "10.0.0.1")
        holding.restore()
        for writer, key, change in held:
            write(writer, key, change)
        self.cluster.advance(0.6)
        self.assertEqual(self.checks(node="kept"), {"c": "critical", PROBE: "critical"})
        self.assertEqual((self.checks(node="changed")["c"], self.checks(node="moved")[PROBE]), ("passing", "passing"))
        self.assertEqual((self.checks(node="gone"), self.ask("GET", "catalog/node/gone")), ({}, None))

    def test_registered_again(self):
        """
        If registering a failing check again resets its status, the check is critical again within seconds, although its
        interval is an hour.
        """
        self.launch({"server1": {}}, clients=0)
        self.site.status = 500
        for _ in range(2):
            self.register({"c": {"HTTP": "http://db/", "Interval": "1h"}})
            self.cluster.advance(3)
            self.assertEqual(self.checks(), {"c": "critical"})

    @slow
    def test_removal(self):
        """
        A service and later its node are removed when their checks have been critical for too long. The time keeps
        counting when another agent takes over and the leader's clock jumps. A node whose check no agent may run stays.
        """
        settings = {"node_reconnect_timeout": "4m"}
        self.launch({"client1": settings})
        self.register(
            {"c": {"TCP": "db:80", "Interval": "10s", "Timeout": "1s", "DeregisterCriticalServiceAfter": "2m"}},
            meta=PROBED,
        )
        self.register({"c": {"TCP": "localhost:1", "DeregisterCriticalServiceAfter": "1s"}}, "refused")
        self.cluster.advance(5)
        self.assertEqual(self.checks("Output")[PROBE], "Node alive or reachable")
        self.site.host.kill(silent=True)
        self.cluster.advance(70)
        self.cluster["client1"].kill()
        self.cluster.leader().wall_offset += 400 * 86400
        self.configure("client2", **settings)
        self.cluster.advance(55)
        self.assertEqual(self.checks(), {"c": "critical", PROBE: "critical"})
        self.cluster.advance(40)
        self.assertEqual(self.checks(), {PROBE: "critical"})
        self.cluster.advance(110)
        self.assertEqual((self.ask("GET", "catalog/node/db"), self.checks(node="refused")), (None, {"c": "warning"}))
        self.assertEqual(len(self.lines("critical for too long")), 2)


@slow
class PingErrorTests(ExternalTestCase):
    """The agent cannot send its pings."""

    def setUp(self):
        self.error, ping = None, MemoryNetwork.ping
        self.patch(MemoryNetwork, "ping", lambda *arguments: fail(self.error) if self.error else ping(*arguments))
        self.launch({"server1": {"allowed_cidrs": ["10.20.0.0/16"]}}, clients=0)

    def probe(self, error, **node):
        self.error = error
        self.register({}, meta=PROBED, **node)
        self.cluster.advance(25)
        return self.checks().get(PROBE)

    def test_lastStatus(self):
        """Without a socket for pings, a probe keeps its status, and its output has the reason."""
        self.assertEqual([self.probe(None), self.probe(CannotPing("no socket"))], ["passing", "passing"])
        self.assertIn("no socket", self.checks("Output")[PROBE])

    def test_neverPinged(self):
        """A node that was never pinged stays healthy without a socket for pings, and the doctor gives advice."""
        self.assertIsNone(self.probe(CannotPing("no socket")))
        self.assertEqual(len(self.ask("GET", "health/service/sql?passing")), 1)
        actions = [finding["Action"] for finding in self.ask("GET", "txconsul/diagnosis")["Findings"]]
        self.assertIn("ping_group_range", " ".join(actions))
        self.assertEqual(self.probe(None), "passing")

    def test_sending(self):
        """An error of sending is critical."""
        self.assertEqual([self.probe(None), self.probe(OSError("unreachable"))], ["passing", "critical"])

    def test_notAllowed(self):
        """An address outside C{allowed_cidrs} gives a warning, also at an agent without a socket."""
        self.assertEqual(self.probe(CannotPing("no socket"), address="10.30.0.1"), "warning")
