"""Protected clusters with data, stopped, and stored in folders from which each test starts a copy."""

import json
import shutil
from base64 import b64encode
from pathlib import Path
from random import Random
from typing import NamedTuple
from uuid import UUID

from tests.agent.damage.disk_agents import DiskAgent
from tests.net.tls.issued import CA, authority, certificate_pem, key_pem
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC

INVITATION, BY_HAND, AUTO_ENCRYPT = METHODS = "invitation", "by_hand", "auto_encrypt"
ALONE, THREE, SECONDARY = "alone", "three", "secondary"
#: The agents of each layout. The last datacenter's first server and first client agent are damaged.
LAYOUTS = {
    ALONE: ("server1", "client1", "client2"),
    THREE: ("server1", "server2", "server3", "client1", "client2"),
    SECONDARY: ("server1", "dc2-server1", "dc2-client1", "dc2-client2"),
}
#: The keys that each deployment has acknowledged: before its older copy, before its last snapshot, and after that.
KEYS = ("early", "middle", "late")


def _block(name, lines):
    return "\n".join([f"{name} {{", *lines, "}\n"])


class Kind(NamedTuple):
    method: str
    layout: str

    def name(self, role, number=1):
        """Return the name of an agent in the datacenter that is damaged."""
        return f"{'dc2-' if self.layout == SECONDARY else ''}{role}{number}"


class Deployment:
    """
    One cluster. Its agents always run in C{folder/running}, since their settings have paths.

    @ivar stored: the folder with the agents' files after the last stop. C{older} has those of an earlier stop.
    @ivar root: the management token. C{revoked} is a token that was valid at the earlier stop, and is deleted.
    """

    def __init__(self, folder: Path, kind: Kind, seed: int):
        self.kind, self.folder = kind, folder
        self.running, self.stored, self.older = folder / "running", folder / "stored", folder / "older"
        self._seed, self._runs = seed, 0
        self._random = Random(seed)
        self.root = str(UUID(bytes=self._random.randbytes(16)))
        self._make_cluster()
        if kind.method == INVITATION:
            self._invite()
        else:
            self._protect_by_hand()
        self._fill()

    def _make_cluster(self):
        """Make stopped agents in a new simulated world, which begins after the last one has ended."""
        self._runs += 1
        self.cluster = cluster = MemoryCluster(0, seed=self._seed * 1000 + self._runs)
        for number, name in enumerate(LAYOUTS[self.kind.layout], 1):
            datacenter = "dc2" if name.startswith("dc2") else "dc1"
            agent = cluster.agents[name] = DiskAgent(
                cluster, name, f"10.0.0.{number}", self.running / name, server="server" in name, datacenter=datacenter
            )
            # OpenSSL compares certificates with the real time.
            agent.wall_offset = CA[0].not_valid_before_utc.timestamp() - BEGAN_UTC + 1000 * self._runs
        self.server, self.client = (cluster[self.kind.name(role)] for role in ("server", "client"))

    # ---- protection ----

    def _configure(self, agent, name, text):
        (agent.inputs / "config").mkdir(parents=True, exist_ok=True)
        (agent.inputs / "config" / f"{name}.hcl").write_text(text)

    def _configure_role(self, agent, more=""):
        self._configure(
            agent,
            "agent",
            f'node_name = "{agent.name}"\ndatacenter = "{agent.configuration["datacenter"]}"\n'
            f"server = {json.dumps(agent.is_server)}\n{more}\nraft_logstore {{ wal {{ segment_size_mb = 1 }} }}\n",
        )

    def _invite(self):
        for agent in self.cluster.agents.values():
            self._configure_role(agent)
        first, *others = self.cluster.agents.values()
        self._configure(first, "secure", "secure = true\n")
        first.start()
        self.cluster.until((first.data / "management.token").exists)
        self.root = (first.data / "management.token").read_text().strip()
        for agent in others:
            body, via = {"Role": "server" if agent.is_server else "client"}, self.server
            if agent.name == "dc2-server1":
                body, via = {"Role": "datacenter", "Datacenter": "dc2"}, first
            (agent.inputs / "invitation").write_text(via.do("PUT", "invitation", body, self.root)["Invitation"])
            self._configure(agent, "secure", f'invitation_file = "{agent.inputs / "invitation"}"\n')
            agent.start()
        self.cluster.until(
            lambda: all(server.agent and server.agent.server.consensus.has_vote for server in self.cluster.servers)
        )

    def _protect_by_hand(self):
        ca, key = authority(f"CA {self._seed}"), b64encode(self._random.randbytes(32)).decode()
        is_automatic = self.kind.method == AUTO_ENCRYPT
        for agent in self.cluster.agents.values():
            datacenter = agent.configuration["datacenter"]
            servers = [one.address for one in self.cluster.servers if one.configuration["datacenter"] == datacenter]
            more = f'retry_join = {json.dumps(servers)}\nretry_interval = "1s"\nprimary_datacenter = "dc1"\n'
            if agent.is_server:
                more += f"bootstrap_expect = {len(servers)}\n"
            if agent.is_server and datacenter != "dc1":
                more += 'retry_join_wan = ["10.0.0.1"]\nretry_interval_wan = "1s"\n'
            self._configure_role(agent, more)
            self._configure(agent, "gossip", f'encrypt = "{key}"\n')
            names = ["agent", *(["initial_management", "replication"] if agent.is_server else [])]
            lines = ["enabled = true", 'default_policy = "deny"', "enable_token_persistence = true"]
            lines += ["enable_token_replication = true"] * (datacenter != "dc1")
            lines += [_block("tokens", [f'{name} = "{self.root}"' for name in names])]
            self._configure(agent, "acl", _block("acl", lines))
            files = {"ca_file": certificate_pem(ca[0])}
            if agent.is_server or not is_automatic:
                own, own_key = authority(f"{'server' if agent.is_server else 'client'}.{datacenter}.consul", ca)
                files |= {"cert_file": certificate_pem(own), "key_file": key_pem(own_key)}
            for name, content in files.items():
                (agent.inputs / name).write_bytes(content)
            lines = [f'{name} = "{agent.inputs / name}"' for name in files]
            lines += ["verify_outgoing = true", "verify_server_hostname = true"]
            lines += ["verify_incoming = true"] * agent.is_server
            automatic = _block("auto_encrypt", ["allow_tls = true" if agent.is_server else "tls = true"]) * is_automatic
            self._configure(agent, "tls", _block("tls", [_block("internal_rpc", lines)]) + automatic)
            agent.start()

    # ---- data ----

    def _fill(self):
        """Write the keys, register services and set tokens, with a stop in between for the older copy."""
        first, root = self.cluster["server1"], self.root
        first.do("PUT", "acl/policy", {"Name": "keys", "Rules": 'key_prefix "" { policy = "read" }'}, root)
        revoked = first.do("PUT", "acl/token", {"Policies": [{"Name": "keys"}]}, root)
        self.revoked = revoked["SecretID"]
        self._use("early", self.revoked)
        self._store(self.older)
        self.start()
        self.cluster["server1"].do("DELETE", f"acl/token/{revoked['AccessorID']}", token=root)
        self._use("middle", root)
        self.client.do("PUT", "kv/late", b"late", root)
        self._store(self.stored)

    def _use(self, key, reader):
        self.client.do("PUT", f"kv/{key}", key.encode(), self.root)
        for agent in self.cluster.agents.values():
            service = {"Name": f"{key}-{agent.name}", "Port": 80}
            service |= {"Check": {"TTL": "24h", "Status": "passing"}} if key == "early" else {}
            agent.do("PUT", "agent/service/register", service, self.root)
            agent.do("PUT", "agent/token/config_file_service_registration", {"Token": self.root}, self.root)
        self.client.do("GET", f"kv/{key}", token=reader)
        self.client.do("GET", f"agent/connect/ca/leaf/{key}-{self.client.name}", token=self.root)
        self.cluster.advance(15)
        for server in self.cluster.servers:
            server.do("GET", "snapshot?stale", token=self.root)

    def _store(self, folder):
        self.stop()
        shutil.copytree(self.running, folder)
        self._make_cluster()

    # ---- runs ----

    def reset(self):
        """Stop the agents, and put back all files as they are stored."""
        self.stop()
        shutil.rmtree(self.running)
        shutil.copytree(self.stored, self.running)
        self._runs = 2
        self._make_cluster()

    def start(self):
        """Start the agents that do not run, and have not refused to."""
        for agent in self.cluster.agents.values():
            if not agent.is_up and agent.failure is None:
                agent.start()

    def stop(self):
        for agent in reversed(self.cluster.agents.values()):
            self.cluster.result(agent.stop())
