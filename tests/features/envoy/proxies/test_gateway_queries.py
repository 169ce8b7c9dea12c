"""Which mesh gateways of dc3 the proxies of dc2 get: those of its catalog, or those of its federation state."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from simulation.outages.envoy import SimulatedEnvoy
from tests import slow
from tests.agent.cluster.envoys import SECRET
from txconsul.features.envoy.proxies.gateway_queries import POLL_SECONDS
from txconsul.features.envoy.proxies.queries import SharedWatch
from txconsul.features.envoy.xds_stream import PENDING_SECONDS
from txconsul.testing import MemoryCluster
from txconsul.testing.cache_disk import CacheDisk

OLD, NEW = "198.51.100.1", "198.51.100.2"


class GatewaysTestCase(SynchronousTestCase):
    """Three datacenters of one server. A client agent of dc2 has a mesh gateway."""

    settings: Any = {}

    def setUp(self) -> None:
        """Start the datacenters."""
        settings = {"ports": {"grpc": 8502}, "primary_datacenter": "dc1", **self.settings}
        self.cluster = MemoryCluster(1, datacenters=("dc1", "dc2", "dc3"), configuration=settings)
        self.primary, self.near, self.far = self.cluster.servers
        self.client = self.cluster.add(server=False, datacenter="dc2")
        self.client.cache_disk = CacheDisk()
        self.cluster.start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(15)

    def put(self, agent: Any, path: str, body: Any) -> Any:
        """Send a write, and wait until it is replicated."""
        response = agent.ask("PUT", f"/v1/{path}", body, {"X-Consul-Token": SECRET})
        self.assertEqual(response.status, 200, response.body)
        self.cluster.advance(3)
        return response

    def add(self, address: str, kind: str = "mesh-gateway") -> None:
        """Register a gateway in dc3."""
        service = {"Kind": kind, "Service": "gateway", "Port": 8443}
        self.put(self.far, "catalog/register", {"Node": address, "Address": address, "Service": service})

    def remove(self, address: str) -> None:
        """Deregister a gateway in dc3."""
        self.put(self.far, "catalog/deregister", {"Node": address})

    def connect(self, token: str = SECRET, seconds: float = 3) -> SimulatedEnvoy:
        """Register the gateway of dc2, also for later starts of its agent, and connect an Envoy."""
        service = {"kind": "mesh-gateway", "name": "gateway", "port": 8443}
        self.client.configuration["services"] = [{**service, "token": token}]
        self.client.ask("PUT", "/v1/agent/service/register", service, {"X-Consul-Token": token})
        envoy = SimulatedEnvoy(self.cluster, self.client.address, "gateway", token, lambda *_: None)
        self.addCleanup(envoy.end)
        self.cluster.advance(seconds)
        return envoy

    def cut_secondaries(self) -> None:
        """Drop all packets between dc2 and dc3."""
        self.cluster.wire.cuts = {(self.near.name, self.far.name), (self.far.name, self.near.name)}

    def restart_without_servers(self, token: str = SECRET) -> SimulatedEnvoy:
        """Restart the client agent after its server has failed, and return a new Envoy."""
        self.near.kill()
        self.cluster.result(self.client.stop())
        self.client.start()
        self.cluster.advance(1)
        return self.connect(token, 15)


@slow
class SourceTests(GatewaysTestCase):
    """Without ACLs."""

    def test_removal(self) -> None:
        """An Envoy in dc2 loses a gateway that is deregistered in dc3, even while the primary datacenter is down."""
        self.add(OLD)
        self.add(NEW)
        envoy = self.connect()
        self.primary.kill()
        self.remove(NEW)
        self.assertEqual(envoy.instances, {OLD})

    def test_changedKind(self) -> None:
        """An instance that ceases to be a gateway is removed, whether others stay or not."""
        self.add(OLD)
        self.add(NEW)
        envoy = self.connect()
        for address, remaining in ((NEW, {OLD}), (OLD, set())):
            self.add(address, kind="")
            self.assertEqual(envoy.instances, remaining)

    def test_firstGateway(self) -> None:
        """
        An Envoy in dc2 gets the first gateway that is registered in dc3, even while the primary datacenter is down.
        """
        envoy = self.connect()
        self.primary.kill()
        self.add(NEW)
        self.assertEqual(envoy.instances, {NEW})

    def test_newerState(self) -> None:
        """
        While dc2 is cut off from dc3, an Envoy in dc2 gets a new gateway of dc3 within seconds, from the federation
        state.
        """
        self.add(OLD)
        envoy = self.connect()
        self.cut_secondaries()
        self.add(NEW)
        self.assertEqual(envoy.instances, {OLD, NEW})

    def test_failedRead(self) -> None:
        """
        While dc2 is cut off from dc3, an Envoy in dc2 still loses a gateway that is deregistered in dc3, through the
        federation state.
        """
        self.add(OLD)
        self.add(NEW)
        envoy = self.connect()
        self.cut_secondaries()
        self.remove(NEW)
        self.cluster.advance(30)
        self.assertEqual(envoy.instances, {OLD})

    def replace_without_primary(self) -> SimulatedEnvoy:
        """Replace the gateway of dc3, so that its federation state is outdated."""
        self.add(OLD)
        envoy = self.connect()
        self.primary.kill()
        self.add(NEW)
        self.remove(OLD)
        return envoy

    def test_failedReadWithoutPrimary(self) -> None:
        """
        If dc3 fails after its gateway was replaced while the primary was down, Envoy keeps the new gateway and does not
        return to the one in the outdated federation state.
        """
        envoy = self.replace_without_primary()
        self.far.kill()
        self.cluster.advance(30)
        self.assertEqual(envoy.instances, {NEW})

    def test_stored(self) -> None:
        """After a restart without servers, a new Envoy gets the last gateways of the catalog."""
        self.replace_without_primary().end()
        self.assertEqual(self.restart_without_servers().instances, {NEW})

    def test_silentDatacenter(self) -> None:
        """While dc3 does not respond, a new Envoy gets dc3's gateway without waiting for C{PENDING_SECONDS}."""
        self.add(OLD)
        self.cut_secondaries()
        self.assertEqual(self.connect(seconds=PENDING_SECONDS / 2).instances, {OLD})

    def test_unrelatedChange(self) -> None:
        """Neither another service nor the polling for datacenters wakes the proxy."""
        self.add(OLD)
        woken: list[str] = []
        notify = SharedWatch._notify
        self.patch(SharedWatch, "_notify", lambda watch: (woken.append(watch.name), notify(watch)))
        self.connect(seconds=10)
        self.assertIn("the mesh gateways of dc3", woken)
        woken.clear()
        self.put(self.far, "catalog/register", {"Node": "n", "Address": NEW, "Service": {"Service": "db"}})
        self.cluster.advance(POLL_SECONDS)
        self.assertEqual(woken, [])


@slow
class BusyCatalogTests(GatewaysTestCase):
    """Another service of dc3 changes often, and the primary is away."""

    def change_often(self) -> SimulatedEnvoy:
        """Make 20 changes in two seconds."""
        self.add(OLD)
        envoy = self.connect()
        self.primary.kill()
        for port in range(1, 21):
            body = {"Node": OLD, "Address": OLD, "Service": {"Service": "db", "Port": port}}
            self.far.ask("PUT", "/v1/catalog/register", body)
            self.cluster.advance(0.1)
        return envoy

    def test_noDelay(self) -> None:
        """
        With a current server, Envoy gets a replaced gateway within seconds, although another service has just changed
        20 times.
        """
        envoy = self.change_often()
        self.add(NEW)
        self.remove(OLD)
        self.assertEqual(envoy.instances, {NEW})


@slow
class TokenTests(GatewaysTestCase):
    """With ACLs that deny by default."""

    settings = {
        "acl": {
            "enabled": True,
            "default_policy": "deny",
            "enable_token_replication": True,
            "tokens": dict.fromkeys(("initial_management", "agent", "replication"), SECRET),
        }
    }

    def token(self, is_local: bool) -> str:
        """Create a token through dc2."""
        self.put(self.near, "acl/policy", {"Name": "mesh", "Rules": 'mesh = "write"'})
        body = {"Local": is_local, "Policies": [{"Name": "mesh"}], "ServiceIdentities": [{"ServiceName": "gateway"}]}
        return self.put(self.near, "acl/token", body).json()["SecretID"]

    def test_localToken(self) -> None:
        """An Envoy whose token is valid only in dc2 still gets dc3's current gateways, from the federation state."""
        self.add(OLD)
        self.add(NEW)
        envoy = self.connect(self.token(is_local=True))
        self.remove(NEW)
        self.assertEqual(envoy.instances, {OLD})

    def test_lastGateway(self) -> None:
        """
        An Envoy with a global token loses dc3's last gateway when it is deregistered, even while the primary datacenter
        is down.
        """
        self.add(OLD)
        envoy = self.connect(self.token(is_local=False))
        self.assertEqual(envoy.instances, {OLD})
        self.primary.kill()
        self.remove(OLD)
        self.assertEqual(envoy.instances, set())

    def test_unreplicatedToken(self) -> None:
        """
        After a restart without servers, Envoy gets dc3's gateway from stored data, although its token was never
        replicated to dc3.
        """
        self.add(OLD)
        self.cluster.wire.cuts = {(self.primary.name, self.far.name), (self.far.name, self.primary.name)}
        token = self.token(is_local=False)
        self.connect(token, 20).end()
        self.assertEqual(self.restart_without_servers(token).instances, {OLD})

    def test_unreplicatedTokenInOtherRead(self) -> None:
        """A token's stored responses stay if dc3 refuses the token in a cached read of an upstream's instances."""
        self.add(OLD)
        self.cluster.wire.cuts = {(self.primary.name, self.far.name), (self.far.name, self.primary.name)}
        token = self.token(is_local=False)
        self.connect(token, 20).end()
        refusal = self.client.ask("GET", "/v1/health/connect/db?dc=dc3&cached", None, {"X-Consul-Token": token})
        self.assertIn("ACL not found", refusal.text)
        self.assertEqual(self.restart_without_servers(token).instances, {OLD})
