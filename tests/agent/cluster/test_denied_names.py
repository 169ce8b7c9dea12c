"""The limit of the names that a TCP service denies while it allows all others."""

from tests.agent.cluster.one_server import EXACT, HTTP, OneServerTestCase
from txconsul.api.methods.mesh import denied_names

DENIED = [{"Name": name, "Action": "deny"} for name in ("aaaaa", "bbbbb", "ccccc")]


class LimitTests(OneServerTestCase):
    def setUp(self):
        self.patch(denied_names, "DENIED_LENGTH_MAX", 10)

    def write(self, *sources, name="db", status=200):
        return self.ask("PUT", "/v1/config", {"Kind": "service-intentions", "Name": name, "Sources": sources}, status)

    def test_entry(self):
        """An entry beyond the limit is refused, and the advice works."""
        self.start()
        self.assertIn('Deny the source "*" instead', self.write(*DENIED, status=400).text)
        self.write(*DENIED, {"Name": "*", "Action": "deny"}, {"Name": "web", "Action": "allow"})

    def test_escapedNames(self):
        """A name counts as it is escaped in a certificate, where C{é} has six characters."""
        self.start()
        self.write({"Name": "éaaaa", "Action": "deny"})
        self.assertIn("12 characters", self.write({"Name": "éé", "Action": "deny"}, status=400).text)

    def test_clientAgent(self):
        """The refusal keeps its status through a client agent."""
        self.start(clients=1)
        self.write(*DENIED, status=400)

    def test_singleIntention(self):
        """The limit also applies to writes of one intention, by name and by ID."""
        self.start()
        fields = {"DestinationName": "db", "Action": "deny"}
        for name, status in (("aaaaa", 200), ("bbbbb", 200), ("c", 400)):
            self.ask("POST", "/v1/connect/intentions", {**fields, "SourceName": name}, status)
        self.ask("PUT", EXACT.format("c"), {"Action": "deny"}, 400)

    def test_storedEntry(self):
        """A stored entry beyond the limit takes each change that adds no denied name."""
        self.start()
        self.write(*DENIED[:2])
        self.patch(denied_names, "DENIED_LENGTH_MAX", 1)
        self.write(*DENIED[:2], {"Name": "web", "Action": "allow"})
        self.ask("PUT", EXACT.format("aaaaa"), {"Action": "deny", "Description": "again"})
        self.ask("DELETE", EXACT.format("bbbbb"))
        self.ask("PUT", EXACT.format("*"), {"Action": "deny"})

    def test_http(self):
        """An HTTP service has no limit."""
        self.start()
        self.ask("PUT", "/v1/config", HTTP)
        self.write(*DENIED)

    def test_denyForAll(self):
        """Names do not count while an intention denies all callers of all services."""
        self.start()
        self.write({"Name": "*", "Action": "deny"}, name="*")
        self.write(*DENIED)

    def test_defaultDeny(self):
        """If the default is to deny, names count only beside a wildcard that allows."""
        self.start(default_intention_policy="deny")
        self.write(*DENIED, {"Name": "*", "Action": "allow"}, status=400)
        self.write(*DENIED)
