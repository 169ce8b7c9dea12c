"""Follows the remedies that switch on access control or encryption. A secured cluster always has both."""

import re
from functools import partial
from pathlib import Path

from simulation.agents_tls import openssl_time
from tests import slow
from tests.features.doctor.faults import KEY, ROOT, FaultTestCase
from tests.net.tls.issued import CA, authority, certificate_pem
from tests.remedies import follows
from tests.remedies.following import Following, configure, named_section, settings_in
from txconsul.remedies import settings
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC


@slow
class AccessControlTests(Following, FaultTestCase):
    @follows(settings.enable_acls)
    def test_aclsOff(self):
        """A server and a client agent without ACLs refuse requests without a token after the advice."""
        self.start(3)
        self.acknowledge()
        for agent in (self.followers[0], self.client):
            del agent.configuration["acl"]
            self.restart(agent)
            advice = self.finding(agent, "acls-off")["Action"]
            (copied,) = re.findall(r"with the acl\.(\w+) of the servers", advice)
            flag, key = re.search(r"token with its (\S+) into ([\w.]+)", advice).groups()
            printed = self.command(self.leader, "acl", "token", "create", flag, f"{agent.name}:dc1")
            token = {key: re.search(r"SecretID: +(\S+)", printed)[1]}
            configure(agent, settings_in(advice) | {f"acl.{copied}": self.leader.configuration["acl"][copied]} | token)
            self.restart(agent, 30)
        self.until_found(self.leader, None, 120)
        self.assertUnharmed()

    @follows(settings.enable_configured_acls)
    def test_notEnabled(self):
        """Agents that had only a management token in their C{acl} block are closed after the advice."""
        self.start(1, acl={"tokens": {"initial_management": ROOT, "agent": ROOT}})
        self.acknowledge()
        advice = self.finding(self.leader, "acls-not-enabled")["Action"]
        for agent in self.cluster.agents.values():
            configure(agent, settings_in(advice.partition("If ACLs are meant to be off")[0]))
            self.restart(agent, 15)
        self.until_found(self.leader, None, 120)
        self.assertUnharmed()

    @follows(settings.deny_connections_by_default)
    def test_intentionPolicy(self):
        """After the advice, a client agent denies a connection that no intention allows."""
        self.start(1, acl={}, default_intention_policy="deny")
        del self.client.configuration["default_intention_policy"]
        self.client.configuration["services"] = [{"name": "db", "port": 1, "connect": {"native": True}}]
        self.restart(self.client)
        configure(self.client, settings_in(self.finding(self.client, "missing-intention-policy")["Action"]))
        self.restart(self.client)
        caller = self.do(self.client, "GET", "agent/connect/ca/leaf/web")["ServiceURI"]
        decision = self.do(self.client, "POST", "agent/connect/authorize", {"Target": "db", "ClientCertURI": caller})
        self.assertFalse(decision["Authorized"])


@slow
class EncryptionTests(Following, FaultTestCase):
    """Two datacenters without encryption, each with a client agent. All agents are served after each single step."""

    def setUp(self):
        self.folder = Path(self.mktemp()).absolute()
        self.folder.mkdir(parents=True)
        self.cluster = MemoryCluster(1, 1, datacenters=("dc1", "dc2"), configuration={"primary_datacenter": "dc1"})
        self.addCleanup(self.cluster.stop)
        for agent in self.cluster.agents.values():  # the tests issue certificates at the real time
            agent.wall_offset = openssl_time() - BEGAN_UTC
        self.cluster.start().advance(5)
        self.acknowledge()
        self.advice = self.finding(self.cluster.leader(), "wan-without-tls")["Action"]

    def unencrypted(self):
        causes = [one["Cause"] for server in self.cluster.servers for one in self.findings(server)]
        return {re.search(r"change its (.*)\.", cause)[1] for cause in causes}

    def assertServed(self):
        """Wait for the client agents, since a restarted server in memory has no file with its members."""
        for server in self.cluster.servers:
            members = partial(self.do, server, "GET", "agent/members")
            self.cluster.until(lambda members=members: [one["Status"] for one in members()] == [1, 1], 60)
        self.assertUnharmed(is_closed=False)

    @follows(settings.encrypt_wan_link)
    def test_gossip(self):
        """The advised rounds encrypt gossip without cutting an agent off."""
        rounds = re.split(r"First|Then", self.advice.partition("For gossip")[2])[1:]
        for step in rounds:
            for agent in self.cluster.agents.values():
                configure(agent, settings_in(step) | ({"encrypt": KEY} if "encrypt to the key" in step else {}))
                self.restart(agent, 20)
                self.assertServed()
        self.assertEqual(self.unencrypted(), {"calls"})

    @follows(settings.encrypt_wan_link)
    def test_calls(self):
        """The steps of the named section encrypt RPC without cutting an agent off."""
        (self.folder / "ca").write_bytes(certificate_pem(CA[0]))
        steps = re.findall(
            r"^\d\. \[?(Servers|Client agents)[^:]*: set ([^.]*)", named_section(self.advice), re.MULTILINE
        )
        everything = re.findall(r"`(\w+)`", str(steps))
        for who, keys in steps:
            for agent in self.cluster.servers if who == "Servers" else self.cluster.clients:
                self.give(agent, authority(f"server.{agent.configuration['datacenter']}.consul", CA))
                files = {"ca_file": "ca", "cert_file": f"{agent.name}.pem", "key_file": f"{agent.name}.key"}
                for key in re.findall(r"`(\w+)`", keys) or everything:
                    configure(
                        agent, {f"tls.internal_rpc.{key}": str(self.folder / files[key]) if key in files else True}
                    )
                self.command(agent, "reload")
                self.cluster.advance(10)
                self.assertServed()
        self.assertEqual(self.unencrypted(), {"gossip"})
