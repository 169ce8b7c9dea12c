"""The doctor names the agents at which an omitted setting allows more than was meant."""

from twisted.logger import capturedLogs, formatEvent

from tests import slow
from tests.agent.auto_config.datacenter import DatacenterTestCase
from tests.agent.cluster.problems import ACL, ProblemsTestCase
from txconsul.configuration.own_files import MANAGEMENT_TOKEN_FILE
from txconsul.features.doctor.reports.client_reports import ClientReports
from txconsul.records.operator.client_problems import ReportProblemsReply
from txconsul.testing import MemoryCluster

NATIVE = {"Name": "db", "Port": 1, "Connect": {"Native": True}}
SIDECAR = {"Name": "db", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "a"}}
DENY = {"default_intention_policy": "deny"}
POLICY = "missing-intention-policy"


@slow
class SettingsTests(ProblemsTestCase):
    def start_client_with(self, servers=None, **settings):
        self.make(**servers or {})
        self.client.configuration |= settings
        self.start()

    def reload(self, **settings):
        self.client.configuration |= settings
        self.cluster.result(self.client.agent.reloading.reload())
        self.cluster.advance(5)

    def test_notEnabled(self):
        """
        A client with C{acl.default_policy = "deny"} but without C{acl.enabled} is reported with the severity
        C{warning}.
        """
        self.start_client_with(acl={"default_policy": "deny"})
        self.assertEqual(self.assertFinds("acls-not-enabled", "client1")["Severity"], "warning")

    def test_reloadWithFalse(self):
        """A reload with C{enabled = false} ends the finding."""
        self.start_client_with(acl={"default_policy": "deny"})
        self.reload(acl={"default_policy": "deny", "enabled": False})
        self.assertHealthyAfter(0)

    def test_reloadWithTrue(self):
        """A reload with C{enabled = true} keeps the finding, since ACLs stay off until a restart."""
        self.start_client_with(acl={"default_policy": "deny"})
        self.reload(acl={"default_policy": "deny", "enabled": True})
        self.assertIn("acls-not-enabled", [one["Problem"] for one in self.diagnose()["Findings"]])

    def test_replacedByACLsOff(self):
        """If the servers have ACLs, the only finding is C{acls-off}."""
        self.start_client_with({"acl": ACL}, acl={key: ACL[key] for key in ("default_policy", "tokens")})
        self.cluster.advance(15)
        for agent in (self.server, self.client):
            self.assertFinds("acls-off", "client1", agent)

    def test_addressNotFound(self):
        """A server whose address template has no result is named."""
        self.make()
        self.server.configuration["addresses"] = {"http": '{{ GetInterfaceIP "tunnel9" }}'}
        self.start()
        self.assertFinds("address-not-found", "server1", self.client)


@slow
class IntentionPolicyTests(ProblemsTestCase):
    def start_with(self, servers=DENY, client=None, service=NATIVE, **both):
        self.make(**both)
        self.server.configuration |= servers
        self.client.configuration |= client or {}
        self.start()
        self.assertEqual(self.call(self.client, "PUT", "agent/service/register", service).status, 200)

    def test_firstProxy(self):
        """
        If only the servers deny intentions by default, the client logs the missing C{default_intention_policy} soon
        after its first proxy is registered, and the doctor names the client.
        """
        with capturedLogs() as events:
            self.start_with(service=SIDECAR, gossip_lan={"probe_interval": "5s"})
            self.cluster.advance(6)
        self.assertEqual(sum("default_intention_policy" in formatEvent(event) for event in events), 1)
        (finding,) = self.call(self.server, "GET", "txconsul/diagnosis").json()["Findings"]
        self.assertEqual((finding["Problem"], finding["Nodes"]), (POLICY, ["client1"]))

    def test_byACLPolicy(self):
        """
        The doctor reports a missing intention policy at a client that allows by C{acl.default_policy} while the servers
        deny by it.
        """
        self.start_with({"acl": ACL}, {"acl": {**ACL, "default_policy": "allow"}})
        self.cluster.advance(5)
        self.assertFinds(POLICY, "client1")

    def test_lastServiceRemoved(self):
        """The finding ends with the agent's last service in the mesh."""
        self.start_with()
        self.cluster.advance(5)
        self.assertFinds(POLICY, "client1")
        self.call(self.client, "PUT", "agent/service/deregister/db")
        self.assertHealthyAfter(5)

    def test_serversDenyLater(self):
        """A client agent notices that the servers were restarted with another default."""
        self.start_with({})
        self.assertHealthyAfter(5)
        self.server.kill()
        self.server.configuration |= DENY
        self.server.start()
        self.cluster.advance(70)
        self.assertFinds(POLICY, "client1")

    @slow
    def test_harmless(self):
        """There is no finding if both agree, the client agent has chosen a policy, or it applies no intentions."""
        denying_acl = {"acl": {"enabled": False, "default_policy": "deny"}}
        for case in (
            {"client": DENY},
            {"client": denying_acl},
            {"client": {"default_intention_policy": "allow"}},
            {"servers": {**denying_acl, "default_intention_policy": "allow"}},
            {"service": {"Name": "db"}},
            {"service": {"Name": "gateway", "Kind": "mesh-gateway", "Port": 1}},
        ):
            self.start_with(**case)
            self.assertHealthyAfter(10)

    @slow
    def test_failedServer(self):
        """A healthy agent that allows by default sends no report when a server fails."""
        cluster = MemoryCluster(3, 1).start()
        self.addCleanup(cluster.stop)
        cluster["client1"].ask("PUT", "/v1/agent/service/register", NATIVE)
        cluster.advance(10)
        replies, reply = [], ClientReports._reply
        self.patch(ClientReports, "_reply", lambda reports: replies.append(reply(reports)) or replies[-1])
        next(server for server in cluster.servers if not server.leads).kill()
        cluster.advance(20)
        self.assertEqual(replies, [])

    def test_olderServer(self):
        """A server that does not tell its default causes no finding."""
        self.patch(ClientReports, "_reply", lambda reports: ReportProblemsReply(time=reports._wall_ns()))
        self.start_with()
        self.assertHealthyAfter(10)

    @slow
    def test_secured(self):
        """No agent of a secured cluster warns, also with a native service."""
        self.make(secure=True)
        self.start()
        self.token = self.server.files[MANAGEMENT_TOKEN_FILE].decode().strip()
        self.assertEqual(self.call(self.client, "PUT", "agent/service/register", NATIVE).status, 200)
        self.assertHealthyAfter(10)


@slow
class AutoConfigTests(DatacenterTestCase):
    def test_noWarning(self):
        """An agent that gets its ACL settings from the servers does not warn, also with a native service."""
        self.create()
        self.client.configuration["acl"] = {"tokens": {"agent_recovery": "recovery"}}
        self.start()
        response = self.client.ask("PUT", "/v1/agent/service/register", NATIVE, {"X-Consul-Token": "root"})
        self.cluster.advance(10)
        self.assertEqual((response.status, self.client.agent._basic.warnings.codes), (200, ()))
        self.assertEqual(self.logged("acl.enabled"), [])
