"""How agents share the checks of external nodes."""

import json
import re
from collections import Counter
from pathlib import Path

from tests import slow
from tests.agent.cluster.secured import acl, ask
from tests.features.external_checks.sites import EXTERNAL, CheckedSite, ExternalTestCase
from txconsul.api.methods.catalog.external_checks import share_checks
from txconsul.errors import UnknownMethod
from txconsul.language.hcl import values as hcl
from txconsul.state import check_assignments

#: Their interval is longer than a takeover may be.
SLOW = {f"c{number}": {"HTTP": f"http://db/{number}", "Interval": "30s"} for number in range(24)}
QUICK = {f"c{number}": f"http://db/{number}" for number in range(24)}


@slow
class TakeoverTests(ExternalTestCase):
    def assertShared(self, *agents):
        """Within an interval, each check runs on one agent, and all of these have some."""
        since = self.cluster.clock.seconds()
        self.cluster.advance(31)
        senders = self.site.senders(since)
        self.assertEqual(Counter(map(len, senders.values())), {1: 24})
        self.assertEqual(set().union(*senders.values()), set(agents))

    def assertTakenOver(self, lost, fault):
        """All checks of an agent run on others within 15 s of a fault."""
        paths = [
            path for path, senders in self.site.senders(self.cluster.clock.seconds() - 31).items() if lost in senders
        ]
        since = self.cluster.clock.seconds()
        fault()
        self.cluster.advance(15)
        senders = self.site.senders(since)
        self.assertTrue(paths)
        self.assertEqual([path for path in paths if not senders.get(path, set()) - {lost}], [])

    @slow
    def test_client_agents(self):
        """
        When a client agent dies, hangs or is cut off from the server, the other agent takes over its external checks
        within 15 seconds. After the repair, both share the checks again, and all checks pass.
        """
        self.launch({"client1": {}, "client2": {}})
        self.register(SLOW)
        agent = self.cluster["client1"]
        faults = [
            (lambda: agent.kill(silent=True), agent.start),
            (lambda: agent.pause(50), lambda: None),
            (lambda: self.cluster.part(["client1"], ["server1"]), self.cluster.mend),
        ]
        self.assertShared("client1", "client2")
        for fault, repair in faults:
            self.assertTakenOver("client1", fault)
            self.assertShared("client2")
            repair()
            self.cluster.advance(15)
            self.assertShared("client1", "client2")
        self.assertEqual(set(self.checks().values()), {"passing"})

    @slow
    def test_leader(self):
        """
        When the leader, which runs some external checks itself, loses power, the other agents take them over within 15
        seconds and no check is left without an agent.
        """
        names = ["server1", "server2", "server3", "client1"]
        self.launch({name: {} for name in names}, servers=3, clients=1)
        self.register(SLOW)
        self.assertShared(*names)
        leader = self.cluster.leader()
        self.assertTakenOver(leader.name, lambda: leader.kill(silent=True))
        self.assertShared(*set(names) - {leader.name})
        self.assertEqual(self.not_run(), {})

    @slow
    def test_networks(self):
        """
        External checks run on the agent whose C{allowed_cidrs} contain the target's address, and move when that address
        changes. When no such agent is left, the checks have the status C{warning}, and their output and the doctor say
        why.
        """
        self.launch({"client1": {"allowed_cidrs": ["10.20.0.0/16"]}, "client2": {"allowed_cidrs": ["10.30.0.0/16"]}})
        self.register(QUICK)
        self.cluster.advance(5)
        self.assertShared("client1")
        self.site.host.kill()
        self.site = CheckedSite(self.cluster.wire, "db", "10.30.0.5")
        self.cluster.advance(10)
        self.assertShared("client2")
        self.assertEqual((set(self.checks().values()), self.findings()), ({"passing"}, {}))

        self.cluster["client2"].kill()
        self.cluster.advance(20)
        self.assertEqual(set(self.checks().values()), {"warning"})
        self.assertIn("10.30.0.5 is not in external_checks.allowed_cidrs", self.checks("Output")["c0"])
        self.assertIn("refuses it", self.findings()["checks-not-run"])

    @slow
    def test_permissions(self):
        """
        An agent runs only the external checks that its token may write. The log and the doctor report an agent that may
        write none, and the log reports a token that lacks C{node:write}.
        """
        self.launch({}, acl=acl())
        own = 'node_prefix "client" { policy = "write" } node "db" { policy = "read" }'
        self.configure("client1", token=self.secret_for(own))
        self.register(QUICK)
        self.cluster.advance(30)
        findings = self.findings()
        self.assertIn("client1", findings["failing-job"])
        self.assertEqual(len(self.lines("may write none of the checks")), 1)
        self.assertIn("has a token that may write it", findings["checks-not-run"])
        self.assertEqual(ask(self.cluster.leader(), "GET", "txconsul/health/not-run", secret="").json()["Total"], 0)
        self.assertEqual(self.site.requests, [])
        self.configure("client2", token=self.secret_for(own + ' service "sql" { policy = "write" }'))
        self.assertShared("client2")
        self.configure("client2", token=self.secret_for('service "sql" { policy = "write" }'))
        self.cluster.advance(10)
        self.assertEqual(len(self.lines("lacks permission 'node:write'")), 1)

    def test_esm(self):
        """
        Agents run no external checks while consul-esm is registered, and resume when it is deregistered. The doctor
        reports checks that are not run if all instances of consul-esm are critical.
        """
        self.launch({"client1": {}}, clients=1)
        self.register(QUICK)
        self.register({"ttl": {}}, "monitor", {}, service="consul-esm")
        self.cluster.advance(5)
        self.site.requests.clear()
        self.cluster.advance(10)
        self.assertEqual((self.site.requests, self.not_run(), len(self.lines("consul-esm is registered"))), ([], {}, 1))
        check = {"CheckID": "ttl", "ServiceID": "consul-esm", "Status": "critical"}
        self.ask("PUT", "catalog/register", {"Node": "monitor", "SkipNodeUpdate": True, "Check": check})
        self.assertIn("all its instances are critical", self.findings()["checks-not-run"])
        self.ask("PUT", "catalog/deregister", {"Node": "monitor"})
        self.assertShared("client1")

    def test_refused_agents(self):
        """The log says why an agent gets no external checks: there are too many agents, or a server runs Consul."""
        self.patch(check_assignments, "AGENTS_MAX", 1)
        self.launch({"client1": {}, "client2": {}})
        self.assertEqual(len(self.lines("at most 1 agents")), 1)

        def lack_method():
            raise UnknownMethod(share_checks.name)

        context = self.cluster.leader().agent.server.context
        context.check_assignments, context.new_check_assignments = None, lack_method
        self.cluster.advance(15)
        self.assertEqual(len(self.lines("needs servers of txconsul")), 2)


class NotRunTests(ExternalTestCase):
    def stale_follower(self):
        """Return a follower in a cluster that runs one check, and refuses another."""
        self.launch({"server1": {"allowed_cidrs": ["10.20.0.0/16"]}}, servers=3, clients=0)
        self.register({"near": "http://db/", "far": "http://10.30.0.5/"})
        self.cluster.advance(15)
        return next(server for server in self.cluster.servers if not server.leads)

    @slow
    def test_stale(self):
        """With C{?stale}, a follower lists as not run only the check whose address no agent may reach."""
        self.assertEqual(set(self.not_run("stale", self.stale_follower())), {"far"})

    @slow
    def test_staleWithoutLeader(self):
        """With C{?stale}, a follower that has lost its leader lists all external checks as not run."""
        follower = self.stale_follower()
        for server in {*self.cluster.servers} - {follower}:
            server.kill()
        self.cluster.advance(15)
        self.assertEqual(set(self.not_run("stale", follower)), {"near", "far"})

    @slow
    def test_staleWithSilentLeader(self):
        """
        With C{?stale}, a follower lists the checks that are not run within 1.5 seconds, although the leader has lost
        power.
        """
        follower = self.stale_follower()
        for server in {*self.cluster.servers} - {follower}:
            server.kill(silent=True)
        started = self.cluster.clock.now
        self.not_run("stale", follower)
        self.assertLess(self.cluster.clock.now - started, 1.5)

    @slow
    def test_off(self):
        """
        The doctor reports C{checks-not-run} only while an external node has a defined check and no agent has external
        checks enabled. Checks without a definition or on an ordinary node are listed as not run, but cause no finding.
        The list can be filtered by node or service, in any letter case.
        """
        self.launch({}, clients=1)
        self.register({"written": {}}, "pod", {"external-source": "kubernetes"})
        self.register({"plain": "http://db/"}, "plain", {})
        self.register({"bare": {}}, "bare")
        self.assertEqual((set(self.not_run()), self.findings()), ({"plain", "bare"}, {}))
        self.register({"port": "http://db/"}, meta=EXTERNAL | {"external-probe": "true"}, service="other")
        for query in ("node=DB", "service=Other"):
            self.assertEqual(set(self.not_run(query, self.cluster["client1"])), {"port", "externalNodeHealth"})
        self.assertIn("port on db: no agent with external_checks.enabled", self.findings()["checks-not-run"])
        self.configure("server1")
        self.cluster.advance(5)
        self.assertEqual((set(self.not_run()), self.findings()), ({"plain", "bare"}, {}))
        self.configure("server1", enabled=False)
        self.site.requests.clear()
        self.cluster.advance(10)
        self.assertEqual((self.site.requests, set(self.findings())), ([], {"checks-not-run"}))


class ManualTests(ExternalTestCase):
    @slow
    def test_secured(self):
        """The example of docs/services.md works at a client agent of a secured cluster."""
        page = Path(__file__).parents[3] / "docs" / "services.md"
        if not page.is_file():
            self.skipTest("there is no documentation beside the tests")
        section = page.read_text().partition("\n## Nodes without an agent\n")[2]
        node, second, settings, rules = re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)[:4]
        self.launch({}, servers=3, clients=1, secure=True)
        port = self.cluster.result(self.site.host.listen("tcp:5432", self.site))
        self.configure("client1", **hcl.parse(settings)["external_checks"][0] | {"token": self.secret_for(rules)})
        self.ask("PUT", "catalog/register", json.loads(node), self.cluster["client1"])
        self.ask("PUT", "catalog/register", json.loads(second), self.cluster["client1"])
        self.cluster.advance(5)
        self.assertEqual(self.checks(node="db1"), {"externalNodeHealth": "passing", "postgres-port": "passing"})
        self.assertEqual(self.findings(), {})
        follower = next(server for server in self.cluster.servers if not server.leads)
        self.assertEqual(self.not_run(agent=follower), {})
        port.stopListening()
        self.cluster.advance(11)
        self.assertEqual(self.checks(node="db1"), {"externalNodeHealth": "passing", "postgres-port": "critical"})
