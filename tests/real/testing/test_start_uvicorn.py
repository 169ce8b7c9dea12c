"""Applications under uvicorn in a L{ProcessCluster}. The example of docs/testing.md is in C{test_pytest_plugin}."""

import requests

from tests.real.process import ProcessTestCase
from tests.waiting import DEADLINE_SECONDS
from txconsul.client import Client
from txconsul.client.web.requests import ConsulAdapter
from txconsul.testing import ClusterError, ProcessCluster

#: Responds with the description of the token that its environment names, and with its temporary directory.
WSGI = """
import json, tempfile
from txconsul.client import BlockingClient

def app(environment, respond):
    with BlockingClient() as client:
        token = client.request("GET", "/v1/acl/token/self").json()
    respond("200 OK", [])
    return [json.dumps([token["Description"], tempfile.gettempdir()]).encode()]
"""


class StartUvicornTests(ProcessTestCase):
    def test_instance(self) -> None:
        """
        An application from C{start_uvicorn} has its own token and the cluster's temporary directory, and serves right
        after a restart. A second instance with an unknown option raises L{ClusterError} with its output.
        """
        (self.directory / "main.py").write_text(WSGI)
        cluster = self.enterContext(ProcessCluster(datacenters=1, servers=1, clients=0))
        agent, http = cluster.service_agent(), self.enterContext(requests.Session())
        agent.call("PUT", "/v1/connect/intentions/exact?source=shop&destination=web", {"Action": "allow"})
        web = cluster.start_uvicorn("web", "main:app", "--interface=wsgi", f"--app-dir={self.directory}")
        web.kill()
        self.assertIsNone(web.pid)
        web.start()
        client = Client(agent.url, token=cluster.management_token, environment={})
        http.mount("http://", ConsulAdapter(source="shop", make_client=lambda: client))
        response = http.get("http://web.service.consul/", timeout=DEADLINE_SECONDS)
        self.assertEqual(response.json(), ["dc1-web", str(cluster.supervisor.directory)])
        error = self.assertRaises(ClusterError, cluster.start_uvicorn, "web", "main:app", "--colour")
        self.assertRegex(str(error), "(?s)^dc1-web-2 has ended unexpectedly.*--colour")

    def test_furtherProcesses(self) -> None:
        """C{start_uvicorn} refuses C{--workers=2} and C{--reload}, whose processes would outlive the cluster."""
        for option in "--workers=2", "--reload":
            error = self.assertRaises(ClusterError, ProcessCluster().start_uvicorn, "web", "main:app", option)
            self.assertIn("outlive", str(error))
