"""C{ContentHash}, against those that Consul's Go code makes."""

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from txconsul.api.methods.agent.service_content_hash import content_hash
from txconsul.records.agent import AgentServiceResponse
from txconsul.records.codec import json

KNOWN = {
    "390238f0890e763e": b"""{"ID": "web", "Service": "web", "Port": 8181, "Weights": {"Passing": 1, "Warning": 1},
        "Tags": [], "Meta": {}, "TaggedAddresses": {"wan": {"Address": "198.18.0.1", "Port": 1818}},
        "Datacenter": "dc1"}""",
    "a003b35af26ab805": b"""{"Kind": "connect-proxy", "ID": "p", "Service": "p", "Port": 8000,
        "Weights": {"Passing": 1, "Warning": 2}, "Tags": ["a", "b"], "Meta": {"k": "v"}, "Connect": {"Native": true},
        "Proxy": {"DestinationServiceName": "web", "Mode": "transparent", "TransparentProxy": {"DialedDirectly": true},
            "Config": {"n": 5, "f": 1.5, "b": true, "l": [1, "x"], "m": {"z": null}},
            "Upstreams": [{"DestinationType": "service", "DestinationName": "db", "LocalBindPort": 9191,
                "Config": {"connect_timeout_ms": 1000}}],
            "Expose": {"Checks": true, "Paths": [{"Path": "/x", "ListenerPort": 1, "ParsedFromCheck": true}]},
            "MeshGateway": {"Mode": "local"}, "AccessLogs": {"Enabled": true}}}""",
}


class ContentHashTests(SynchronousTestCase):
    """Hashes of known services."""

    def test_known(self) -> None:
        """C{content_hash} gives the same hashes as Consul for a plain service and for a proxy."""
        for wanted, text in KNOWN.items():
            self.assertEqual(content_hash(json.decode(AgentServiceResponse, text)), wanted)

    def test_ports(self) -> None:
        """Services that differ only in the name of a port, or in having named ports, have different hashes."""
        one = json.decode(AgentServiceResponse, b'{"ID": "web", "Port": 80, "Ports": [{"Name": "a", "Port": 80}]}')
        other = json.decode(AgentServiceResponse, b'{"ID": "web", "Port": 80, "Ports": [{"Name": "b", "Port": 80}]}')
        self.assertEqual(len({content_hash(service) for service in (one, other, replace(one, ports=()))}), 3)
