"""What an agent accepts reaches the catalog, and can be deregistered."""

from urllib.parse import quote

from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.agent.local.registration_limits import ID_BYTES_MAX
from txconsul.api.methods.catalog import registration
from txconsul.errors import InvalidRequest
from txconsul.testing import MemoryCluster

TTL = {"TTL": "1h"}
LONGEST = "é" * (ID_BYTES_MAX // 2)


@slow
class LimitTests(SynchronousTestCase):
    """A client agent, whose file has a service with a longer ID than the API allows."""

    def setUp(self):
        self.cluster = MemoryCluster(1, 1)
        self.agent = self.cluster["client1"]
        self.agent.configuration["services"] = [{"name": "old", "id": "x" * 20_000}]
        self.cluster.start().advance(5)
        self.addCleanup(self.cluster.stop)

    def put(self, path, body=b""):
        response = self.agent.ask("PUT", f"/v1/agent/{path}", body)
        self.cluster.advance(1)
        return response.status

    def checks(self):
        return self.cluster["server1"].ask("GET", "/v1/health/checks/web").json()

    def test_tagsAndChecks(self):
        """A service with 2,000 tags and 300 checks reaches the catalog, where each check has the tags."""
        tags = [f"t{number}" for number in range(2000)]
        self.assertEqual(self.put("service/register", {"Name": "web", "Tags": tags, "Checks": [TTL] * 300}), 200)
        self.assertEqual([check["ServiceTags"] == tags for check in self.checks()], [True] * 300)

    def test_repeated(self):
        """A service reaches the catalog just below the limit of what its checks repeat, and is refused above it."""
        service = {"Name": "web", "ID": "w" * 16_000}
        self.assertEqual(self.put("service/register", {**service, "Checks": [TTL] * 787}), 400)
        self.assertEqual(self.put("service/register", {**service, "Checks": [TTL] * 786}), 200)
        self.assertEqual(len(self.checks()), 786)

    def test_longestID(self):
        """A service or check with the longest ID can be deregistered, even if each byte is escaped."""
        for kind, body in (("service", {"Name": "web"}), ("check", {"Name": "web", **TTL})):
            self.assertEqual(self.put(f"{kind}/register", {**body, "ID": LONGEST}), 200)
            self.assertEqual(self.put(f"{kind}/deregister/{quote(LONGEST)}"), 200)

    def test_longerID(self):
        """A longer ID is refused, also for a sidecar, and if it is the name by default."""
        longer = LONGEST + "x"
        for kind, body in (
            ("service", {"Name": "web", "ID": longer}),
            ("service", {"Name": longer}),
            ("service", {"Name": "web", "Port": 80, "Connect": {"SidecarService": {"Port": 81}}, "ID": LONGEST}),
            ("check", {"Name": longer, **TTL}),
        ):
            self.assertEqual(self.put(f"{kind}/register", body), 400)

    def test_existingID(self):
        """A service that has a longer ID already can be registered again."""
        self.assertEqual(self.put("service/register", {"Name": "old", "ID": "x" * 20_000, "Port": 1}), 200)

    def test_reasons(self):
        """The log has the servers' reason for each refused service, and not only that its checks lack their service."""

        def refuse(service):
            raise InvalidRequest(f"no room for {service.id}")

        self.patch(registration, "prepare_service", refuse)
        with capturedLogs() as events:
            for name in ("web", "db"):
                self.put("service/register", {"Name": name, "Check": TTL})
        warnings = "\n".join(formatEvent(event) for event in events if event["log_level"].name == "warn")
        self.assertEqual([text in warnings for text in ("for web", "for db", "Unknown service")], [True, True, False])
