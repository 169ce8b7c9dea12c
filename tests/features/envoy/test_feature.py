"""How the feature for Envoy joins an agent."""

from tests.agent.lifecycle.one_agent import OneAgentTestCase
from txconsul.features.envoy import feature
from txconsul.features.envoy.xds_server import XDSServer


class JoinTests(OneAgentTestCase):
    def ask(self, method, path, body=b""):
        response = self.host.ask(method, f"/v1/{path}", body)
        self.assertEqual(response.status, 200, response.body)
        return response

    def test_updateRate(self):
        """A reload changes the limit of the updates that Envoys get."""
        servers = []
        self.patch(feature, "XDSServer", lambda *parts, **more: servers.append(XDSServer(*parts, **more)) or servers[0])
        self.begin(ports={"grpc": 8502})
        self.reload(xds={"update_max_per_second": 7})
        self.assertEqual(servers[0].rate.per_second, 7)

    def test_builtInProxy(self):
        """A drop of old roots awaits a built-in proxy that has once requested its certificate."""
        self.begin()
        proxy = {"Name": "p", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "web"}}
        self.ask("PUT", "agent/service/register", proxy)
        self.ask("GET", "agent/connect/ca/leaf/web?proxy-id=p")
        self.ask("GET", "connect/ca/rotation")
        self.cluster.advance(1)
        (late,) = self.ask("GET", "connect/ca/rotation").json()["Late"]
        self.assertIn("the proxy p is not connected, or its token is refused", late)
