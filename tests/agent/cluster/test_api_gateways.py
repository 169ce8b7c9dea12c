"""API gateways in a cluster with access control, which loses its leader."""

from typing import Any

from twisted.internet.protocol import Factory
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.envoys import ANONYMOUS, PATH, PORTS, SECRET, Calling
from tests.features.envoy.resources.envoy import Envoy
from tests.features.envoy.resources.snapshots import found
from txconsul.connect.proxies.envoy_protobuf import ROUTE
from txconsul.errors import CallLost
from txconsul.net.grpc.client import SingleCall
from txconsul.testing import MemoryCluster

ACL = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": SECRET, "agent": SECRET}}


class APIGatewayTests(SynchronousTestCase):
    """Three servers and a client agent. Envoys use the anonymous token, which has the templated policy."""

    def put(self, path: str, body: Any, agent: str = "client1") -> None:
        """Send a request with the management token."""
        response = self.cluster[agent].ask("PUT", f"/v1/{path}", body, {"X-Consul-Token": SECRET})
        self.assertEqual(response.status, 200, response.body)

    def connect(self, agent: str) -> Envoy:
        """Register the gateway at an agent, and connect its Envoy."""
        self.put("agent/service/register", {"Kind": "api-gateway", "Name": "edge", "Port": 8443}, agent)
        calling = Calling("edge")
        call = SingleCall(PATH, "agent", calling.begin)
        self.addCleanup(lambda: call.ended.addErrback(lambda reason: reason.trap(CallLost)))
        factory: Any = Factory.forProtocol(lambda: call)  # type: ignore[arg-type]
        self.cluster.client.connect(f"tcp:{self.cluster[agent].address}:8502", factory)
        return calling.envoy

    @slow
    def test_newLeader(self) -> None:
        """Gateways at a follower and at a client agent get their routes, also those that a new leader binds."""
        cluster = self.cluster = MemoryCluster(3, 1, configuration={**PORTS, "acl": ACL}).start()
        self.addCleanup(cluster.stop)
        cluster.advance(3)
        policy = {"TemplateName": "builtin/api-gateway", "TemplateVariables": {"Name": "edge"}}
        self.put(f"acl/token/{ANONYMOUS}", {"TemplatedPolicies": [policy]})
        self.put("config", {"Kind": "service-defaults", "Name": "shop", "Protocol": "http"})
        listener = {"Name": "web", "Port": 80, "Protocol": "http"}
        self.put("config", {"Kind": "api-gateway", "Name": "edge", "Listeners": [listener]})
        leader, follower, _ = sorted(cluster.servers, key=lambda server: not server.leads)
        envoys = [self.connect(follower.name), self.connect("client1")]

        def add_route(host: str) -> None:
            route = {"Hostnames": [host], "Parents": [{"Name": "edge"}], "Rules": [{"Services": [{"Name": "shop"}]}]}
            self.put("config", {"Kind": "http-route", "Name": host, **route})
            cluster.until(lambda: all([host, f"{host}:80"] in found(one.has[ROUTE], "domains") for one in envoys))

        add_route("a.example")
        leader.kill()
        cluster.until(lambda: cluster.leader() is not None)
        cluster.advance(5)
        add_route("b.example")
        for envoy in envoys:
            self.assertEqual([name.partition(".")[0] for name in found(envoy.has[ROUTE], "cluster")], ["shop"] * 2)
