"""A prepared query as the upstream of a real Envoy."""

from tests import long_search
from tests.mesh.harness import MeshTestCase, examples


@long_search
class PreparedQueryTests(MeshTestCase):
    """The example of the manual."""

    def test_failover(self) -> None:
        """
        Connections to a prepared query reach the local instance. When that becomes critical, they reach the service
        behind a terminating gateway in another datacenter.
        """
        here, there = self.cluster, self.secondary
        here.allow("web", "db")
        there.write(Kind="terminating-gateway", Name="out", Services=[{"Name": "db"}])
        there.external_service("db")
        there.gateway("terminating-gateway", "out")
        near = here.service("db", ID="near")
        query = {"Name": "nearest-db", "Service": {"Service": "db", "Failover": {"Datacenters": ["dc2"]}}}
        here.agent.call("POST", "/v1/query", query)
        self.assertEventually(
            lambda: here.agent.call("GET", "/v1/query/nearest-db/execute?connect")["Datacenter"], "dc1"
        )
        upstream = here.start_service(examples("traffic.md", "Prepared queries").services()["web"]).upstreams[
            "nearest-db"
        ]
        self.assertEventually(upstream.send, b"near: hello")
        near.set_health("critical")
        self.assertEventually(upstream.send, b"db: hello")
