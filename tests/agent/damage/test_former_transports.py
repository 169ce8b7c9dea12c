"""A server that is restarted without its former transport."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.damage import disk_agents
from tests.agent.damage.deployment_case import DeploymentTestCase
from tests.agent.damage.deployments import INVITATION, SECONDARY, Kind
from txconsul.agent.protection.transports import given_transports, missing_transports
from txconsul.assembly.startup_validation import validate_configuration
from txconsul.configuration import agent_flags, load


def configured(*flags):
    return load(agent_flags(["-server", "-data-dir=/data", "-bind=10.0.0.1", *flags]))


class RecordedTransportTests(SynchronousTestCase):
    def test_given(self):
        """Only transports between agents are recorded, and not the default one."""
        flags = "-transport=lan=tls", "-transport=rpc=direct", "-transport=clients=twisted"
        self.assertEqual(given_transports(configured(*flags)), {"lan": "tls"})

    def test_missing(self):
        """A transport is missing only if its link is in use, and has no setting."""
        recorded = {"wan": "tls"}
        self.assertEqual(missing_transports(configured(), recorded), recorded)
        for flag in ("-transport=wan=direct", "-transport=wan=twisted", "-serf-wan-port=-1"):
            self.assertEqual(missing_transports(configured(flag), recorded), {}, flag)


@slow
class FormerTransportTests(DeploymentTestCase):
    kind = Kind(INVITATION, SECONDARY)

    def setUp(self):
        super().setUp()
        # The validation makes the transport, which needs a clock.
        self.patch(
            disk_agents, "validate_configuration", lambda read, _: validate_configuration(read, self.cluster.clock)
        )
        self.servers = self.cluster["server1"], self.server
        self.use("tls", *self.servers)

    def use(self, transport, *servers):
        """Restart servers with a transport for the WAN, or with None without the setting."""
        for server in servers:
            text = "" if transport is None else f'transports {{ wan = "{transport}" }}'
            (server.inputs / "config/transport.hcl").write_text(text)
            self.restart(server)
            self.assertIsNone(server.failure)
        self.cluster.advance(40)

    def problems(self):
        diagnosis = self.server.do("GET", "txconsul/diagnosis", token=self.root)
        problems = [finding["Problem"] for finding in diagnosis["Findings"] or ()]
        return [problem for problem in problems if problem != "missing-agent"]  # the client agents stay off

    def test_forgotten(self):
        """The missing transport is the first finding, also after a second restart, until the server has it again."""
        for _ in range(2):
            self.use(None, self.server)
            self.assertEqual(self.problems()[0], "missing-transport")
        self.assertLogged("had the transport tls for the link wan")
        self.use("tls", self.server)
        self.assertEqual(self.problems(), [])

    def test_removedEverywhere(self):
        """A transport that all servers have given up is no finding, since the link works."""
        self.use(None, *self.servers)
        self.assertEqual(self.problems(), [])

    def test_confirmed(self):
        """After one start with the transport C{direct}, a later outage is not blamed on the former transport."""
        self.use("direct", self.server)
        self.use(None, self.server)
        problems = self.problems()
        self.assertTrue(problems)
        self.assertNotIn("missing-transport", problems)
