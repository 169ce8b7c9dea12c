"""A secured agent does not give a management token to requests without a token."""

from tests import slow
from tests.agent.cluster.secured import ROOT, acl, ask
from tests.agent.secure.federation import SecuredDatacentersTestCase
from tests.agent.secure.invited import InvitedTestCase

RECOVERY = "0b1f6c52-5f0e-4b7a-9a55-3a1d1c9e7f10"
LATER = "4c0c2a3e-7d55-4a0b-8d0e-6f1f0e5b9a21"
WARNING = "token is a management token: it has acl:write"


@slow
class DefaultTokenTests(InvitedTestCase):
    def begin(self, servers=1):
        self.create(servers, 1, configuration={"acl": {"tokens": {"agent_recovery": RECOVERY}}}).start()
        self.client, self.root = self.cluster["client1"], self.cluster.management_token
        self.harmless = self.token_with('key_prefix "" { policy = "read" }')

    def token_with(self, rules, **fields):
        name = f"policy{len(self.ask(self.server, 'GET', 'acl/policies').json())}"
        self.ask(self.server, "PUT", "acl/policy", {"Name": name, "Rules": rules})
        return self.ask(self.server, "PUT", "acl/token", {"Policies": [{"Name": name}], **fields}).json()["SecretID"]

    def set(self, agent, name, token):
        return ask(agent, "PUT", f"agent/token/{name}", {"Token": token}, RECOVERY)

    def configure(self, agent, **tokens):
        agent.configuration["acl"] = {"tokens": {"agent_recovery": RECOVERY, **tokens}}

    def reload(self, agent, **tokens):
        self.configure(agent, **tokens)
        return ask(agent, "PUT", "agent/reload", secret=RECOVERY)

    def restart(self, agent, **tokens):
        agent.kill()
        self.configure(agent, **tokens)
        agent.start()

    def test_refused(self):
        """
        Each secured agent refuses a token with C{acl:write} as its default or DNS token, through the API and in a
        reload. Such a token is accepted as the agent token, and a harmless one as the default.
        """
        self.begin(2)
        writer = self.token_with('acl = "write"')
        for agent in self.cluster.agents.values():
            for token in (self.root, writer):
                for name in ("default", "acl_token", "dns", "dns_token"):
                    response = self.set(agent, name, token)
                    self.assertEqual(response.status, 400, (agent, name))
                    self.assertIn("is a management token", response.text)
                for kind in ("default", "dns"):
                    self.assertIn("management token", self.reload(agent, **{kind: token}).text)
            self.assertEqual(agent.agent.tokens.defaults(), {})
            self.assertEqual(self.set(agent, "agent", self.root).status, 200)
            self.assertEqual(self.set(agent, "default", self.harmless).status, 200)
            self.assertEqual(ask(agent, "GET", "kv/a", secret="").status, 404)
            self.assertEqual(self.reload(agent, dns=self.harmless).status, 200)
        self.assertEqual(self.lines(self.root) + self.lines(WARNING), [])

    def test_withoutServers(self):
        """While no server responds, only an empty token and the present one are accepted."""
        self.begin()
        self.assertEqual(self.reload(self.client, default=self.harmless).status, 200)
        self.server.kill()
        self.assertIn("no server has confirmed", self.set(self.client, "default", self.root).text)
        self.assertIn("no server has confirmed", self.reload(self.client, default=self.root).text)
        self.assertEqual(self.client.agent.tokens.default, self.harmless)
        self.assertEqual(self.reload(self.client, default=self.harmless).status, 200)
        for token in (self.harmless, ""):
            self.assertEqual(self.set(self.client, "default", token).status, 200)

    @slow
    def test_atStart(self):
        """
        A management token that is the default token at the start causes one warning and a finding once a server
        responds. After it is cleared, the finding goes and a reload cannot set it again.
        """
        self.begin()
        self.server.kill()
        self.restart(self.client, default=self.root)
        self.cluster.advance(10)
        self.server.start()
        self.cluster.until(lambda: self.lines(f"default {WARNING}"), 60)
        self.cluster.advance(30)
        self.assertIn("at client1 is a management token", self.findings(self.server))
        self.assertEqual(self.reload(self.client, default=self.root).status, 200)
        self.assertEqual(len(self.lines(WARNING)), 1)
        self.assertEqual(self.set(self.client, "default", "").status, 200)
        self.cluster.until(lambda: "management token" not in self.findings(self.client), 60)
        self.assertIn(
            "is a management token", self.reload(self.client, default=self.root).text
        )  # it would be in use again
        self.assertEqual(self.client.agent.tokens.default, "")

    def test_createdLater(self):
        """An unknown token is accepted, and gives a warning while it exists as a management token."""
        self.begin()
        self.assertEqual(self.set(self.server, "dns", LATER).status, 200)
        self.cluster.advance(2)
        self.token_with('acl = "write"', SecretID=LATER, AccessorID=RECOVERY[:-1] + "1")
        self.cluster.until(lambda: self.lines(f"dns {WARNING}"), 10)
        self.assertIn("at server1 is a management token", self.findings(self.server))
        self.ask(self.server, "DELETE", f"acl/token/{RECOVERY[:-1]}1")
        self.cluster.until(lambda: "management token" not in self.findings(self.server), 70)

    def test_notSecured(self):
        """An agent without C{secure} accepts a management token as its default token, as Consul does."""
        server = self.start(acl=acl())["server1"]
        self.assertEqual(ask(server, "PUT", "agent/token/default", {"Token": ROOT}).status, 200)
        self.assertEqual(ask(server, "GET", "acl/tokens", secret="").status, 200)


@slow
class SecondaryTests(SecuredDatacentersTestCase):
    def test_refused(self):
        """The agents of a secondary datacenter refuse the management token of the primary."""
        root = self.federate(clients=1).management_token
        for agent in self.agents("dc2"):
            self.assertEqual(ask(agent, "PUT", "agent/token/default", {"Token": root}, root).status, 400)
