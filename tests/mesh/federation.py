"""Two datacenters that are federated through mesh gateways."""

from collections.abc import Sequence
from typing import Any

from tests.mesh.harness import Address, Cluster, MeshTestCase, examples, new_address
from tests.real.process import COMMAND
from txconsul.configuration import load
from txconsul.configuration.flags import AgentFlags
from txconsul.configuration.sections.transports import FEDERATION_KEY

ALIVE = 1


class FederationTestCase(MeshTestCase):
    """The steps, for any two programs."""

    def server_settings(self, text: str, datacenter: str) -> dict[str, Any]:
        """The settings of an example. Nothing listens at the server's WAN address, so only gateways lead to it."""
        path = self.directory / "server.hcl"
        path.write_text(f'datacenter = "{datacenter}"\n{text}')
        example = load(AgentFlags(dev=True, config_files=(str(path),)))
        return {
            "primary_datacenter": example.primary_datacenter,
            "primary_gateways": list(example.primary_gateways) or None,
            "connect": {"enable_mesh_gateway_wan_federation": example.raw[FEDERATION_KEY]},
            "retry_join_wan": None,
            "advertise_addr_wan": new_address().host,
            "gossip_wan": {"probe_interval": "1s", "probe_timeout": "900ms", "suspicion_mult": 600},
        }

    def start_gateway(self, cluster: Cluster, lan: Address, wan: Address) -> None:
        """Run the command of the example, with a token that has its rules."""
        page = self.page.replace("10.1.0.9:8443", lan).replace("198.51.100.1:443", wan)
        ((words, _),) = page.commands()
        cluster.start_envoy(*words[3:], token=cluster.token(rules=page.files()[1]))

    def federate(self, primary: Sequence[str] = COMMAND, secondary: Sequence[str] = COMMAND) -> None:
        """Start both datacenters, each with a server, a client agent, and a gateway at that agent."""
        self.page = examples("datacenters.md", "Federate through mesh gateways")
        self.lan, self.wan = ({name: new_address() for name in ("dc1", "dc2")} for _ in range(2))
        first, _, second, _ = self.page.replace("198.51.100.1:443", self.wan["dc1"]).files()
        self.dc1 = self.new_cluster("dc1", server=self.server_settings(first, "dc1"), program=primary)
        self.start_gateway(self.dc1, self.lan["dc1"], self.wan["dc1"])
        self.dc2 = self.new_cluster(
            "dc2", server=self.server_settings(second, "dc2"), primary=self.dc1, program=secondary
        )
        self.start_gateway(self.dc2, self.lan["dc2"], self.wan["dc2"])

    def check_servers(self) -> None:
        """Calls, replication, and gossip's packets go both ways."""
        for here, there in ((self.dc1, self.dc2), (self.dc2, self.dc1)):
            path = f"/v1/kv/key?dc={there.datacenter}"
            self.assertEventually(lambda: here.agent.request("PUT", path, here.datacenter).status, 200)  # noqa: B023
            self.assertEqual(there.agent.request("GET", "/v1/kv/key?raw").body, here.datacenter.encode())
            self.assertEqual(here.agent.request("GET", f"{path}&raw").body, here.datacenter.encode())
        for cluster in (self.dc1, self.dc2):
            self.assertEventually(lambda: self.wan_members(cluster), {"dc1-server.dc1", "dc2-server.dc2"})  # noqa: B023
        policy = self.dc1.agent.call("PUT", "/v1/acl/policy", {"Name": "replicated"})
        self.assertEventually(lambda: self.dc2.agent.request("GET", f"/v1/acl/policy/{policy['ID']}").status, 200)
        # A ping is a packet, and only its response in a packet gives a server's coordinate.
        for cluster in (self.dc1, self.dc2):
            self.assertEventually(lambda: self.with_coordinates(cluster), {"dc1", "dc2"})  # noqa: B023

    def wan_members(self, cluster: Cluster) -> set[str]:
        """The servers that are alive for a datacenter."""
        members = cluster.server.call("GET", "/v1/agent/members?wan=1")
        return {member["Name"] for member in members if member["Status"] == ALIVE}

    def with_coordinates(self, cluster: Cluster) -> set[str]:
        """The datacenters whose distance a server has measured."""
        maps = cluster.server.call("GET", "/v1/coordinate/datacenters")
        return {one["Datacenter"] for one in maps if one["Coordinates"]}

    def check_services(self) -> None:
        """A service in the secondary datacenter reaches one in the primary, in the modes local and remote."""
        (entry,) = self.page.entries()
        self.dc1.write(entry)
        self.dc1.service("db")
        self.dc1.allow("web", "db")
        web = self.dc2.service("web", upstreams=[{"DestinationName": "db", "Datacenter": "dc1"}], envoy=False)
        # Consul reads the other datacenter with the token of the registration, so that must be a global one.
        self.dc2.agent.call("PUT", "/v1/agent/service/register", web.definition)
        envoy = web.start_envoy()
        for mode, gateway in (("local", self.lan["dc2"]), ("remote", self.wan["dc1"])):
            self.dc1.write(entry.replace('"local"', f'"{mode}"'))
            self.assertEventually(lambda: envoy.instances("db.default.dc1"), {gateway})
            self.assertEventually(web.upstreams["db"].send, b"db: hello")
