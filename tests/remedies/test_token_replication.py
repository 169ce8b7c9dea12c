"""Follows the remedy for a secondary datacenter that cannot check tokens."""

import re

from tests import slow
from tests.agent.cluster.secured import ROOT
from tests.agent.cluster.unchecked import FOUND, UncheckedTestCase
from tests.remedies import follows
from txconsul.remedies.token_replication import replicate_tokens


class TokenReplicationTests(UncheckedTestCase):
    def actions(self, agent, secret=ROOT):
        """Return the doctor's advice by problem."""
        findings = self.write(agent, "GET", "txconsul/diagnosis", secret=secret)["Findings"] or ()
        return {finding["Problem"]: finding["Action"] for finding in findings}

    @slow
    def test_noNewTokens(self):
        """The doctor of each agent advises token replication, and no new token, for a refused service."""
        self.prepare()
        secret = self.write(self.primary, "PUT", "acl/token", {"Policies": [{"Name": "app"}]})["SecretID"]
        self.write(self.client, "GET", "agent/services", secret=secret)  # only the client agent caches it
        self.primary.kill()
        self.write(self.client, "PUT", "agent/service/register", {"Name": "app"}, secret)
        self.cluster.advance(60)
        for agent in (self.client, *self.servers):
            actions = self.actions(agent)
            self.assertIn("tokens-need-primary", actions, agent.name)
            self.assertNotIn("token create", str(actions))

    @slow
    def test_harmlessOutage(self):
        """The doctor does not report tokens while the primary is down and all of them are cached."""
        self.prepare()
        self.primary.kill()
        self.cluster.advance(60)
        self.assertNotIn("tokens-need-primary", self.actions(self.client))

    @slow
    @follows(replicate_tokens)
    def test_nextOutage(self):
        """After the advised steps, a token works through the next outage and restart."""
        self.prepare()
        self.lose_tokens()
        setting = re.search(r"set acl\.(\w+) = true", self.actions(self.client, self.secret)["unchecked-token"])[1]
        self.primary.start()
        self.cluster.advance(30)
        self.configure(self.servers[0], **{setting: True})
        self.servers[0].kill()
        self.servers[0].start()
        self.cluster.advance(30)
        self.lose_tokens()
        self.assertEqual(self.read(self.client, "health/service/web"), FOUND)
