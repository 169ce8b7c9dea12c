"""Datacenters in memory with ACLs, whose links can go silent."""

from twisted.internet.protocol import DatagramProtocol

from simulation.agents_tls import openssl_time
from tests.agent.certificates.issued import CA, VERIFIED, Files
from tests.agent.cluster.secured import ROOT, acl, ask
from tests.api.dns.asking import question
from tests.net.tls.issued import authority
from txconsul.api.dns.message import decode
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC

#: Seconds in which a silent datacenter is noticed, with some round trips.
NOTICE_SECONDS = 4.5


class FederationTestCase(Files):
    """The primary datacenter is dc1."""

    def build(self, servers=3, clients=1, datacenters=("dc1", "dc2"), **acl_keys):
        """Make the agents. Only dc2 has several servers and client agents."""
        keys = {"primary_datacenter": "dc1", "acl": acl(**acl_keys), "performance": {"raft_multiplier": 1}}
        self.cluster = cluster = MemoryCluster(datacenters=datacenters, configuration=keys)
        for server in [True] * (servers - 1) + [False] * clients:
            cluster.add(server=server, datacenter="dc2")
        for agent in cluster.agents.values():
            agent.configuration["ports"] = {"dns": 8600, "grpc": 8502, "grpc_tls": 8503}
            if agent.configuration["datacenter"] == "dc2":
                servers_there = [one.name for one in cluster.servers if one.name.startswith("dc2") and one is not agent]
                agent.configuration["retry_join"] = servers_there
        return cluster

    def use_tls(self):
        """Give certificates to the servers. Client agents get theirs by C{auto_encrypt}."""
        for agent in self.cluster.agents.values():
            keys = agent.configuration
            # OpenSSL uses the real time, at which certificates that are issued during the test must be valid
            agent.wall_offset = openssl_time() - 3400 - BEGAN_UTC - self.cluster.clock.now
            if agent.is_server:
                certificate = authority(f"server.{keys['datacenter']}.consul", CA)
                keys["tls"] = {"internal_rpc": {**self.files(certificate), **VERIFIED}}
                keys["auto_encrypt"] = {"allow_tls": True}
            else:
                keys["tls"] = {"internal_rpc": {**self.files(), "verify_outgoing": True}}
                keys["auto_encrypt"] = {"tls": True}

    def start(self):
        """Start the agents, and wait until all servers vote."""
        self.cluster.start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(15)

    def agents_of(self, datacenter):
        """The leader, a follower and a client agent, as far as a datacenter has them."""
        agents = [one for one in self.cluster.agents.values() if one.configuration["datacenter"] == datacenter]
        followers = [one for one in agents if one.is_server and one.is_up and not one.leads]
        return [self.cluster.leader(datacenter), *followers[:1], *[one for one in agents if not one.is_server][:1]]

    def silence(self, datacenter):
        """Drop all packets between a datacenter and the others."""
        inside = {name for name, one in self.cluster.agents.items() if one.configuration["datacenter"] == datacenter}
        self.cluster.part(sorted(inside), sorted(self.cluster.agents.keys() - inside))

    def write(self, agent, method, path, body=b"", secret=ROOT):
        """Send a request that must succeed. @return: the response's JSON."""
        response = ask(agent, method, path, body, secret)
        self.assertEqual(response.status, 200, (agent.name, path, response.text))
        return response.json() if response.body else None

    def timed(self, function, *arguments):
        """@return: the result of a call, and the virtual seconds that it took."""
        started = self.cluster.clock.now
        return function(*arguments), self.cluster.clock.now - started

    def look_up(self, agent, name, kind="A"):
        """@return: the answers to a DNS question."""
        responses, udp = [], DatagramProtocol()
        udp.datagramReceived = lambda data, address: responses.append(data)
        port = self.cluster.result(self.cluster.client.datagrams("udp:0", udp))
        udp.transport.write(question(name, kind), (agent.address, 8600))
        self.cluster.until(lambda: bool(responses), 70)
        port.stopListening()
        return decode(responses[0]).answer
