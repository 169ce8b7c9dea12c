"""The advice for a setting that only some agents have works in both directions."""

from tests import slow
from tests.features.doctor.faults import KEY
from tests.features.doctor.settings import ACLS, HOSTNAME, INCOMING, OUTGOING, POLICY, SettingsTestCase
from tests.remedies import follows
from txconsul.remedies.shared_settings import align_setting


@slow
@follows(align_setting)
class AlignSettingTests(SettingsTestCase):
    """A server is added without a setting of the first one."""

    def provoke(self, key, common, first, added=None):
        self.make(clients=1, common=common)
        self.client = self.cluster["client1"]
        for agent in (self.first, self.client):
            self.write(agent, (self.certificate(agent) if key.startswith("tls") else {}) | first)
        self.cluster.start().advance(3)
        self.do(self.client, "PUT", "kv/kept", b"1")
        self.added = self.add((self.certificate(self.first) if key.startswith("tls") else {}) | (added or {}))
        self.cluster.advance(5)
        self.assertEqual(self.differences()[key]["Action"], align_setting(key))

    def assertServes(self):
        """Both servers are alive in gossip, and each agent can write and has the earlier key."""
        members = self.do(self.first, "GET", "agent/members")
        self.assertEqual([member["Status"] for member in members], [1, 1, 1])
        for agent in self.cluster.agents.values():
            self.do(agent, "PUT", "kv/new", b"2")
            self.assertEqual(self.do(agent, "GET", "kv/kept?raw"), 1)

    def test_addDefaultPolicy(self):
        """After a restart with the setting, the added server gives nothing to a request without a token."""
        self.provoke(POLICY, ACLS, {POLICY: "deny"})
        before = self.added.ask("GET", "/v1/kv/kept?stale").status
        self.restart(self.added, {POLICY: "deny"}, 20)
        self.assertServes()
        self.assertEqual((before, self.added.ask("GET", "/v1/kv/kept?stale").status, self.lacking()), (200, 403, {}))

    def test_addVerification(self):
        """The last step of the manual's procedure for TLS ends the finding without an outage."""
        self.provoke(INCOMING, {OUTGOING: True}, {INCOMING: True})
        self.reload(self.added, {INCOMING: True})
        self.assertServes()
        self.assertEqual(self.lacking(), {})

    def test_removeVerification(self):
        """Undoing the steps for TLS from the last to the first ends the findings without an outage."""
        self.provoke(INCOMING, {OUTGOING: True}, {INCOMING: True, HOSTNAME: True})
        for step in ({INCOMING: None}, {OUTGOING: None, HOSTNAME: None}):
            for server in self.cluster.servers:
                self.reload(server, step)
                self.assertServes()
        self.assertEqual(self.lacking(), {})

    def test_removeGossipVerification(self):
        """Undoing the rounds for gossip from the last to the first ends the finding, and cuts off no agent."""
        key = "encrypt_verify_incoming"
        self.provoke(key, {"encrypt": KEY}, {}, {key: False})
        for step in ({key: False}, {"encrypt_verify_outgoing": False}):
            for agent in self.cluster.agents.values():
                self.restart(agent, step, 15)
            self.assertServes()
        self.assertEqual(self.lacking(), {})
