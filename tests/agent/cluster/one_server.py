"""A cluster in memory with one server, for tests of requests and commands."""

import json

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.cluster.connected import Connected
from tests.cli.invoking import invoke
from tests.features.doctor.faults import ROOT
from txconsul.testing import MemoryCluster

EXACT = "/v1/connect/intentions/exact?source={}&destination=db"
HTTP = {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}


class OneServerTestCase(SynchronousTestCase):
    def start(self, clients=0, **configuration):
        self.cluster = self.enterContext(MemoryCluster(1, clients, configuration=configuration))
        self.agent = self.cluster["client1" if clients else "server1"]

    def ask(self, method, path, body=None, status=200):
        data = b"" if body is None else json.dumps(body)
        response = self.agent.ask(method, path, data, {"X-Consul-Token": ROOT})
        self.assertEqual(response.status, status, response.text)
        return response

    def command(self, *words, stdin=b""):
        return invoke(*words, agent=Connected(self.agent), stdin=stdin)
