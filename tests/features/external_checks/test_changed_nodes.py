"""What happens to the checks of an external node when it is registered again in another way."""

from tests import slow
from tests.agent.cluster.secured import acl, ask
from tests.features.external_checks.sites import EXTERNAL, ExternalTestCase
from txconsul.state import check_assignments

PROBED = EXTERNAL | {"external-probe": "true"}
PROBE = "externalNodeHealth"
SILENT = "10.20.0.99"


class EndedChecksTests(ExternalTestCase):
    """A write takes C{external-node} from a node."""

    def setUp(self):
        super().setUp()
        self.launch({}, clients=0)

    def warned(self):
        return [line.split('node="')[1].split('"')[0] for line in self.lines("nothing runs the checks")]

    def test_registration(self):
        """
        If a registration removes C{external-node} from a node with checks, the log warns that nothing runs them. The
        warning appears only once, although this happens three times.
        """
        for _ in range(3):
            self.register({"c": "http://db/"})
            self.register({}, meta=None, service="second")
        self.assertEqual(self.warned(), ["db"])

    def test_transaction(self):
        """A transaction that removes C{external-node} from a node logs the warning only if the transaction succeeds."""
        write = {"Node": {"Verb": "set", "Node": {"Node": "db", "Address": SILENT}}}
        self.register({"c": "http://db/"})
        failed = ask(self.cluster.leader(), "PUT", "txn", [write, {"KV": {"Verb": "get", "Key": "missing"}}])
        self.assertEqual((failed.status, self.warned()), (409, []))
        self.ask("PUT", "txn", [write])
        self.assertEqual(self.warned(), ["db"])

    def test_harmless(self):
        """
        A write causes no warning about abandoned checks if the node stays external, is deleted, or had no checks that
        were run as external checks.
        """
        for node in ("repeated", "skipped", "deleted"):
            self.register({"c": "http://db/"}, node)
        self.register({}, "repeated", EXTERNAL | {"rack": "1"})
        self.ask("PUT", "catalog/register", {"Node": "skipped", "SkipNodeUpdate": True, "Service": {"Service": "b"}})
        self.ask("PUT", "catalog/deregister", {"Node": "deleted"})
        for node, checks, meta in (
            ("plain", {"c": "http://db/"}, {"rack": "1"}),
            ("empty", {}, EXTERNAL),
            ("written", {"c": {}}, EXTERNAL),
            ("member", {"c": "http://db/", "serfHealth": {}}, EXTERNAL),
        ):
            self.register(checks, node, meta)
            self.register({}, node, None)
        self.assertEqual(self.warned(), [])

    def test_restart(self):
        """
        A restarted server that applies its Raft log again does not repeat the warning that nothing runs a node's
        checks.
        """
        self.register({"c": "http://db/"})
        self.register({}, meta=None)
        server = self.cluster.leader()
        server.kill()
        server.start()
        self.cluster.advance(8)
        self.assertEqual((server.leads, self.warned()), (True, ["db"]))


@slow
class LeftoverProbeTests(ExternalTestCase):
    """C{external-probe} is switched off."""

    def leave_probe(self, node="db", meta=EXTERNAL, **fields):
        check = {"CheckID": PROBE, "Name": "External Node Status", "Status": "critical", **fields}
        body = {"Node": node, "Address": SILENT, "NodeMeta": meta, "Service": {"Service": "sql"}, "Check": check}
        self.ask("PUT", "catalog/register", body)

    @slow
    def test_switchedOff(self):
        """
        A node's ping check is removed when C{external-probe} is set to false or left out, and returns when it is set to
        true. The node's other check stays.
        """
        self.launch({"client1": {"node_probe_interval": "1s"}}, clients=1)
        for off in (EXTERNAL | {"external-probe": "false"}, EXTERNAL):
            self.register({"c": "http://db/"}, meta=PROBED, address=SILENT)
            self.cluster.advance(10)
            self.assertEqual(self.checks(), {"c": "passing", PROBE: "critical"})
            self.register({}, meta=off, address=SILENT)
            self.cluster.advance(3)
            self.assertEqual(self.checks(), {"c": "passing"})

    def test_others(self):
        """A leftover ping check stays if its node is not external, if it is a user's own, or if a session needs it."""
        self.launch({"server1": {}}, clients=0)
        kept = {
            "plain": {"meta": {}},
            "named": {"Name": "mine"},
            "service": {"ServiceID": "sql"},
            "defined": {"Definition": {"HTTP": "http://db/"}},
            "session": {"Status": "passing"},
        }
        for node, fields in kept.items():
            self.leave_probe(node, **fields)
        self.ask("PUT", "session/create", {"Node": "session", "NodeChecks": [PROBE]})
        self.leave_probe()
        self.cluster.advance(4)
        self.assertEqual({node for node in (*kept, "db") if self.checks(node=node)}, set(kept))

    def test_esm(self):
        """
        A leftover ping check stays while consul-esm is registered, and is removed after consul-esm is deregistered.
        """
        self.launch({"server1": {}}, clients=0)
        self.register({}, "monitor", {}, service="consul-esm")
        self.leave_probe()
        self.cluster.advance(4)
        self.assertEqual(self.checks(), {PROBE: "critical"})
        self.ask("PUT", "catalog/deregister", {"Node": "monitor"})
        self.cluster.advance(4)
        self.assertEqual(self.checks(), {})

    def test_permission(self):
        """
        Of three leftover ping checks, only the one on the node that the agent's token may write is removed. The other
        two do not block that removal, even with C{_REMOVALS_MAX} set to 1.
        """
        self.patch(check_assignments, "_REMOVALS_MAX", 1)
        self.launch({}, clients=0, acl=acl(), disable_coordinates=True)
        for node in ("a", "db", "z"):
            self.leave_probe(node)
        rules = 'node_prefix "" { policy = "read" } node "server1" { policy = "write" } node "db" { policy = "write" }'
        self.configure("server1", token=self.secret_for(rules))
        self.cluster.advance(8)
        self.assertEqual([node for node in ("a", "db", "z") if self.checks(node=node)], ["a", "z"])


@slow
class NewTargetTests(ExternalTestCase):
    """A check has been critical for four of the five minutes after which its service or node is removed."""

    def fail_twice(self, register, first, second):
        self.launch({"server1": {"node_reconnect_timeout": "5m"}}, clients=0, disable_coordinates=True)
        register(first)
        self.cluster.advance(240)
        register(second)
        self.cluster.advance(150)

    def register_check(self, target):
        definition = {"TCP": target, "Interval": "10s", "DeregisterCriticalServiceAfter": "5m"}
        check = {"CheckID": "c", "ServiceID": "sql", "Definition": definition}
        body = {"Node": "db", "Address": SILENT, "NodeMeta": EXTERNAL, "Service": {"Service": "sql"}, "Check": check}
        self.ask("PUT", "catalog/register", body)

    def assertRemovedLater(self, check):
        self.assertEqual(self.checks(), {check: "critical"})
        self.cluster.advance(170)
        self.assertEqual(self.checks(), {})

    def test_definition(self):
        """When a critical check gets another target, the five minutes until its service is removed begin again."""
        self.fail_twice(self.register_check, "db:81", "db:82")
        self.assertRemovedLater("c")

    def test_address(self):
        """
        When a node that does not answer pings gets another address, the five minutes until its removal begin again.
        """
        self.fail_twice(lambda address: self.register({}, meta=PROBED, address=address), SILENT, "10.20.0.98")
        self.assertRemovedLater(PROBE)

    def test_sameTarget(self):
        """Registering a critical check again with the same target does not postpone the removal of its service."""
        self.fail_twice(self.register_check, "db:81", "db:81")
        self.assertEqual(self.checks(), {})
