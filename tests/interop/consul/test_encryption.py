"""
Consul's agents and ours in one datacenter where everything is encrypted and every certificate is verified.

C{TXCONSUL_TEST_CONSUL} is the path of a consul 1.21 program; without it this is skipped.
"""

import json

from tests.interop.consul.beside_consul import consul
from tests.real.encrypted import VERIFIED, EncryptedTestCase, RealAgent

#: A key for gossip.
GOSSIP_KEY = "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE="


class MixedTests(EncryptedTestCase):
    """Certificates of our command, for both programs."""

    def setUp(self) -> None:
        """Find theirs."""
        self.theirs = (consul(), "agent")
        super().setUp()

    def together(self, *agents: RealAgent) -> None:
        """A write at any agent can be read at all others, and all agents are in the catalog."""
        self.started()
        for one in agents:
            self.assertEqual(one.ask("PUT", "kv/a", one.keys["node_name"]), (200, True))
            for other in agents:
                self.comes(lambda other=other: other.ask("GET", "kv/a?raw"), (200, one.keys["node_name"]))
        names = sorted(one.keys["node_name"] for one in agents)
        for one in agents:
            self.comes(
                lambda one=one: sorted(node["Node"] for node in one.ask("GET", "catalog/nodes")[1]),
                names,
            )

    def snapshot(self, client: RealAgent) -> None:
        """A client saves the servers' state, and puts it back."""
        client.ask("PUT", "kv/kept", "1")
        status, archive = client.ask("GET", "snapshot")
        self.assertEqual(status, 200, archive)
        client.ask("DELETE", "kv/kept")
        self.assertEqual(client.ask("PUT", "snapshot", archive)[0], 200)
        self.comes(lambda: client.ask("GET", "kv/kept?raw"), (200, 1))

    def test_theirClient(self) -> None:
        """With encryption, Consul's client agent joins our server, and snapshots and health queries work through it."""
        server = self.agent("ours", servers=1, encrypt=GOSSIP_KEY)
        client = self.agent("theirs", program=self.theirs, encrypt=GOSSIP_KEY)
        self.together(server, client)
        self.snapshot(client)
        self.follows_health(client)

    def follows_health(self, client: RealAgent) -> None:
        """A client agent follows the health of a service by gRPC with TLS."""
        self.assertEqual(client.ask("PUT", "agent/service/register", '{"Name": "web", "Port": 80}')[0], 200)
        self.comes(lambda: len(client.ask("GET", "health/service/web?cached")[1]), 1)
        self.assertEqual(client.ask("PUT", "agent/service/deregister/web")[0], 200)
        self.comes(lambda: len(client.ask("GET", "health/service/web?cached")[1]), 0)
        self.assertEqual(client.headers["x-consul-query-backend"], "streaming")

    def test_ourClient(self) -> None:
        """
        With encryption, our client agent joins Consul's server. Snapshots, health queries and the list of exported
        services work through it.
        """
        server = self.agent("theirs", program=self.theirs, servers=1, encrypt=GOSSIP_KEY)
        client = self.agent("ours", encrypt=GOSSIP_KEY)
        self.together(server, client)
        self.snapshot(client)
        self.follows_health(client)
        services = [{"Name": "web", "Consumers": [{"Peer": "a"}]}]
        entry = json.dumps({"Kind": "exported-services", "Name": "default", "Services": services})
        self.assertEqual(server.ask("PUT", "config", entry), (200, True))
        exported = [{"Service": "web", "Consumers": {"Peers": ["a"]}}]
        self.assertEqual(client.ask("GET", "exported-services"), (200, exported))  # their server has it only by gRPC

    def test_datacenters(self) -> None:
        """A datacenter of ours and one of Consul forward requests to each other, and verify the server names."""
        made = self.run_program(*self.command("tls", "cert", "create", "-server", "-dc=dc2"))
        self.assertEqual(made.wait(), 0, made.output)
        ports = {"dns": -1, "grpc": -1, "grpc_tls": -1}
        ours = self.agent("ours", servers=1, ports=ports)
        theirs = self.agent(
            "theirs",
            program=self.theirs,
            servers=1,
            datacenter="dc2",
            ports=ports,
            retry_join=[],
            retry_join_wan=[ours.host],
            tls={"defaults": {**self.files("server", "dc2"), **VERIFIED}},
        )
        self.started()
        for here, there in ((ours, theirs), (theirs, ours)):
            other = there.keys.get("datacenter", "dc1")
            self.comes(lambda here=here, other=other: here.ask("PUT", f"kv/a?dc={other}", "x"), (200, True))
            self.assertEqual(there.ask("GET", "kv/a?raw"), (200, "x"))

    def test_ourServer(self) -> None:
        """
        Our server and two of Consul's form one encrypted cluster. Leadership can be transferred between the two
        programs, and every server then accepts writes.
        """
        agents = [
            self.agent("ours", servers=3, encrypt=GOSSIP_KEY),
            *(self.agent(f"theirs{number}", program=self.theirs, servers=3, encrypt=GOSSIP_KEY) for number in (1, 2)),
        ]
        self.together(*agents)
        ids = {one.host: one.ask("GET", "agent/self")[1]["Config"]["NodeID"] for one in agents}
        for wanted in (*agents[:2], agents[0]):
            leader = next(one for one in agents if f"{one.host}:8300" == one.ask("GET", "status/leader")[1])
            if leader is not wanted:
                other_program = agents[1] if leader is agents[0] else agents[0]  # it forwards the request by gRPC
                moved = other_program.ask("POST", f"operator/raft/transfer-leader?id={ids[wanted.host]}")
                self.assertEqual(moved, (200, {"Success": True}))
            for one in agents:
                self.comes(lambda one=one: one.ask("GET", "status/leader"), (200, f"{wanted.host}:8300"))
                self.comes(lambda one=one: one.ask("PUT", "kv/b", "x"), (200, True))
