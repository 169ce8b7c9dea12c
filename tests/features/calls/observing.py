"""A cluster in memory whose instances report their callers, as Python services do."""

from twisted.logger import LogLevel, formatEvent, globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.cluster.connected import Connected
from tests.cli.invoking import invoke
from txconsul.records.mesh.call_constants import PATH, REPORT_PATH, SEEN_SECONDS
from txconsul.testing import MemoryCluster

ROOT = "11111111-2222-3333-4444-555555555555"
ACL = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT, "agent": ROOT}}


def uri(service, datacenter="dc1", domain="1234.consul"):
    """Return the SPIFFE ID of a service."""
    return f"spiffe://{domain}/ns/default/dc/{datacenter}/svc/{service}"


class ObservingCase(SynchronousTestCase):
    """Requests go to C{client1}, unless another agent is named."""

    def start(self, servers=1, clients=1, datacenters=("dc1",), **configuration):
        """Start the cluster, and record its errors."""
        self.cluster = MemoryCluster(servers, clients, datacenters=datacenters, configuration=configuration).start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(3)
        self.programs = {}
        self.errors = errors = []

        def observe(event):
            if event["log_level"] in (LogLevel.error, LogLevel.critical):
                errors.append(formatEvent(event))

        globalLogPublisher.addObserver(observe)
        self.addCleanup(globalLogPublisher.removeObserver, observe)

    def ask(self, method, target, body=b"", *, at="client1", token=ROOT, status=200):
        """Send a request, and return its response."""
        response = self.cluster[at].ask(method, target, body, {"X-Consul-Token": token})
        self.assertEqual(response.status, status, response.body)
        return response

    def register(self, name, id="", at="client1"):
        """Register a native service that does not report."""
        service = {"Name": name, "ID": id or name, "Port": 80, "Connect": {"Native": True}}
        self.ask("PUT", "/v1/agent/service/register", service, at=at)

    def serve(self, name, id="", at="client1"):
        """Register a native service that reports for as long as it is in C{programs}."""
        self.register(name, id, at)
        self.programs[id or name] = name, at
        self.report(id or name)
        self.cluster.advance(4)

    def report(self, id, *callers, allowed=True, count=1):
        """Send a program's report."""
        name, at = self.programs[id]
        calls = [{"CallerURI": one if "/" in one else uri(one), "Allowed": allowed, "Count": count} for one in callers]
        self.assertTrue(self.ask("POST", REPORT_PATH, {"Service": name, "ID": id, "Calls": calls}, at=at).json())

    def call(self, id, *callers, **fields):
        """Report calls, and wait until the leader has new ones."""
        self.report(id, *callers, **fields)
        self.cluster.advance(2)

    def wait(self, seconds):
        """Let time pass, while the programs at running agents report."""
        for start in range(0, seconds, SEEN_SECONDS):
            self.cluster.advance(min(SEEN_SECONDS, seconds - start))
            for id, (_, at) in self.programs.items():
                if self.cluster[at].is_up:
                    self.report(id)

    def intend(self, source, destination, action="allow"):
        """Write an intention."""
        self.ask("PUT", f"/v1/connect/intentions/exact?source={source}&destination={destination}", {"Action": action})

    def page(self, query="", **options):
        """Return a page of the record."""
        return self.ask("GET", f"{PATH}?{query}", **options).json()

    def counts(self, query="", **options):
        """Return the counts by source, destination and result."""
        calls = self.page(query, **options)["Calls"]
        return {(one["Source"], one["Destination"], one["Allowed"]): one["Count"] for one in calls}

    def destination(self, name, **options):
        """Return how far the record of a destination can be trusted."""
        return self.page(f"destination={name}", **options)["Destinations"][0]

    def command(self, *words, at="client1", token=ROOT, stdin=b""):
        """Run a command."""
        return invoke(*words, agent=Connected(self.cluster[at]), stdin=stdin, environment={"CONSUL_HTTP_TOKEN": token})
