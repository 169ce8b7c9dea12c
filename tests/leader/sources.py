"""Datacenters in memory that replicate from another."""

from types import SimpleNamespace
from uuid import UUID

from tests.agent.cluster.job_statuses import statuses
from tests.agent.cluster.secured import ROOT, LoggingTestCase, ask
from tests.cli.invoking import FakeAgent, answer, invoke
from txconsul.agent.server import leader_duties
from txconsul.testing import MemoryCluster

DENY = {"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Action": "deny"}]}
DEFAULTS = {"Kind": "service-defaults", "Name": "web", "Protocol": "http"}
CONFIRM = "txconsul/datacenter/confirm-primary"
NO_MESH = {"connect": {"enabled": False}}


class SourceTestCase(LoggingTestCase):
    """dc2 copies from dc1, and its keys from C{self.source}."""

    def federate(self, servers=1, clients=0, source="server1", **configuration):
        datacenters = ("dc1", "dc2") if source == "server1" else ("dc1", "dc2", "dc3")
        configuration = {"primary_datacenter": "dc1", **configuration}
        cluster = self.cluster = MemoryCluster(1, 0, datacenters=datacenters, configuration=configuration)
        self.primary, self.source, self.secondary = cluster["server1"], cluster[source], cluster["dc2-server1"]
        copied = [{"prefix": "g/", "source_datacenter": self.source.configuration["datacenter"]}]
        for agent in (self.secondary, *[cluster.add(datacenter="dc2") for _ in range(servers - 1)]):
            agent.configuration["kv_replication"] = copied
        for _ in range(clients):
            cluster.add(server=False, datacenter="dc2")
        cluster.start()
        self.addCleanup(cluster.stop)
        cluster.advance(8)
        self.put(self.primary, "config", DEFAULTS)
        self.put(self.source, "kv/g/a", "1")
        cluster.until(lambda: self.has("config/service-defaults/web") and self.has("kv/g/a"), 30)

    def put(self, agent, path, body=b""):
        response = ask(agent, "PUT", path, body)
        self.assertEqual(response.status, 200, response.text)
        return response

    def command(self, *words):
        """Run a command against dc2."""

        def respond(request):
            response = self.secondary.ask(request.method, request.target, agent.bodies[-1], {"X-Consul-Token": ROOT})
            return answer(response.text, response.status)

        agent = FakeAgent(SimpleNamespace(get=lambda request: respond))
        return invoke(*words, agent=agent)

    def has(self, path):
        return ask(self.secondary, "GET", path).status == 200

    def copies(self):
        """All that dc2 has from others."""
        paths = ("acl/tokens", "acl/policies", "acl/roles", "config/service-defaults", "config/service-intentions")
        paths += ("connect/ca/roots", "kv/g/?recurse", "internal/federation-states")
        return {path: ask(self.secondary, "GET", path).text for path in paths}

    def wipe(self, agent, same_id=False):
        """Start a server again with an empty disk."""
        agent.kill()
        agent.rebuild(agent.node_id if same_id else str(UUID(int=UUID(agent.node_id).int + 1)))
        agent.configuration["retry_join_wan"] = [self.secondary.name]
        agent.start()
        self.cluster.until(lambda: agent.leads)

    def without_origin(self):
        """Let leaders write no origin, until the result's C{restore} is called."""
        return self.patch(leader_duties, "origin", lambda *arguments, **options: ())

    def paused(self):
        """The sources that are paused."""
        leader = self.cluster.leader("dc2")
        jobs = statuses(leader).values() if leader else ()
        return [job.subject for job in jobs if job.name == "replication_source" and job.is_failing]
