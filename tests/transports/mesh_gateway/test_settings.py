"""The settings of WAN federation through mesh gateways. Consul's own rules are tested with all others."""

from typing import Any

from tests.agent.certificates.issued import SERVER, Files
from txconsul.errors import ConfigurationError
from txconsul.testing import MemoryCluster

ENABLED = {"connect": {"enable_mesh_gateway_wan_federation": True}}


class SettingsTests(Files):
    """A server starts with them, or does not."""

    def start(self, **configuration: Any) -> Any:
        """Start a server with a certificate, and return its description."""
        keys = {"ports": {}, "tls": {"internal_rpc": self.files(SERVER)}, **configuration}
        self.cluster = MemoryCluster(configuration=keys).start()
        self.addCleanup(self.cluster.stop)
        return self.cluster["server1"].ask("GET", "/v1/agent/self").json()

    def refusal(self, **configuration: Any) -> str:
        """Return why a server does not start."""
        return str(self.assertRaises(ConfigurationError, self.start, **configuration))

    def test_selectsTransport(self) -> None:
        """
        C{enable_mesh_gateway_wan_federation} selects the WAN transport C{mesh-gateway}. C{/v1/agent/self} hides a
        provider's secret in C{primary_gateways}.
        """
        gateways = ["provider=unknown secret_access_key=s3cret"]
        shown = self.start(**ENABLED, primary_datacenter="dc0", primary_gateways=gateways)
        self.assertEqual(shown["Stats"]["transports"]["wan"], "mesh-gateway")
        self.assertEqual(shown["DebugConfig"]["PrimaryGateways"], ["provider=unknown secret_access_key=hidden"])

    def test_transports(self) -> None:
        """
        A server does not start if mesh gateway federation is enabled with another WAN transport, or if the transport
        C{mesh-gateway} is named without that setting or for the LAN.
        """
        self.assertIn("transports.wan: tls is incompatible with", self.refusal(**ENABLED, transports={"wan": "tls"}))
        self.assertIn("mesh-gateway requires 'connect.enable_", self.refusal(transports={"wan": "mesh-gateway"}))
        self.assertIn("it is only for the link wan", self.refusal(transports={"lan": "mesh-gateway"}))

    def test_noCertificate(self) -> None:
        """
        A server without a certificate starts with mesh gateway federation turned off and a warning. If C{transports}
        names C{mesh-gateway} explicitly, it does not start.
        """
        shown = self.start(**ENABLED, tls={})
        self.assertIs(shown["DebugConfig"]["ConnectMeshGatewayWANFederationEnabled"], False)
        self.assertIn(
            "has no effect without cert_file", " ".join(self.cluster["server1"].agent.reloading.current.warnings)
        )
        refusal = self.refusal(**ENABLED, tls={}, transports={"wan": "mesh-gateway"})
        self.assertIn("mesh-gateway: the agent has no certificate", refusal)

    def test_gatewaysAlone(self) -> None:
        """C{primary_gateways} without the setting for mesh gateway federation gives a warning that it has no effect."""
        self.start(primary_datacenter="dc0", primary_gateways=["10.9.0.1"])
        warnings = self.cluster["server1"].agent.reloading.current.warnings  # type: ignore[union-attr]
        self.assertIn("'primary_gateways' has no effect without", " ".join(warnings))
