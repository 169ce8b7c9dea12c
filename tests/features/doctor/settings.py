"""A cluster whose agents can differ in each shared setting."""

from pathlib import Path

from twisted.logger import capturedLogs, formatEvent

from tests.agent.certificates.issued import CA, SERVER
from tests.features.doctor.faults import KEY, ROOT, FaultTestCase
from tests.net.tls.issued import certificate_pem
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC

PROBLEM = "different-settings"
POLICY, INTENTIONS, TOKENS = "acl.default_policy", "default_intention_policy", "acl.enable_token_replication"
INCOMING, OUTGOING, HOSTNAME = (f"tls.internal_rpc.verify_{end}" for end in ("incoming", "outgoing", "server_hostname"))
ACLS = {"acl.enabled": True, "acl.tokens": {"initial_management": ROOT, "agent": ROOT, "replication": ROOT}}
GOSSIP_OFF = {"encrypt": KEY, "encrypt_verify_incoming": False, "encrypt_verify_outgoing": False}


class SettingsTestCase(FaultTestCase):
    """Settings are given by dotted keys. None removes a key."""

    def make(self, servers=1, clients=0, datacenters=("dc1",), common=None):
        self.events = self.enterContext(capturedLogs())
        self.folder = Path(self.mktemp()).absolute()
        self.folder.mkdir(parents=True)
        (self.folder / "ca").write_bytes(certificate_pem(CA[0]))
        self.common = {"primary_datacenter": "dc1", **(common or {})}
        self.cluster = MemoryCluster(servers, clients, datacenters=datacenters)
        self.addCleanup(lambda: [agent.kill() for agent in self.cluster.agents.values()])
        for agent in self.cluster.agents.values():
            self.prepare(agent)
        self.first = self.cluster["server1"]

    def prepare(self, agent):
        agent.wall_offset = SERVER[0].not_valid_before_utc.timestamp() - BEGAN_UTC
        self.write(agent, self.common)
        return agent

    def add(self, settings=None, **kind):
        """Start one more agent, a second from now."""
        agent = self.prepare(self.cluster.add(**kind))
        self.write(agent, settings or {})
        self.cluster.advance(1)
        agent.start()
        return agent

    def write(self, agent, settings):
        for key, value in settings.items():
            *blocks, name = key.split(".")
            block = agent.configuration
            for part in blocks:
                block = block.setdefault(part, {})
            block.pop(name, None)
            block.update({} if value is None else {name: value})

    def certificate(self, agent):
        self.give(agent, SERVER)
        names = {"ca_file": "ca", "cert_file": f"{agent.name}.pem", "key_file": f"{agent.name}.key"}
        return {f"tls.internal_rpc.{key}": str(self.folder / name) for key, name in names.items()}

    def reload(self, agent, settings=None):
        self.write(agent, settings or {})
        self.cluster.result(agent.agent.reloading.reload())
        self.cluster.advance(3)

    def restart(self, agent, settings=None, seconds=10):
        agent.kill()
        self.write(agent, settings or {})
        self.cluster.advance(1)
        agent.start()
        self.cluster.advance(seconds)

    def diagnosis(self, agent=None):
        self.cluster.advance(2)
        return self.do(agent or self.first, "GET", "txconsul/diagnosis")

    def differences(self, agent=None):
        """Return the findings about shared settings by the setting's key."""
        findings = self.diagnosis(agent)["Findings"] or []
        return {one["Cause"].split()[0]: one for one in findings if one["Problem"] == PROBLEM}

    def lacking(self, agent=None):
        return {key: finding["Nodes"] for key, finding in self.differences(agent).items()}

    def logged(self):
        return [text for text in map(formatEvent, self.events) if "but not here" in text]
