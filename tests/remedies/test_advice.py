"""Runs the commands that findings print, and sees the findings go without harm to the cluster."""

import ast
import json
import re
import shlex
from base64 import b64decode
from importlib import import_module
from itertools import product
from pathlib import Path

from twisted.internet.defer import succeed
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.connected import Connected
from tests.agent.cluster.job_statuses import statuses
from tests.cli.invoking import invoke
from tests.connect.making import supplied_root
from tests.features.doctor.faults import KEY, ROOT, UNKNOWN, FaultTestCase, SecuredFaultTestCase, expired
from tests.features.doctor.traffic import DNS_PORT
from tests.net.tls.issued import SERVER, STRANGER
from tests.remedies import follows
from tests.remedies.following import Following
from txconsul.agent.secure.operator_parts import UnadmittedMembers
from txconsul.agent.secure.renewal import CredentialsRenewal
from txconsul.features.doctor import rules as doctor
from txconsul.remedies import gossip_keys, membership
from txconsul.state.secure import secure_state

OTHER_KEY = "A" * 43 + "="
#: The findings whose commands are not run here, and why.
NOT_RUN = {
    "server-down, without a member in gossip": "the leader removes such a server before remove-peer can",
    "failing-job": "its commands are in the text; tests/leader/test_replication_sources runs confirm-primary",
}


def failed_server(test):
    test.start(4, 1, autopilot={"cleanup_dead_servers": False})
    test.followers[0].kill()
    test.cluster.advance(20)
    return test.leader, {}


def removed_server(test):
    test.start(5, 1)
    test.followers[0].kill()
    return test.leader, {}


def lost_zone(test):
    test.start(4, 1, autopilot={"redundancy_zone_tag": "zone"})
    for server, zone in zip([test.leader, *test.followers], "abcd", strict=True):
        server.configuration["node_meta"] = {"zone": zone}
        test.do(server, "PUT", "agent/reload")
    test.cluster.advance(10)
    test.followers[0].kill()
    return test.leader, {}


def failed_client(test):
    test.start(1)
    test.client.kill()
    return test.leader, {}


def failed_datacenter(test):
    test.start(1, 0, ("dc1", "dc2"))
    test.cluster["dc2-server1"].kill()
    return test.leader, {"NAME": "dc2-server1.dc2"}


def refused_certificate(test, pair=STRANGER):
    test.start(1, acl={})
    test.restart_with(test.client, pair)
    test.give(test.client, SERVER)  # as the advice says; it takes effect with the command
    return test.client, {}


def expired_certificate(test):
    return refused_certificate(test, expired())


def expired_root(test):
    """A root that an operator has supplied is near its end."""
    test.start(1, 0)
    configuration = test.do(test.leader, "GET", "connect/ca/configuration")
    configuration["Config"] |= supplied_root(1, 3650 * 86400)
    test.do(test.leader, "PUT", "connect/ca/configuration", configuration)
    test.leader.kill()
    test.leader.configuration.pop("tls", None)
    test.leader.wall_offset += 3640 * 86400
    test.leader.start()
    configuration["Config"] |= supplied_root(2, 7300 * 86400)
    (test.folder / "ca.json").write_text(json.dumps(configuration))
    return test.leader, {"FILE": str(test.folder / "ca.json")}


def deleted_agent_token(test):
    test.start(1)
    test.do(test.client, "PUT", "agent/token/agent", {"Token": UNKNOWN})
    return test.leader, {"at": test.client}


def deleted_server_token(test):
    test.start(1, 0)
    test.do(test.leader, "PUT", "agent/token/agent", {"Token": UNKNOWN})
    return test.leader, {}


def missing_gossip_key(test):
    test.start(1, encrypt=KEY)
    test.leader.agent.pools.lan.keyring.install(b64decode(OTHER_KEY))
    return test.leader, {"KEY": OTHER_KEY}


def deleted_service_token(test):
    test.start(1)
    token = test.do(test.leader, "PUT", "acl/token", {"ServiceIdentities": [{"ServiceName": "web"}]})
    service = {"name": "web", "check": {"ttl": "1h", "status": "passing"}}
    test.do(test.client, "PUT", "agent/service/register", service, token["SecretID"])
    test.do(test.leader, "DELETE", f"acl/token/{token['AccessorID']}")
    test.do(test.client, "PUT", "agent/check/warn/service:web")
    (test.folder / "web.json").write_text(json.dumps({"service": service}))
    return test.client, {"SERVICE": "web", "FILE": str(test.folder / "web.json")}


def deleted_replication_token(test):
    test.start(1, 0, ("dc1", "dc2"))
    secondary = test.cluster["dc2-server1"]
    test.do(secondary, "PUT", "agent/token/replication", {"Token": UNKNOWN})
    test.do(test.leader, "PUT", "acl/policy", {"Name": "new"})
    return test.leader, {"SECRET_ID": test.token, "at": secondary}


def limit_of_zero(test):
    test.start(1)
    entry = {"Kind": "rate-limit", "Name": "global", "Config": {"Priority": True, "ReadRate": 0, "WriteRate": 0}}
    test.leader.ask("PUT", "/v1/config", entry, {"X-Consul-Token": test.token})
    return test.client, {}


def enabled_gate(test):
    test.start(1)
    test.do(test.leader, "PUT", "operator/feature/localized-dns", {"Enabled": True})
    return test.client, {}


def two_voters(test):
    test.start(3, 1)
    test.do(test.followers[0], "PUT", "agent/leave")
    test.cluster.until(lambda: not test.followers[0].is_up)
    return test.leader, {"then": test.cluster.start}


def many_failed_clients(test):
    test.start(1, 6)
    for client in test.cluster.clients:
        client.kill()
    test.cluster.until(lambda: len(test.leader.agent.pools.lan.core.members.failed) == 6, 120)
    return test.leader, {"NAME": [client.name for client in test.cluster.clients]}


def unadmitted_member(test):
    """A removed agent that does not leave gossip."""
    test.patch(CredentialsRenewal, "_on_error", lambda self, error: True)
    test.start(1)
    test.do(test.leader, "DELETE", "operator/agent/client1")
    test.cluster.advance(3)
    test.cluster.result(test.client.agent.pools.join([test.leader.address]))
    return test.leader, {"finally": test.client.kill}


def missing_agent(test):
    test.start(1)
    test.client.kill()
    test.leader.kill()
    test.leader.start()
    test.cluster.advance(60)
    return test.leader, {}


def deleted_dns_token(test):
    test.start(1, **DNS_PORT)
    test.do(test.client, "PUT", "agent/token/dns", {"Token": UNKNOWN})
    token = test.do(test.leader, "PUT", "acl/token", {"TemplatedPolicies": [{"TemplateName": "builtin/dns"}]})
    return test.client, {"SECRET_ID": token["SecretID"]}


def early_root(test):
    """The mesh's root was made while the clock was ahead."""
    test.start(1, 0)
    configuration = test.do(test.leader, "GET", "connect/ca/configuration")
    test.leader.wall_offset += 7200
    configuration["Config"]["PrivateKeyBits"] = 384
    test.do(test.leader, "PUT", "connect/ca/configuration", configuration)
    test.leader.wall_offset -= 7200
    configuration["Config"]["PrivateKeyBits"] = 521
    (test.folder / "ca.json").write_text(json.dumps(configuration))
    return test.leader, {"FILE": str(test.folder / "ca.json")}


#: Each makes a fault. It returns the agent to ask, and what an operator fills in; with a list, the command runs for
#: each value. "at" is where the commands run, and "then" does what the advice says in words. "finally" stops
#: a machine that is meant to stay shut out.
FAULTS = {
    enabled_gate: "unimplemented-feature",
    limit_of_zero: "rate-limited",
    failed_server: "server-down",
    removed_server: "removed-server",
    two_voters: "two-voters",
    lost_zone: "lost-zone",
    failed_client: "failed-node",
    many_failed_clients: "failed-node",
    failed_datacenter: "failed-datacenter",
    expired_root: "expiring-certificate",
    early_root: "early-certificate",
    missing_agent: "missing-agent",
    deleted_dns_token: "failing-requests",
    deleted_agent_token: "refused-agent-token",
    deleted_server_token: "missing-permission",
    deleted_service_token: "missing-permission",
    deleted_replication_token: "not-replicating",
}
#: A secured cluster makes its own certificates and keys.
PLAIN_FAULTS = {
    refused_certificate: "tls-refused",
    expired_certificate: "expiring-certificate",
    missing_gossip_key: "missing-gossip-key",
}
SECURED_FAULTS = {unadmitted_member: "unadmitted-member"}


@follows(membership.replace_lost_zone, membership.find_missing_agent, gossip_keys.spread_gossip_key)
class CommonAdvice(Following):
    """The tests for both kinds of clusters."""

    def start(self, *arguments, **more):
        super().start(*arguments, **more)
        self.has_acls = more.get("acl") != {}
        self.acknowledge()

    def repair(self, fault, problem):
        agent, values = fault(self)
        finding = self.until_found(agent, problem, 120)
        self.assertTrue(finding["Commands"])
        for command in finding["Commands"]:
            self.assertIn(command, finding["Action"])
            words = [values.get(word, word) for word in shlex.split(command)[1:]]
            for each in product(*[word if isinstance(word, list) else [word] for word in words]):
                if secret := re.search(r"SecretID: +(\S+)", self.command(values.get("at", agent), *each)):
                    values["SECRET_ID"] = secret[1]
        values.get("then", list)()
        self.until_found(agent, None)
        self.check_repair()
        values.get("finally", list)()
        self.assertUnharmed(is_closed=self.has_acls)

    def check_repair(self):
        """Check what the doctor cannot see."""

    def test_wrongAddress(self):
        """An agent that advertises a wrong address says so, and the servers name that address."""
        self.start(1)
        self.client.kill()
        self.cluster.advance(45)
        self.client.configuration["advertise_addr"] = "10.9.9.9"
        self.client.start()
        self.cluster.advance(8)
        [finding] = self.findings(self.client)
        self.assertEqual((finding["Problem"], finding["Nodes"]), ("wrong-address", ["client1"]))
        self.assertRegex(self.until_found(self.leader, "failed-node")["Action"], "10.9.9.9:8301.*advertise_addr")
        self.client.kill()
        del self.client.configuration["advertise_addr"]
        self.client.start()
        self.until_found(self.leader, None, 120)
        self.until_found(self.client, None)


@slow
class AdviceTests(CommonAdvice, FaultTestCase):
    """One test for each of L{FAULTS} and L{PLAIN_FAULTS}."""

    @slow
    def test_wrongAddressOfServer(self):
        """
        A server that advertises a wrong address names that cause, although no server can check the caller's token.
        """
        self.start(3, 0, autopilot={"cleanup_dead_servers": False})
        server = self.followers[0]
        server.kill()
        self.cluster.advance(45)
        server.configuration["advertise_addr"] = "10.9.9.9"
        server.start()
        self.until_found(server, "wrong-address", 10)
        self.assertIn("advertise_addr", self.until_found(self.leader, "server-down")["Action"])

    def test_addressOfNAT(self):
        """An agent that does not reach its own address is not blamed, while some member's packets reach it."""
        self.start(1, 2)
        pool = self.client.agent.pools.lan
        locate = pool.locate
        pool.locate = lambda address, name, seconds: succeed(None) if name == "client1" else locate(address, name, 1)
        self.cluster.wire.block("client1", "client2", "UDP", 8301)
        self.until_found(self.client, "blocked-udp")

    @slow
    def test_foundByNewServer(self):
        """A join does not count as failing after a new server has found the agent, also if it has never worked."""
        self.start(1, 2)
        self.leader.kill()
        never = self.cluster["client2"]
        never.kill()
        never.start()
        self.cluster.until(lambda: all(_fails_at_joining(client) for client in self.cluster.clients), 120)
        self.leader.rebuild(UNKNOWN)
        self.leader.configuration["node_name"] = "new"
        self.leader.start("10.0.0.9")
        self.cluster.advance(3)
        for client in self.cluster.clients:
            self.command(self.leader, "join", client.address)
        for _ in range(3):
            self.cluster.advance(1)
            self.assertFalse(any(map(_fails_at_joining, self.cluster.clients)))
            self.cluster.advance(30)

    def test_membersWithoutServer(self):
        """C{members} blames the token's permissions only if a server has checked the token."""
        self.start(1)
        self.assertIn("permission node:read", invoke("members", agent=Connected(self.client)).err)
        self.leader.kill(silent=True)
        self.client.kill()
        self.client.start()
        outcome = invoke("members", f"-token={UNKNOWN}", agent=Connected(self.client))
        self.assertEqual(outcome.status, 2)
        self.assertRegex(outcome.err, r"^Error: .*no server could check the token.*\n$")

    def test_membersOfWAN(self):
        """
        When C{members -wan} finds no members, it blames a client agent or the disabled WAN port if it can, and mentions
        the token only for a request without one.
        """
        self.start(1)
        for agent, token, text in (
            (self.client, ROOT, "This is a client agent"),
            (self.leader, ROOT, "ports.serf_wan is -1"),
            (self.client, "", "Only servers are in the WAN pool. If this agent is one, the token"),
        ):
            outcome = invoke("members", "-wan", f"-token={token}", agent=Connected(agent))
            self.assertEqual(outcome.status, 2)
            self.assertIn(text, outcome.err)


def _fails_at_joining(agent):
    return any(job.name == "retry_join" and job.is_failing for job in statuses(agent).values())


@slow
class SecuredAdviceTests(CommonAdvice, SecuredFaultTestCase):
    """One test for each of L{FAULTS} and L{SECURED_FAULTS}."""

    def check_repair(self):
        """No machine that was given up keeps its credentials."""
        admitted = {agent["Name"] for agent in self.do(self.cluster.leader(), "GET", "operator/agents")}
        self.assertEqual([name for name in admitted if not self.cluster[name].is_up], [])
        known = secure_state(self.cluster.leader().agent.server.store).cluster.datacenters
        self.assertEqual([one.name for one in known if self.cluster.leader(one.name) is None], [])

    def test_stoppedWithoutLeader(self):
        """
        The finding about a failed member that was never admitted again ends once the leader's duty for unadmitted
        members starts again.
        """
        unadmitted_member(self)
        duties = self.leader.agent.server.duties
        [duty] = [duty for duty in duties if isinstance(duty, UnadmittedMembers)]
        duty.stopService()
        self.client.kill()
        self.until_found(self.leader, "failed-node")
        duty.startService()
        self.until_found(self.leader, None, 5)

    def test_removedAgent(self):
        """A removed agent says so to any token, also after a restart. With an invitation, it returns."""
        self.start(1)
        self.command(self.leader, "operator", "remove-agent", "client1")
        for token in (self.token, ""):
            self.cluster.advance(1)
            [finding] = self.do(self.client, "GET", "txconsul/diagnosis", token=token)["Findings"]
            self.assertEqual(finding["Problem"], "removed-agent")
            self.assertNotIn("client1", str(finding))
            self.client.kill()
            self.client.start()
        self.invite_again()

    def test_wrongClock(self):
        """
        For a secured agent whose clock is 40 days ahead, the advice for C{tls-refused} points to its clock. The finding
        ends when the clock is corrected.
        """
        self.start(1)
        self.client.kill()
        self.client.wall_offset = 40 * 86400
        self.client.start()
        self.assertRegex(self.until_found(self.leader, "tls-refused")["Action"], "^The agent fetches .* its clock")
        self.client.wall_offset = 0
        self.until_found(self.leader, None)

    def test_deletedOwnToken(self):
        """
        If an earlier release has deleted a secured agent's own token, the doctor advises C{remove-agent}. After that
        and a new invitation, the agent stays healthy through a rotation of the authority.
        """
        self.start(1)
        own = self.do(self.leader, "GET", "acl/token/self", token=self.client.agent.secured.credentials.agent_token)
        writer = self.leader.agent.server.context.secure
        self.cluster.result(writer.exclusively(lambda: writer.delete_tokens([own["AccessorID"]])))
        for agent, problem in ((self.leader, "refused-agent-token"), (self.client, "missing-permission")):
            self.assertIn("remove-agent", self.until_found(agent, problem)["Action"])
        self.command(self.leader, "operator", "remove-agent", "client1")
        self.invite_again()
        self.command(self.leader, "operator", "rotate-authority")
        self.cluster.advance(30)
        self.assertEqual(self.findings(self.client), [])

    def invite_again(self):
        self.client.kill()
        self.client.rebuild(UNKNOWN)
        self.client.invitation = self.command(self.leader, "invite", "create").split()[0]
        self.client.start()
        self.cluster.advance(3)
        self.until_found(self.client, None)
        self.assertUnharmed()


def _add_tests(case, faults):
    for row in faults.items():
        setattr(case, f"test_{row[0].__name__}", lambda self, row=row: self.repair(*row))


_add_tests(AdviceTests, FAULTS | PLAIN_FAULTS)
_add_tests(SecuredAdviceTests, FAULTS | SECURED_FAULTS)


class TableTests(SynchronousTestCase):
    def test_complete(self):
        """Each kind of finding with commands has a fault, or is in L{NOT_RUN}."""
        problems, folder = set(), Path(doctor.__file__).parent
        for path in folder.rglob("[!_]*.py"):
            module = import_module(".".join([doctor.__name__, *path.relative_to(folder).with_suffix("").parts]))
            for node in ast.walk(ast.parse(path.read_text())):
                fields = {one.arg: one.value for one in node.keywords} if isinstance(node, ast.Call) else {}
                if "commands" in fields and "problem" in fields:
                    problem = fields["problem"]
                    choices = (problem.body, problem.orelse) if isinstance(problem, ast.IfExp) else (problem,)
                    problems |= {eval(ast.unparse(choice), vars(module)) for choice in choices}
        self.assertLess({"failed-node", "missing-agent", "failing-requests"}, problems)
        self.assertEqual(problems - {*(FAULTS | PLAIN_FAULTS | SECURED_FAULTS).values(), *NOT_RUN}, set())
