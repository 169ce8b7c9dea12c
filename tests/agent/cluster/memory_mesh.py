"""A cluster in memory with the proxies of a service mesh."""

from collections.abc import Sequence
from typing import Any

from twisted.internet.protocol import Factory
from twisted.logger import formatEvent, globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.cluster.envoys import PATH, PORTS, SECRET, Calling
from tests.features.envoy.resources.envoy import Envoy, rule_names
from txconsul.connect.proxies.envoy_protobuf import FILTER, LISTENER
from txconsul.errors import CallLost
from txconsul.net.grpc.client import SingleCall
from txconsul.testing import MemoryCluster
from txconsul.testing.cache_disk import CacheDisk

PUBLIC = "public_listener:0.0.0.0:21000"
ACL = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": SECRET, "agent": SECRET}}


def rules_of(envoy: Envoy) -> Any:
    """Return the RBAC rules of a sidecar's public listener."""
    config = envoy.has[LISTENER][PUBLIC]["filter_chains"][0]["filters"][0]["typed_config"]
    names = rule_names(config)
    return envoy.has[FILTER][names[0]]["typed_config"]["shadow_rules"] if names else config["rules"]


def named_sources(envoy: Envoy) -> list[str]:
    """Return the sources to which a sidecar applies the opposite of the default, for all requests."""
    policy = rules_of(envoy).get("policies", {}).get("consul-intentions-layer4", {})
    patterns = [id["authenticated"]["principal_name"]["safe_regex"]["regex"] for id in policy.get("principals", ())]
    return [pattern.rpartition("/")[2].removesuffix("$") for pattern in patterns]


class MeshTestCase(SynchronousTestCase):
    """A server, and a client agent with the proxies."""

    #: The agent that gets the requests and the streams.
    agent_of_proxies = "client1"

    def start(
        self, datacenters: tuple[str, ...] = ("dc1",), cache_disk: CacheDisk | None = None, **configuration: Any
    ) -> None:
        """Start the cluster, and record its log."""
        self.cluster = MemoryCluster(1, 1, datacenters=datacenters, configuration={**PORTS, **configuration})
        self.cluster["client1"].cache_disk = cache_disk
        self.cluster.start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(3)
        self.calls: list[SingleCall] = []
        log: list[str] = []
        self.log = log

        def observe(event: Any) -> None:
            log.append(formatEvent(event))

        globalLogPublisher.addObserver(observe)
        self.addCleanup(globalLogPublisher.removeObserver, observe)

    def ask(self, method: str, path: str, body: Any = b"", status: int = 200) -> Any:
        """Send a request to the agent of the proxies, with the management token."""
        response = self.cluster[self.agent_of_proxies].ask(method, f"/v1/{path}", body, {"X-Consul-Token": SECRET})
        self.assertEqual(response.status, status, response.body)
        return response

    def write(self, kind: str, name: str, **fields: Any) -> None:
        """Write a config entry."""
        self.ask("PUT", "config", {"Kind": kind, "Name": name, **fields})

    def deny(self, source: str, destination: str = "web") -> None:
        """Replace the intentions of a service, and wait a moment."""
        self.write("service-intentions", destination, Sources=[{"Name": source, "Action": "deny"}])
        self.cluster.advance(1)

    def sidecar(self, *upstreams: str, **config: Any) -> None:
        """Register C{web} with a sidecar."""
        rows = [{"DestinationName": name, "LocalBindPort": 9000 + at} for at, name in enumerate(upstreams)]
        sidecar = {"Proxy": {"Upstreams": rows, "Config": config}}
        self.ask("PUT", "agent/service/register", {"Name": "web", "Port": 80, "Connect": {"SidecarService": sidecar}})

    def gateway(self, kind: str, **config: Any) -> None:
        """Register a gateway with its kind as its name."""
        service = {"Kind": kind, "Name": kind, "Port": 8443, "Proxy": {"Config": config}}
        self.ask("PUT", "agent/service/register", service)

    def connect(
        self,
        id: str = "web-sidecar-proxy",
        listeners: dict[str, str] | None = None,
        token: str = "",
        secrets: Sequence[str] = (),
    ) -> tuple[Envoy, SingleCall]:
        """Connect an Envoy. @param listeners: the versions that it has already; likewise the names of C{secrets}."""
        calling = Calling(id, listeners)
        if secrets:
            calling.envoy.resume_secrets(secrets)
        call = SingleCall(PATH, "agent", calling.begin, [("x-consul-token", token)] if token else [])
        factory: Any = Factory.forProtocol(lambda: call)  # type: ignore[arg-type]
        self.addCleanup(lambda: call.ended.addErrback(lambda reason: reason.trap(CallLost)))
        self.cluster.client.connect(f"tcp:{self.cluster[self.agent_of_proxies].address}:8502", factory)
        self.cluster.advance(4)
        self.calls.append(call)
        return calling.envoy, call

    def disconnect(self) -> None:
        """End all streams, so that later ones do not share their queries."""
        while self.calls:
            self.calls.pop().ended.addErrback(lambda _: None).cancel()
        self.cluster.advance(1)

    def logged(self, text: str) -> int:
        """Return how many lines of the log have a text."""
        return sum(text in line for line in self.log)
