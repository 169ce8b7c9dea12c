"""The messages about a newcomer's mistakes name their causes, and do not appear without the mistake."""

from pathlib import Path

from twisted.internet.error import ConnectError
from twisted.internet.protocol import Factory
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.connected import Connected
from tests.agent.cluster.secured import ROOT, LoggingTestCase, acl, ask
from tests.cli.invoking import FakeAgent, invoke
from tests.client.simulated import Program
from txconsul.client import ServiceEndpoint
from txconsul.net.http_client.errors import TransportFailed
from txconsul.testing import MemoryCluster

LISTS = (
    "catalog services",
    "catalog nodes",
    "catalog nodes -service=web",
    "catalog services -node=server1",
    "members",
    "kv get -recurse",
    "kv get -keys",
    "kv export",
    "config list -kind=service-defaults",
    "intention list",
)


class EmptyResultTests(LoggingTestCase):
    def warned(self, *flags, commands=LISTS):
        """Return the commands that mention a missing token."""
        agent = Connected(self.cluster["server1"])
        return tuple(one for one in commands if "no token" in invoke(*one.split(), *flags, agent=agent).err)

    def error(self, service, token=""):
        client = Program(self.cluster, "program", token=token).client
        connecting = ServiceEndpoint(client, service).connect(Factory())
        return str(self.assertRaises(ConnectError, self.cluster.result, connecting))

    def test_commandsWithoutToken(self):
        """
        With ACLs, each command that lists something mentions the missing token if it runs without one, and not if it
        has one.
        """
        self.start(acl=acl())
        self.assertEqual((self.warned(), self.warned(f"-token={ROOT}")), (LISTS, ()))

    def test_emptyTokenFile(self):
        """With an empty token file, each command fails that would otherwise mention the missing token."""
        self.start(acl=acl())
        Path(file := self.mktemp()).write_text("\n")
        agent = Connected(self.cluster["server1"])
        for line in (*LISTS, "watch -type=nodes"):
            for flags, variables in (([f"-token-file={file}"], {}), ([], {"CONSUL_HTTP_TOKEN_FILE": file})):
                outcome = invoke(*line.split(), *flags, agent=agent, environment=variables)
                self.assertEqual((outcome.status, outcome.out), (1, b""), line)
                self.assertIn(f"{file} is empty", outcome.err)

    def test_emptyTokenFileWithoutNeed(self):
        """An empty token file is no error without ACLs, or if the agent's default token finds something."""
        Path(file := self.mktemp()).write_text("")
        for settings, line in (
            ({}, "kv export"),
            ({"acl": acl(tokens={"initial_management": ROOT, "default": ROOT})}, "catalog nodes"),
        ):
            agent = Connected(self.start(**settings)["server1"])
            outcome = invoke(*line.split(), f"-token-file={file}", agent=agent)
            self.assertEqual((outcome.status, outcome.err), (0, ""))

    def test_withoutACLs(self):
        """Without ACLs, neither the commands nor the error of L{ServiceEndpoint} mention a missing token."""
        self.start()
        self.assertEqual((self.warned(), self.error("web")), ((), "service 'web' has no healthy instance"))

    def test_defaultToken(self):
        """A list with results, or a key that is missing for sure, causes no warning."""
        self.start(acl=acl(tokens={"initial_management": ROOT, "default": ROOT}))
        self.assertEqual(self.warned(commands=("catalog nodes", "members", "kv get missing")), ())

    def test_endpointWithoutToken(self):
        """If L{ServiceEndpoint} has no token and so finds no instance, its error mentions the missing token."""
        self.start(acl=acl())
        self.assertIn("without a token", self.error("consul"))

    def test_endpointWithoutPermission(self):
        """If the token of L{ServiceEndpoint} may read the service but no nodes, the error names C{node:read}."""
        self.start(acl=acl())
        self.assertIn("node:read", self.error("consul", self.token('service "consul" { policy = "read" }')["SecretID"]))

    def test_endpointWithoutInstance(self):
        """
        With a management token, the error of L{ServiceEndpoint} says only that the service has no healthy instance.
        """
        self.start(acl=acl())
        self.assertEqual(self.error("web", ROOT), "service 'web' has no healthy instance")


@slow
class MissingServerTests(LoggingTestCase):
    def test_nothingToJoin(self):
        """A client agent says once which flags it lacks. A single server says nothing."""
        agent = self.start().add(server=False)
        agent.configuration["retry_join"] = []
        agent.start()
        self.cluster.advance(90)
        (line,) = self.lines("has no server")
        self.assertIn("add -server", line)

    def test_lostServer(self):
        """A client agent whose server has failed logs once that the operator should check the servers."""
        self.start(clients=1)["server1"].kill()
        self.cluster.advance(90)
        (line,) = self.lines("has no server")
        self.assertIn("Check that the servers run", line)

    def test_lateServer(self):
        """A client agent that starts eight seconds before its server does not log that it has no server."""
        self.start()["server1"].kill()
        self.cluster.add(server=False).start()
        self.cluster.advance(8)
        self.cluster["server1"].start()
        self.cluster.advance(60)
        self.assertEqual(self.lines("has no server"), [])


@slow
class FounderTests(LoggingTestCase):
    def found(self, retry_join):
        """Start a second server with C{secure}, beside a secured cluster that it does not reach at first."""
        self.cluster = self.enterContext(MemoryCluster(secure=True))
        self.founder = self.cluster.add()
        self.founder.configuration |= {"secure": True, "retry_join": retry_join}
        self.cluster.part(["server1"], ["server2"])
        self.founder.start()
        self.cluster.advance(5)
        self.cluster.mend()
        self.cluster.advance(60)

    def problems(self):
        token = self.founder.files["management.token"].decode().strip()
        findings = ask(self.founder, "GET", "txconsul/diagnosis", secret=token).json()["Findings"]
        return [finding["Problem"] for finding in findings or ()]

    def test_second(self):
        """
        If a second secured server starts without an invitation, the log says so once, and the doctor reports
        C{second-founder}.
        """
        self.found(["server1"])
        self.assertEqual((len(self.lines("has no invitation")), self.problems()[0]), (1, "second-founder"))

    def test_restart(self):
        """
        A secured server whose C{retry_join} names only itself restarts without the warning about an invitation and
        without the finding C{second-founder}.
        """
        self.found(["server2"])
        self.founder.kill()
        self.events.clear()
        self.founder.start()
        self.cluster.until(lambda: self.founder.leads, 30)
        self.assertEqual((self.lines("has no invitation"), "second-founder" in self.problems()), ([], False))


class CommandTests(SynchronousTestCase):
    def test_flagsOfAgent(self):
        """
        If the command line gets an agent's flags in place of a command, it exits with status 127 and suggests C{twist
        txconsul --server}.
        """
        for words in (("--server", "--dc", "dc1"), ("-dev",), ("-data-dir=data",)):
            outcome = invoke(*words)
            self.assertEqual((outcome.status, "twist txconsul --server" in outcome.err), (127, True))

    def test_noAgent(self):
        """The doctor says to start an agent only if there is no connection."""
        for cause, is_advised in (("dial tcp 127.0.0.1:8500: connect: connection refused", True), ("EOF", False)):

            def fail(request, cause=cause):
                raise TransportFailed(cause)

            outcome = invoke("doctor", agent=FakeAgent({"GET /v1/txconsul/diagnosis": fail}))
            self.assertEqual((outcome.status, "Start the agent" in outcome.err), (1, is_advised))
