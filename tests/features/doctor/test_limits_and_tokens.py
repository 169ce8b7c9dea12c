"""With any limit at its minimum, or any of the cluster's own tokens deleted, failing requests are never healthy."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import SEED_BASE, slow, tries
from tests.features.doctor.traffic import DNS_PORT, failing_requests
from txconsul.configuration.sections.agent import LimitsSection
from txconsul.connect.ca.ca_settings import AuthoritySettings
from txconsul.testing import MemoryCluster

#: In C{tox -e search}, everything is tried.
TRIES_ALL = tries(10) >= 100
#: The seconds of the traffic. A request may be held for seven before it fails, and then requests fail for ten.
SECONDS = 17
#: The limits of the CA, with their smallest values that are not "no limit".
CA_LIMITS = {name: 0.001 if "second" in name else 1 for name in AuthoritySettings.__struct_fields__ if "_max_" in name}
#: The limits that are always tried, with the requests that they refuse.
KNOWN = {("request_write_rate", 0): "write", ("rpc_max_burst", 0): "read", ("csr_max_per_second", 0.001): "certificate"}


def minimums():
    """Return each limit with 0, which may mean that there is none, and with a value just above that."""
    for name in sorted({*LimitsSection.__struct_fields__} - {"request_mode", "uses_limit_entries"}):
        yield name, "0s" if name.endswith("timeout") else int(name == "txn_max_ops")
        if name != "txn_max_ops":
            yield name, "1ns" if name.endswith("timeout") else 0.1 if name.endswith("rate") else 1
    yield from CA_LIMITS.items()


def section_with(name, value):
    """Return the section C{limits} in which a limit is in effect."""
    if name.endswith(("read_rate", "write_rate")):
        return {"request_limits": {"mode": "enforcing", name.removeprefix("request_"): value}}
    return {"rpc_rate": 100, name: value} if name == "rpc_max_burst" else {name: value}


@slow
class NeverHealthyTests(SynchronousTestCase):
    def check(self, cluster, agent, token="", datacenters=("dc1",), seconds=SECONDS):
        """Return the requests that fail at an agent. If there are any, no doctor of its datacenter says healthy."""
        failing = failing_requests(cluster, agent, token, seconds, datacenters)
        for asked in (cluster.leader(agent.configuration["datacenter"]), agent) if failing else ():
            response = asked.ask("GET", "/v1/txconsul/diagnosis", headers={"X-Consul-Token": token})
            self.assertEqual(response.status, 200, response.text)
            self.assertTrue(
                response.json()["Findings"], f"{failing} fail at {agent.name}, but {asked.name} finds nothing"
            )
        return failing

    def test_limits(self):
        """
        If a limit at its minimum makes requests through the client agent fail, the doctor reports a finding, both at
        the leader and at the client agent. Each limit in C{KNOWN} does make its kind of request fail.
        """
        limits = [*minimums()]
        for name, value in limits if TRIES_ALL else [*KNOWN, *Random(SEED_BASE).sample(limits, tries(5))]:
            is_of_server = name.startswith(("request_", "token_", "csr_", "rpc_handshake", "rpc_max_conns"))
            cluster = MemoryCluster(1, 1, configuration={**DNS_PORT, "connect": {"enabled": True}})
            limited = cluster["server1" if is_of_server else "client1"].configuration
            if name in CA_LIMITS:
                limited["connect"] = {"enabled": True, "ca_config": {name: value}}
            else:
                limited["limits"] = section_with(name, value)
            with cluster:
                cluster.advance(3)
                try:
                    failing = self.check(cluster, cluster["client1"])
                except self.failureException as error:
                    self.fail(f"{name} = {value}: {error}")
                if (name, value) in KNOWN:
                    self.assertIn(KNOWN[name, value], failing)

    def secured(self, datacenters):
        """Start a secured cluster. Return it, and its tokens without the operator's by datacenter and description."""
        cluster = MemoryCluster(1, 1, datacenters=datacenters, secure=True, configuration=DNS_PORT).start()
        self.addCleanup(lambda: [agent.kill() for agent in cluster.agents.values() if agent.is_up])
        cluster.advance(5)
        tokens = {
            (name, token.description): token.accessor_id
            for name in datacenters
            for token in cluster.leader(name).agent.server.store.tables.acl.tokens.rows.values()
            if token.secret_id not in (cluster.management_token, "anonymous") and (token.local or name == "dc1")
        }
        return cluster, tokens

    def delete(self, key, datacenters):
        """Delete a token. Return the requests that fail at the agent that it is for, or else in the last datacenter."""
        cluster, tokens = self.secured(datacenters)
        root = cluster.management_token
        cluster.leader(key[0]).ask("DELETE", f"/v1/acl/token/{tokens[key]}", headers={"X-Consul-Token": root})
        agent = cluster.agents.get(key[1].rpartition(" ")[2], cluster.clients[-1])
        failing = self.check(cluster, agent, root, datacenters, 11)
        for one in cluster.agents.values():
            one.kill()
        return failing

    def test_tokens(self):
        """
        After a client agent's DNS token is deleted, only DNS queries fail there, and the doctor reports a finding. With
        C{TRIES_ALL}, each of the cluster's own tokens is deleted in turn, and any failing request must cause a finding.
        """
        self.assertEqual(self.delete(("dc1", "DNS of agent client1"), ("dc1",)), {"DNS for dc1"})
        for key in self.secured(("dc1", "dc2"))[1] if TRIES_ALL else ():
            self.delete(key, ("dc1", "dc2"))
