"""How the feature for Envoy joins an agent."""

from tests.agent.lifecycle.one_agent import OneAgentTestCase
from txconsul.features.envoy import feature
from txconsul.features.envoy.xds_server import XDSServer


class ReloadTests(OneAgentTestCase):
    def test_updateRate(self):
        """A reload changes the limit of the updates that Envoys get."""
        servers = []
        self.patch(feature, "XDSServer", lambda *parts, **more: servers.append(XDSServer(*parts, **more)) or servers[0])
        self.begin(ports={"grpc": 8502})
        self.reload(xds={"update_max_per_second": 7})
        self.assertEqual(servers[0].rate.per_second, 7)
