"""The metrics of services' certificates."""

import re

from tests import slow
from tests.agent.secure.operated import OperatedTestCase
from txconsul.api.methods.mesh.ca import SigningTooOften
from txconsul.errors import Unavailable


@slow
class LeafMetricTests(OperatedTestCase):
    def values(self, agent):
        """The metrics about certificates, by name."""
        text = self.ask(agent, "GET", "/v1/agent/metrics?format=prometheus").text
        found = re.findall(r"^consul_(?:leaf_certs|agent_tls|mesh_active)_(\w+)\S* (\S+)$", text, re.MULTILINE)
        return {name: float(value) for name, value in found}

    def client(self, **certificate):
        """Start a cluster, and return a client agent that has a certificate for C{web}."""
        telemetry = {"prometheus_retention_time": "1h", "disable_hostname": True, "certificate": certificate}
        client = self.start(1, 1, configuration={"telemetry": telemetry})["client1"]
        self.get(client, "/v1/agent/connect/ca/leaf/web")
        return client

    def test_renewals(self):
        """
        The metrics show when a service's certificate expires, and count failed renewals by their reason. A successful
        renewal resets the gauge for failures.
        """
        client = self.client()
        self.assertApproximates(self.values(client)["cert_expiry"], 72 * 3600, 300)
        leaves = client.agent._requests.leaves
        ((subject, leaf),) = leaves._cached.items()
        for error, limited in ((SigningTooOften(), 1), (Unavailable("no server"), 0)):

            async def refuse(subject, leaf, error=error):
                raise error

            patch = self.patch(leaves, "_sign", refuse)
            leaves._request(subject, leaf)
            patch.restore()
            values = self.values(client)
            self.assertEqual((values["cert_renewal_failure"], values["consecutive_rate_limit_errors"]), (1, limited))
        leaves._request(subject, leaf)
        self.cluster.advance(1)
        values = self.values(client)
        names = ("cert_renewal_failure", "renewal_success", "renewal_failed", "renewal_failed_rate_limited")
        self.assertEqual([values[name] for name in names], [0, 1, 1, 1])

    def test_disabled(self):
        """Without C{enabled}, no agent reports an expiry."""
        client = self.client(enabled=False)
        self.assertEqual((self.values(client), self.values(self.leader())), ({}, {}))
