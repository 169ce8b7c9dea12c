"""
Agents, Envoys, applications and clients for tests of the service mesh. docs/contributing.md has an example.

All tests of a process share the agents. Each test starts its own Envoys, because a new one is cheap, and has no
statistics, connections or configuration of another test.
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
