"""C{/v1/txconsul/members}: the members of the servers' gossip pools, through a client agent."""

from typing import Any

from tests import slow
from tests.clusters import MemoryClusterTestCase

ROOT = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"
MANAGER = {"X-Consul-Token": ROOT}


class MembersTests(MemoryClusterTestCase):
    """Three servers and a client agent, which deny by default."""

    def setUp(self) -> None:
        """Start them, and let them settle."""
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT, "agent": ROOT}}
        self.start(3, 1, configuration={"acl": acl, "ports": {"serf_wan": 8302}}, seconds=30)
        self.client = self.cluster.clients[0]

    def get(self, path: str, headers: dict[str, str] = MANAGER) -> Any:
        """The decoded response of the client agent."""
        return self.client.ask("GET", path, b"", headers).json()

    @slow
    def test_pools(self) -> None:
        """
        At a client agent, the route returns the same LAN members as C{/v1/agent/members}, and with C{?wan} the servers
        of the WAN pool.
        """
        fields = ("Name", "Addr", "Port", "Status", "Tags")
        own = [{name: member[name] for name in fields} for member in self.get("/v1/agent/members")]
        self.assertEqual(self.get("/v1/txconsul/members?dc=dc1"), {"Members": own, "Filtered": False})
        wan = self.get("/v1/txconsul/members?wan")["Members"]
        self.assertEqual([one["Name"] for one in wan], [f"{server.name}.dc1" for server in self.cluster.servers])

    @slow
    def test_filtered(self) -> None:
        """A token sees only the members whose nodes it may read."""
        body = b'{"NodeIdentities": [{"NodeName": "%b", "Datacenter": "dc1"}]}' % self.client.name.encode()
        secret = self.client.ask("PUT", "/v1/acl/token", body, MANAGER).json()["SecretID"]
        self.cluster.advance(1)
        found = self.get("/v1/txconsul/members", {"X-Consul-Token": secret})
        self.assertEqual(([one["Name"] for one in found["Members"]], found["Filtered"]), ([self.client.name], True))
        self.assertFalse(self.get("/v1/txconsul/members?wan", {})["Members"])

    @slow
    def test_otherDatacenter(self) -> None:
        """A request for the members of an unknown datacenter fails with "No path to datacenter"."""
        response = self.client.ask("GET", "/v1/txconsul/members?dc=dc9", b"", MANAGER)
        self.assertEqual(response.status, 500)
        self.assertIn("No path to datacenter", response.text)
