"""Feature gates in a secured cluster."""

import json

from tests import slow
from tests.agent.configuring import ConfigurationTestCase
from tests.agent.secure.operated import OperatedTestCase
from txconsul.errors import ConfigurationError

DNS = "/v1/operator/feature/localized-dns"


@slow
class GateTests(OperatedTestCase):
    def test_gates(self):
        """Gates are set through a client agent and a follower, with permission only, and come back by a restore."""
        cluster = self.start(2, 1)
        client, follower = cluster["client1"], self.followers()[0]
        self.assertEqual(self.ask(client, "GET", DNS, token="").status, 403)
        self.assertEqual(self.ask(client, "PUT", DNS, {"Enabled": True}, token="").status, 403)
        self.assertEqual(self.ask(client, "PUT", DNS, b"{}").status, 400)
        self.assertEqual(self.ask(client, "PUT", DNS + "?cas=x", {"Enabled": True}).status, 400)
        self.assertIn('unknown feature gate "localized-dnsx"', self.ask(client, "GET", DNS + "x").text)

        index, token = self.get(follower, DNS)["PolicyIndex"], {"X-Consul-Token": self.token}
        waiting = client.request("GET", f"{DNS}?index={index}", b"", token)
        racing = [agent.request("PUT", f"{DNS}?cas={index}", {"Enabled": True}, token) for agent in (client, follower)]
        self.assertEqual(sorted(cluster.result(write).json()["Applied"] for write in racing), [False, True])
        gate = cluster.result(waiting).json()
        self.assertEqual((gate["DesiredEnabled"], gate["EffectiveEnabled"], gate["Source"]), (True, False, "operator"))
        self.assertIn("The feature gate localized-dns has no effect: txconsul does not implement it", self.logged)

        snapshot = self.ask(self.leader(), "GET", "/v1/snapshot").body
        self.command(client, "feature", "set", "localized-dns", "disabled", "-cas=1", status=1)
        self.assertIn("no effect: not-implemented", self.command(client, "feature", "set", "consul-ai", "enabled"))
        self.assertRegex(self.command(client, "feature", "list"), r"consul-ai +experimental +true +false")
        self.assertEqual(self.ask(self.leader(), "PUT", "/v1/snapshot", snapshot).status, 200)
        (gate,) = json.loads(self.command(client, "feature", "get", "consul-ai", "-format=json"))
        self.assertEqual((gate["DesiredEnabled"], self.get(client, DNS)["DesiredEnabled"]), (False, True))

    def test_bootstrap(self):
        """
        C{feature_gates.bootstrap} sets a gate only at the first start. A later change through the API survives a
        restart, and the log says that the setting diverges.
        """
        cluster = self.start(1, 0, configuration={"feature_gates": {"bootstrap": {"localized-dns": True}}})
        server = cluster["server1"]
        self.assertEqual(self.get(server, DNS)["Source"], "bootstrap")
        self.ask(server, "PUT", DNS, {"Enabled": False})
        cluster.result(server.stop())
        server.start()
        self.leader()
        cluster.advance(1)
        self.assertFalse(self.get(server, DNS)["DesiredEnabled"])
        self.assertIn("feature_gates.bootstrap diverges", str(self.logged))


class SettingTests(ConfigurationTestCase):
    def test_refused(self):
        """
        C{feature_gates.bootstrap} is a configuration error at a client agent, and at a server if it names an unknown
        feature.
        """
        hcl = 'feature_gates { bootstrap = { "other" = true } }'
        self.assertIn("requires server = true", str(self.assertRaises(ConfigurationError, self.load, hcl=hcl)))
        error = self.assertRaises(ConfigurationError, self.load, "-server", hcl=hcl)
        self.assertIn('contains unknown feature "other"', str(error))
