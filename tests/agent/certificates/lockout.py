"""A cluster in memory whose operator locks out the mesh's old certificates, and proxies that keep what they have."""

import re
from types import SimpleNamespace

from twisted.internet.protocol import Factory
from twisted.internet.task import LoopingCall
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.cluster.connected import Connected
from tests.agent.cluster.envoys import PATH, Calling
from tests.agent.cluster.mesh_trust import chain_problem
from tests.cli.invoking import invoke
from txconsul.cli.commands.mesh import ca_rotation
from txconsul.connect.proxies.envoy_protobuf import SECRET
from txconsul.net.grpc.client import SingleCall
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC

ROOT = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"
LOCK_OUT = ("replace-key", "-distrust")
_PEM = re.compile(r"-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----\n")


def use_cluster_time(case, cluster):
    """Let the commands of C{connect ca} wait in a cluster's time, until the end of a test."""
    case.patch(ca_rotation, "sleep", cluster.advance)
    case.patch(ca_rotation, "monotonic", cluster.clock.seconds)
    case.patch(ca_rotation, "time", SimpleNamespace(time=lambda: BEGAN_UTC + cluster.clock.now))


def run_ca(case, cluster, agent, *words, token=""):
    """Run C{txconsul connect ca WORDS} at an agent, and return the outcome."""
    use_cluster_time(case, cluster)
    return invoke("connect", "ca", *words, agent=Connected(agent), environment={"CONSUL_HTTP_TOKEN": token})


class LastingEnvoy:
    """
    An Envoy that reconnects every second, and keeps its secrets meanwhile.

    @ivar incoming: the name of the secret that verifies its callers.
    @ivar roots: the certificates in that secret; C{chain}: its own.
    @ivar has: the resources of its latest stream.
    """

    def __init__(self, cluster, agent, id, token, listeners=None):
        """
        Imitate the Envoy of a proxy.

        @param listeners: the versions that it has from an earlier stream.
        """
        self.agent, self.token, self.incoming, self.roots, self.chain = agent, token, "", (), ""
        self._cluster, self._id, self._listeners, self._call = cluster, id, listeners, None
        self._loop = LoopingCall(self._connect)
        self._loop.clock = cluster.clock
        self._loop.start(1)

    def _connect(self):
        if self._call is not None and not self._call.ended.called:
            return
        calling = Calling(self._id, self._listeners)
        hear, self.has = calling.received, calling.envoy.has
        calling.received = lambda message: (hear(message), self._keep(calling.envoy.has[SECRET]))[0]
        self._call = call = SingleCall(PATH, "agent", calling.begin, [("x-consul-token", self.token)])
        call.ended.addErrback(lambda _: None)
        connecting = self._cluster.client.connect(f"tcp:{self.agent.address}:8502", Factory.forProtocol(lambda: call))
        connecting.addErrback(lambda _: setattr(self, "_call", None))

    def _keep(self, secrets):
        if secrets.get("leaf"):
            self.chain = secrets["leaf"]["tls_certificate"]["certificate_chain"]["inline_string"]
        name = max((name for name in secrets if name.startswith("roots")), default="")
        if secrets.get(name):
            bundle = secrets[name]["validation_context"]["trusted_ca"]["inline_string"]
            self.incoming, self.roots = name, tuple(_PEM.findall(bundle))

    def accepts(self, chain):
        """Return whether a caller with a certificate gets in."""
        return not chain_problem(chain, self.roots, int(BEGAN_UTC + self._cluster.clock.now) // 60)


class LockoutTestCase(SynchronousTestCase):
    """A cluster with ACLs that deny by default. @ivar client: the last agent."""

    def create(self, servers=1, clients=1, datacenters=("dc1",), **options):
        """Make the cluster, without starting it."""
        tokens = {"initial_management": ROOT, "agent": ROOT, "replication": ROOT}
        configuration = {
            "primary_datacenter": "dc1",
            "ports": {"grpc": 8502, "dns": -1},
            "performance": {"raft_multiplier": 1},
            "acl": {"enabled": True, "default_policy": "deny", "enable_token_replication": True, "tokens": tokens},
        }
        self.cluster = MemoryCluster(servers, clients, datacenters=datacenters, configuration=configuration, **options)
        self.addCleanup(lambda: [agent.kill() for agent in self.cluster.agents.values()])
        self.server, self.client = self.cluster["server1"], [*self.cluster.agents.values()][-1]

    def start(self, *arguments, **options):
        """Make the cluster, and start it."""
        self.create(*arguments, **options)
        self.cluster.start()
        self.cluster.advance(8)

    def do(self, agent, method, path, body=b"", token=ROOT, status=200):
        """Send a request, and return the JSON of its response, or the text of its error."""
        response = agent.ask(method, f"/v1/{path}", body, {"X-Consul-Token": token})
        self.assertEqual(response.status, status, response.text)
        return response.text if status != 200 else response.json() if response.body else None

    def ca(self, *words, at=None, status=0):
        """Run a command of C{connect ca}, by default at C{client}. Return all that it prints."""
        outcome = run_ca(self, self.cluster, at or self.client, *words, token=ROOT)
        self.assertEqual(outcome.status, status, outcome)
        return outcome.err + outcome.out.decode()

    def roots(self, agent=None):
        """Return the roots of an agent's datacenter, by default of the primary."""
        return self.do(agent or self.server, "GET", "connect/ca/roots")["Roots"]

    def token_for(self, service):
        """Create a token for a service, and return its secret."""
        token = self.do(self.server, "PUT", "acl/token", {"ServiceIdentities": [{"ServiceName": service}]})
        self.cluster.advance(1)
        return token["SecretID"]

    def delete(self, secret):
        """Delete a token."""
        accessor = self.do(self.server, "GET", "acl/token/self", token=secret)["AccessorID"]
        self.do(self.server, "DELETE", f"acl/token/{accessor}")

    def register(self, agent, name, **fields):
        """Register a service with a sidecar whose check passes."""
        sidecar = {"Checks": [{"TTL": "99h", "Status": "passing"}], **fields}
        self.do(agent, "PUT", "agent/service/register", {"Name": name, "Connect": {"SidecarService": sidecar}})

    def sidecar(self, agent, name="web", token=ROOT):
        """Register a service, and return the Envoy that runs for it."""
        self.register(agent, name)
        # An agent in memory loses its registrations when it restarts.
        sidecar = {"checks": [{"ttl": "99h", "status": "passing"}]}
        agent.configuration["services"] = [{"name": name, "token": ROOT, "connect": {"sidecar_service": sidecar}}]
        envoy = LastingEnvoy(self.cluster, agent, f"{name}-sidecar-proxy", token)
        self.cluster.until(lambda: bool(envoy.roots and envoy.chain), 30)
        return envoy

    def stolen(self, agent, service="web"):
        """Return a certificate that a token has fetched before its deletion."""
        token = self.token_for(service)
        chain = self.do(agent, "GET", f"agent/connect/ca/leaf/{service}", token=token)["CertPEM"]
        self.delete(token)
        return chain
