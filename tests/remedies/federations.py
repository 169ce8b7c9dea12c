"""Several datacenters with a mesh, and an operator who does what a text says."""

import json
import re
import shlex
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.cluster.connected import Connected
from tests.agent.cluster.mesh_trust import MeshTrust
from tests.cli.invoking import invoke
from tests.features.doctor.faults import ACL, ROOT, Operator
from txconsul.testing import MemoryCluster

KEPT = "config/service-defaults/kept"
#: The findings that these small clusters have anyway.
EXPECTED = ("wan-without-tls", "two-voters")


def command_in(text, pattern):
    """Return the arguments of the command in a text that matches a pattern, which begins after C{txconsul}."""
    return shlex.split(re.search(f"txconsul ({pattern})", text)[1])


def primary_in(text):
    """Return the first value that a text gives to C{primary_datacenter}."""
    return re.search(r'primary_datacenter = "(\w+)"', text)[1]


class FederationTestCase(Operator, SynchronousTestCase):
    """Each datacenter has one server, and ACLs deny by default. The primary is dc1."""

    is_secured = False

    def federate(self, count=2, clients=("dc2",), **more):
        """@param clients: the datacenters that have a client agent."""
        names = [f"dc{number + 1}" for number in range(count)]
        settings = more if self.is_secured else {"acl": ACL, "primary_datacenter": "dc1", **more}
        cluster = self.cluster = MemoryCluster(1, datacenters=names, configuration=settings, secure=self.is_secured)
        for name in clients:
            cluster.add(server=False, datacenter=name)
        self.addCleanup(lambda: [agent.kill() for agent in cluster.agents.values()])
        self.one, self.two, self.three = [*cluster.servers, None][:3]
        for server in () if self.is_secured else cluster.servers:
            server.configuration["retry_join_wan"] = [other.name for other in cluster.servers]
        cluster.start().advance(10)
        self.token = cluster.management_token if self.is_secured else ROOT
        self.do(self.one, "PUT", "config", {"Kind": "service-defaults", "Name": "kept"})
        cluster.advance(5)
        self.trust = MeshTrust(cluster, self.token)
        self.trust.check()
        self.old_root = self.active_root(self.two)

    def ask(self, agent, method, path, body=b""):
        return agent.ask(method, f"/v1/{path}", body, {"X-Consul-Token": self.token})

    def do(self, agent, method, path, body=b""):
        response = self.ask(agent, method, path, body)
        self.assertEqual(response.status, 200, response.text)
        return response.json() if response.text else None

    def attempt(self, agent, *words):
        """Run a command that may fail, and return its outcome."""
        return invoke(*words, agent=Connected(agent), environment={"CONSUL_HTTP_TOKEN": self.token})

    def findings(self, agent):
        """Return the doctor's findings, with their consequences."""
        found = self.do(agent, "GET", "txconsul/diagnosis")["Findings"] or []
        for finding in found:
            found += finding.get("Consequences") or ()
        return [finding for finding in found if finding["Problem"] not in EXPECTED]

    def advice(self, agent, name, seconds=120):
        """Wait for the finding with this problem or job, and return its action."""
        for _ in range(seconds // 5):
            for finding in self.findings(agent):
                if name in (finding["Problem"], finding.get("Job")):
                    return finding["Action"]
            self.cluster.advance(5)
        raise self.failureException(self.findings(agent))

    def restart(self, server, **settings):
        """Start a server again with other settings. None removes one."""
        server.kill()
        server.configuration = {key: one for key, one in (server.configuration | settings).items() if one is not None}
        server.start()
        self.cluster.advance(10)

    def lose(self, server):
        server.kill()
        self.trust.forget([server])

    def cut_off(self, datacenter):
        inside = [name for name, one in self.cluster.agents.items() if one.configuration["datacenter"] == datacenter]
        self.cluster.part(inside, self.cluster.agents.keys() - inside)

    def active_root(self, agent):
        return self.do(agent, "GET", "connect/ca/roots")["ActiveRootID"]

    def ca_file(self, agent, top=(), **settings):
        """Save the CA's configuration with other settings and other keys at its top, and return the file's name."""
        configuration = json.loads(self.command(agent, "connect", "ca", "get-config")) | dict(top)
        configuration["Config"] |= settings
        path = Path(self.mktemp())
        path.write_text(json.dumps(configuration))
        return str(path)

    def assert_repaired(self, *, keeps_entry=True):
        """No doctor finds anything, and each running agent serves the shared data, but only with a token."""
        for agent in [agent for agent in self.cluster.agents.values() if agent.is_up]:
            self.until_found(agent, None, 180)
            self.assertEqual(self.ask(agent, "GET", KEPT).status, 200 if keeps_entry else 404)
            self.assertEqual(agent.ask("PUT", "/v1/kv/anonymous", b"x").status, 403)
