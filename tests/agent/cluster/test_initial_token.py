"""A deleted token of C{acl.tokens.initial_management} returns, and the operator gets a warning."""

from twisted.logger import LogLevel, formatEvent, globalLogPublisher

from tests import slow
from tests.agent.cluster.federated import FederationTestCase
from tests.agent.cluster.secured import ask

INITIAL = "1f0e6c52-7b0d-4c7e-9d55-3a8f2b6c9e01"
SETTING = "acl.tokens.initial_management"


@slow
class InitialTokenTests(FederationTestCase):
    """The servers and agents use another management token than the initial one."""

    def begin(self, primary_servers=1):
        """Start two datacenters. Only the first server has the setting."""
        self.events = []
        globalLogPublisher.addObserver(self.events.append)
        self.addCleanup(globalLogPublisher.removeObserver, self.events.append)
        cluster = self.build(1, enable_token_replication=True)
        cluster.add(server=False)
        for _ in range(primary_servers - 1):
            cluster.add()
        self.first = cluster["server1"]
        root = self.first.configuration["acl"]["tokens"]["agent"]
        for agent in cluster.agents.values():
            self.set_initial(agent, INITIAL if agent is self.first else "")
        self.start()
        management = {"SecretID": root, "Policies": [{"Name": "global-management"}]}
        self.write(self.first, "PUT", "acl/token", management, INITIAL)
        cluster.advance(60)

    def set_initial(self, agent, secret):
        acl = agent.configuration["acl"]
        agent.configuration["acl"] = {**acl, "tokens": {**acl["tokens"], "initial_management": secret}}

    def delete(self, agent, secret=INITIAL):
        """Delete a token, and return the warning in the response."""
        accessor = self.write(self.first, "GET", "acl/token/self", secret=secret)["AccessorID"]
        response = ask(agent, "DELETE", f"acl/token/{accessor}")
        self.assertEqual((response.status, response.text), (200, "true"))
        return response.headers.get("x-consul-warning", "")

    def restart(self):
        self.cluster.result(self.first.stop())
        self.first.start()
        self.cluster.advance(15)

    def logged(self):
        warnings = [formatEvent(event) for event in self.events if event["log_level"] is LogLevel.warn]
        return [text for text in warnings if SETTING in text]

    def test_everyAgentWarns(self):
        """
        Deleting the initial management token gives a warning that names its setting, at every agent of both
        datacenters.
        """
        self.begin(2)
        for agent in (*self.agents_of("dc1"), *self.agents_of("dc2")):
            self.assertIn(SETTING, self.delete(agent), agent.name)
            self.write(self.first, "PUT", "acl/token", {"SecretID": INITIAL})
            self.cluster.advance(3)

    def test_otherToken(self):
        """The deletion of another token has no warning."""
        self.begin(2)
        token = self.write(self.first, "PUT", "acl/token", {"Policies": [{"Name": "global-management"}]})
        self.assertEqual(self.delete(self.first, token["SecretID"]), "")

    def test_settingOfFollower(self):
        """A leader without the setting warns too, since another server may have it."""
        self.begin(2)
        self.write(self.first, "POST", "operator/raft/transfer-leader")
        self.cluster.advance(3)
        self.assertFalse(self.first.leads)
        self.assertIn(SETTING, self.delete(self.first))

    def test_settingRemoved(self):
        """A single server without the setting does not warn."""
        self.begin()
        self.set_initial(self.first, "")
        self.restart()
        self.assertEqual(self.delete(self.first), "")

    def test_leaderWarns(self):
        """The leader names the setting and the new accessor ID when it creates the token again."""
        self.begin()
        self.delete(self.first)
        self.restart()
        (warning,) = self.logged()
        self.assertIn(self.write(self.first, "GET", "acl/token/self", secret=INITIAL)["AccessorID"], warning)

    def test_leaderIsQuiet(self):
        """A new cluster does not warn, nor does a leader that finds the token."""
        self.begin()
        self.restart()
        self.assertEqual(self.logged(), [])
