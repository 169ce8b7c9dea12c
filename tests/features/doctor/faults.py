"""A cluster with TLS and ACLs, the faults that the doctor must name, and what it says."""

import datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.cluster.connected import Connected
from tests.cli.invoking import invoke
from tests.net.tls.issued import CA, SERVER, certificate_pem, key_pem
from txconsul.cli.commands.operator import agents, rotate_gossip_key
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC

ROOT = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"
UNKNOWN = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6b"
KEY = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s="
ACL = {
    "enabled": True,
    "default_policy": "deny",
    "enable_token_replication": True,
    "tokens": {"initial_management": ROOT, "agent": ROOT, "replication": ROOT},
}


def expired():
    """A certificate of the right authority, and its key."""
    certificate, key = SERVER
    end = certificate.not_valid_before_utc - datetime.timedelta(days=1)
    builder = x509.CertificateBuilder(
        certificate.issuer, certificate.subject, key.public_key(), 1, end - datetime.timedelta(days=30), end
    )
    for extension in certificate.extensions:
        builder = builder.add_extension(extension.value, extension.critical)
    return builder.sign(CA[1], hashes.SHA256()), key


class Operator:
    """Runs commands in C{cluster} with C{token}, and waits for what C{findings} returns."""

    def command(self, agent, *words):
        """Run a command that must succeed, and return all that it prints."""
        for module in (agents, rotate_gossip_key):
            self.patch(module, "sleep", self.cluster.advance)
        outcome = invoke(*words, agent=Connected(agent), environment={"CONSUL_HTTP_TOKEN": self.token})
        self.assertEqual(outcome.status, 0, (words, outcome))
        return outcome.out.decode() + outcome.err

    def until_found(self, agent, problem, seconds=60):
        """Wait until this is the first finding, or with None until there is none. Return it."""
        end = self.cluster.clock.now + seconds
        while (first := next(iter(self.findings(agent)), {})).get("Problem") != problem:
            self.assertLess(self.cluster.clock.now, end, first)
            self.cluster.advance(5)
        return first


class FaultTestCase(Operator, SynchronousTestCase):
    """Each agent has certificate files of its own."""

    token = ROOT

    def start(self, servers=3, clients=1, datacenters=("dc1",), **more):
        self.folder = Path(self.mktemp()).absolute()
        self.folder.mkdir(parents=True)
        (self.folder / "ca").write_bytes(certificate_pem(CA[0]))
        configuration = {"acl": ACL, "primary_datacenter": "dc1", **more}
        if len(datacenters) > 1:
            configuration["encrypt"] = KEY
        self.cluster = MemoryCluster(servers, clients, datacenters=datacenters, configuration=configuration)
        self.addCleanup(self.cluster.stop)
        for agent in self.cluster.agents.values():
            agent.wall_offset = SERVER[0].not_valid_before_utc.timestamp() - BEGAN_UTC
            names = {"ca_file": "ca", "cert_file": f"{agent.name}.pem", "key_file": f"{agent.name}.key"}
            tls = {setting: str(self.folder / name) for setting, name in names.items()}
            agent.configuration["tls"] = {"internal_rpc": {**tls, "verify_incoming": True, "verify_outgoing": True}}
            self.give(agent, SERVER)
        self.cluster.start().advance(15 if servers > 1 or len(datacenters) > 1 else 3)
        self.leader, self.client = self.cluster.leader(), self.cluster.agents.get("client1")
        self.followers = [server for server in self.cluster.servers if not server.leads]

    def give(self, agent, pair):
        """Write an agent's certificate and key."""
        (self.folder / f"{agent.name}.pem").write_bytes(certificate_pem(pair[0]))
        (self.folder / f"{agent.name}.key").write_bytes(key_pem(pair[1]))

    def restart_with(self, agent, pair):
        agent.kill()
        self.give(agent, pair)
        agent.start()

    def do(self, agent, method, path, body=b"", token=None):
        response = agent.ask(method, f"/v1/{path}", body, {"X-Consul-Token": self.token if token is None else token})
        self.assertEqual(response.status, 200, response.text)
        return response.json() if response.text else None

    def findings(self, agent):
        return self.do(agent, "GET", "txconsul/diagnosis")["Findings"] or []


class SecuredFaultTestCase(FaultTestCase):
    """The same in a secured cluster."""

    def start(self, servers=3, clients=1, datacenters=("dc1",), **more):
        self.folder = Path(self.mktemp()).absolute()
        self.folder.mkdir(parents=True)
        more["autopilot"] = {"server_stabilization_time": "1s", **more.get("autopilot", {})}
        self.cluster = cluster = MemoryCluster(
            servers, clients, datacenters=datacenters, configuration=more, secure=True
        )
        self.addCleanup(lambda: [agent.kill() for agent in cluster.agents.values()])
        cluster.start().advance(3)
        self.token = cluster.management_token
        self.leader, self.client = cluster.leader(), cluster.agents.get("client1")
        self.followers = [server for server in cluster.servers if not server.leads]
