"""
Agents, Envoys, applications and clients for tests of the service mesh.

All tests of a process share the agents. Each test starts its own Envoys, because a new one is cheap, and has no
statistics, connections or configuration of another test.

A test looks like this::

    class RouteTests(MeshTestCase):
        def test_rewrite(self) -> None:
            db = self.cluster.service("db", "http")  # an application, its registration, and its Envoy
            web = self.cluster.service("web", upstreams=["db"])
            self.cluster.allow("web", "db")
            route = {"Match": {"HTTP": {"PathPrefix": "/old"}}, "Destination": {"PrefixRewrite": "/new"}}
            self.cluster.write(Kind="service-router", Name="db", Routes=[route])
            self.assertEventually(lambda: web.upstreams["db"].get("/old").json()["path"], "/new")
            self.assertEqual(db.application.requests[-1].method, "GET")

It can use these parts:

  - C{self.cluster}: a server and a client agent with TLS and access control, which denies by default. What a test has
    written is removed after the test.
  - C{self.secondary} and C{self.peer}: the same for a second datacenter, and for a cluster to C{peer_with}.
  - C{self.new_cluster(...)}: agents with other settings, or for a test that stops them or changes the authority.
  - C{self.shared_setup(...)}: a cluster whose Envoys and programs go on, for tests that need many and change none.
  - L{Cluster} starts services, gateways and Envoys, and writes entries, intentions and tokens. Its L{Agent} has C{call}
    for the HTTP API, C{command} for commands, and C{log}.
  - L{Application} serves TCP, HTTP, HTTP/2 and gRPC, and keeps its C{requests}. Set C{respond} for other responses.
  - L{Address} is a client, and L{Envoy} has a proxy's log, statistics and configuration.
  - L{examples} returns the code blocks of a page in C{docs/mesh}.

Each Envoy has a token of its service identity. A test fails if an Envoy rejects a resource, or if an agent logs a
traceback. A failure shows the logs of all processes.

Changes reach each Envoy at another time. So wait for the effect with C{assertEventually} before any plain assertion on
traffic. A closed connection or a status 503 may only mean that the mesh is not ready: see the traffic pass first.
"""

from tests.mesh.harness.agent import Agent, certificate_files
from tests.mesh.harness.application import Application
from tests.mesh.harness.case import MeshTestCase
from tests.mesh.harness.client import Address, new_address
from tests.mesh.harness.cluster import Cluster, Service
from tests.mesh.harness.envoy import Envoy
from tests.mesh.harness.messages import Request, Response
from tests.mesh.harness.pages import Examples, examples

__all__ = [
    "Address",
    "Agent",
    "Application",
    "Cluster",
    "Envoy",
    "Examples",
    "MeshTestCase",
    "Request",
    "Response",
    "Service",
    "certificate_files",
    "examples",
    "new_address",
]
