"""Clusters in memory whose agents run external checks, and the hosts that they check."""

from twisted.internet.protocol import Factory, Protocol

from tests.agent.cluster.secured import ROOT, LoggingTestCase, ask
from txconsul.testing import MemoryCluster

EXTERNAL = {"external-node": "true"}


class _Page(Protocol):
    def dataReceived(self, data):
        site = self.factory
        site.requests.append((site.clock.seconds(), site.wire.name_at(self.transport.getPeer().host), data))
        head = f"HTTP/1.1 {site.status} X\r\nLocation: /other\r\nContent-Length: {len(site.body)}\r\n"
        head += "Connection: close\r\n\r\n" if site.closes else "\r\n"
        self.transport.write(head.encode() + site.body)


class CheckedSite(Factory):
    """A host with a web server. @ivar requests: the time, the name of the sender, and the bytes of each."""

    protocol, noisy, status, body, closes = _Page, False, 200, b"", False

    def __init__(self, wire, name, *addresses, port=80):
        self.wire, self.clock, self.requests = wire, wire.clock, []
        self.host = wire.host(name, *addresses)
        self.host.listen(f"tcp:{port}", self)

    def senders(self, since=0.0):
        """By path: the agents that have requested it since a time."""
        senders = {}
        for time, sender, data in self.requests:
            if time >= since:
                senders.setdefault(data.split()[1].decode(), set()).add(sender)
        return senders


class ExternalTestCase(LoggingTestCase):
    """@ivar site: the host C{db}."""

    secret = ROOT

    def launch(self, checkers, servers=1, clients=2, secure=False, **configuration):
        """@param checkers: by agent, its settings besides C{enabled}."""
        self.cluster = cluster = MemoryCluster(servers, clients, configuration=configuration, secure=secure)
        for name, settings in checkers.items():
            cluster[name].configuration["external_checks"] = {"enabled": True, **settings}
        self.site = CheckedSite(cluster.wire, "db", "10.20.0.5")
        self.addCleanup(cluster.start().stop)
        self.secret = cluster.management_token if secure else ROOT
        cluster.advance(8)

    def ask(self, method, path, body=b"", agent=None):
        response = ask(agent or self.cluster.leader(), method, path, body, self.secret)
        self.assertEqual(response.status, 200, response.body)
        return response.json() if response.body else None

    def configure(self, name, **settings):
        """Change the settings of a running agent."""
        self.cluster[name].configuration["external_checks"] = {"enabled": True, **settings}
        self.ask("PUT", "agent/reload", agent=self.cluster[name])

    def secret_for(self, rules):
        name = self.ask("PUT", "acl/policy", {"Name": f"p{len(self.ask('GET', 'acl/policies'))}", "Rules": rules})[
            "Name"
        ]
        return self.ask("PUT", "acl/token", {"Policies": [{"Name": name}]})["SecretID"]

    def register(self, definitions, node="db", meta=EXTERNAL, address="10.20.0.5", service="sql"):
        """A node with a service, and passing checks of it. A text is the URL of a check with an interval of 5 s."""
        checks = [
            {
                "CheckID": id,
                "ServiceID": service,
                "Status": "passing",
                "Definition": {"HTTP": definition, "Interval": "5s"} if isinstance(definition, str) else definition,
            }
            for id, definition in definitions.items()
        ]
        body = {"Node": node, "Address": address, "NodeMeta": meta, "Service": {"Service": service}, "Checks": checks}
        self.ask("PUT", "catalog/register", body)

    def checks(self, field="Status", node="db"):
        return {check["CheckID"]: check[field] for check in self.ask("GET", f"health/node/{node}")}

    def not_run(self, query="", agent=None):
        rows = self.ask("GET", f"txconsul/health/not-run?{query}", agent=agent)["Checks"]
        return {row["CheckID"]: row["Reason"] for row in rows}

    def findings(self):
        self.cluster.advance(2.1)  # a diagnosis is shared for so long
        return {one["Problem"]: one["Cause"] for one in self.ask("GET", "txconsul/diagnosis")["Findings"] or ()}
