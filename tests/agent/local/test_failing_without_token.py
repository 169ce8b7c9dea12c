"""An instance that fails is not returned as healthy, whatever has happened to the token that registered it."""

from datetime import UTC, datetime

from twisted.internet.defer import fail

from tests import slow
from tests.agent.cluster.secured import ROOT, LoggingTestCase, acl, ask
from txconsul.agent.local.antientropy import AntiEntropy
from txconsul.errors import UnknownMethod
from txconsul.testing.memory_agent import BEGAN_UTC

RULES = 'service_prefix "db" { policy = "write" }'
PASSING = {"TTL": "1h", "Status": "passing"}
REMOVED = "Removed a failing service"


@slow
class FailingWithoutTokenTests(LoggingTestCase):
    """A server, and a client agent whose own token may only write its node."""

    def setUp(self):
        super().setUp()
        self.server = self.start(acl=acl())["server1"]
        self.lease = self.token(RULES)
        self.client = self.cluster.add(server=False)
        self.start_client('node "client1" { policy = "write" }')

    def start_client(self, rules, **configuration):
        """Start the client agent, or restart it, with a token that has these rules."""
        self.client.kill()
        self.client.configuration |= {"acl": acl(tokens={"agent": self.token(rules)["SecretID"]}), **configuration}
        self.client.start()
        self.cluster.advance(5)

    def put(self, path, body="", secret=ROOT):
        """Change something at the client agent."""
        response = ask(self.client, "PUT", f"agent/{path}", body, secret)
        self.assertEqual(response.status, 200, response.body)
        self.cluster.advance(1)

    def register(self, token, **more):
        """Register the service."""
        self.put("service/register", {"Name": "db", "Port": 80, "Check": PASSING, **more}, token["SecretID"])

    def delete(self, token):
        """Delete a token."""
        ask(self.server, "DELETE", f"acl/token/{token['AccessorID']}")

    def set_rules(self, rules):
        """Change the policy of the service's token."""
        (policy,) = self.lease["Policies"]
        ask(self.server, "PUT", f"acl/policy/{policy['ID']}", {"Name": policy["Name"], "Rules": rules})

    def statuses(self, path="service/db"):
        """For each instance in the catalog, the statuses of its checks other than C{serfHealth}."""
        rows = ask(self.server, "GET", f"health/{path}").json()
        return [sorted(check["Status"] for check in row["Checks"] if check["CheckID"] != "serfHealth") for row in rows]

    def use_older_servers(self):
        """Let the servers lack the method that reports only a status."""
        send = AntiEntropy._send

        def older(syncer, method, request, token):
            return (
                fail(UnknownMethod(method)) if method == "Health.ReportStatus" else send(syncer, method, request, token)
            )

        self.patch(AntiEntropy, "_send", older)

    def test_deleted(self):
        """
        After the token that registered a service is deleted, each new status and output of its check still reaches the
        catalog, and the service is not removed.
        """
        self.register(self.lease)
        self.delete(self.lease)
        for verb, status in (("fail", "critical"), ("warn", "warning"), ("fail", "critical"), ("pass", "passing")):
            self.put(f"check/{verb}/service:db?note={verb}")
            self.assertEqual(self.statuses(), [[status]])
            self.cluster.advance(35)
            (check,) = ask(self.server, "GET", "health/checks/db").json()
            self.assertEqual((check["Status"], check["Output"]), (status, verb))
        self.assertEqual(self.lines(REMOVED), [])

    @slow
    def test_olderServers(self):
        """
        With older servers, a service whose token is gone stays in the catalog while it passes, and leaves when it
        fails. It comes back with a new token.
        """
        self.use_older_servers()
        self.register(self.lease)
        self.delete(self.lease)
        self.cluster.advance(130)
        self.assertEqual(self.statuses(), [["passing"]])
        self.put("check/fail/service:db")
        self.assertEqual(self.statuses(), [])
        self.put("check/pass/service:db")
        self.cluster.advance(130)
        self.assertEqual((self.statuses(), len(self.lines(REMOVED))), ([], 1))
        self.assertLess(len(self.lines("blocked by ACLs")), 10)
        self.register(self.token(RULES))
        self.assertEqual(self.statuses(), [["passing"]])

    def test_expired(self):
        """A check whose TTL runs out after the service's token has expired becomes critical in the catalog."""
        end = datetime.fromtimestamp(BEGAN_UTC + self.cluster.clock.now + 70, UTC).isoformat()
        token = ask(self.server, "PUT", "acl/token", {"Policies": self.lease["Policies"], "ExpirationTime": end}).json()
        self.register(token, Check={**PASSING, "TTL": "80s"})
        self.assertEqual(self.statuses(), [["passing"]])
        self.cluster.advance(80)
        self.assertEqual(self.statuses(), [["critical"]])

    def test_checkNotInCatalog(self):
        """A service whose token is gone leaves the catalog if the catalog lacks the check that fails."""
        self.register(self.lease)
        self.delete(self.lease)
        self.put("check/register", {"Name": "new", "ServiceID": "db", **PASSING}, self.lease["SecretID"])
        self.put("check/warn/new")
        self.assertEqual(self.statuses(), [["passing"]])
        self.put("check/fail/new")
        self.assertEqual(self.statuses(), [])

    def test_narrowed(self):
        """
        With older servers, a failing service whose token has lost its permissions is removed from the catalog. Seconds
        after the permissions return, it is back with the current statuses of its checks.
        """
        self.use_older_servers()
        self.register(self.lease)
        self.put("check/register", {"Name": "other", "ServiceID": "db", **PASSING})
        self.set_rules("")
        self.put("check/fail/service:db")
        self.put("check/warn/other")
        self.assertEqual((self.statuses(), self.lines("Cannot update the catalog")), ([], []))
        self.set_rules(RULES)
        self.cluster.until(self.statuses, 3)
        self.assertEqual(self.statuses(), [["critical", "warning"]])

    def test_sidecar(self):
        """
        While a service's token has no permissions, its sidecar still fails and passes with it in the catalog.
        Maintenance mode removes both from the catalog, and both return when the permissions do.
        """
        alias = {"Name": "alias", "AliasService": "db"}
        self.register(self.lease, Connect={"SidecarService": {"Checks": [alias]}})
        self.assertEqual(self.statuses("connect/db"), [["passing"]])
        self.set_rules("")
        for verb, status in (("fail", "critical"), ("pass", "passing")):
            self.put(f"check/{verb}/service:db")
            self.assertEqual((self.statuses(), self.statuses("connect/db")), ([[status]], [[status]]))
        self.put("service/maintenance/db?enable=true", secret=self.lease["SecretID"])
        self.assertEqual((self.statuses(), self.statuses("connect/db")), ([], []))
        self.put("service/maintenance/db?enable=false")
        self.assertEqual((self.statuses(), self.statuses("connect/db")), ([], []))
        self.set_rules(RULES)
        self.cluster.advance(3)
        self.assertEqual((self.statuses(), self.statuses("connect/db")), ([["passing"]], [["passing"]]))

    def test_maintenance(self):
        """
        A service whose token was deleted is removed from the catalog when it enters maintenance mode. The request for
        that succeeds because the agent still has the token in its cache.
        """
        self.register(self.lease)
        self.delete(self.lease)
        self.put("service/maintenance/db?enable=true", secret=self.lease["SecretID"])
        self.assertEqual(self.statuses(), [])

    def test_checksWithOtherTokens(self):
        """A check of the service or of the node whose own token is gone still reports its results."""
        other = self.token(RULES + ' node "client1" { policy = "write" }')
        self.register(self.lease, Check=None)
        self.put("check/register", {"Name": "of-service", "ServiceID": "db", **PASSING}, other["SecretID"])
        self.put("check/register", {"Name": "of-node", **PASSING}, other["SecretID"])
        self.delete(other)
        for verb, status in (("fail", "critical"), ("pass", "passing")):
            self.put(f"check/{verb}/of-service")
            self.put(f"check/{verb}/of-node")
            self.assertEqual(self.statuses(), [[status, status]])

    def test_recoveryWithOtherTokens(self):
        """Checks of the service and of the node pass again although their own token has ended while they failed."""
        other = self.token(RULES + ' node "client1" { policy = "write" }')
        self.register(self.lease, Check=None)
        self.put("check/register", {"Name": "of-service", "ServiceID": "db", "TTL": "1h"}, other["SecretID"])
        self.put("check/register", {"Name": "of-node", "TTL": "1h"}, other["SecretID"])
        self.delete(other)
        self.put("check/pass/of-service")
        self.put("check/pass/of-node")
        self.assertEqual(self.statuses(), [["passing", "passing"]])

    def test_restart(self):
        """
        After a restart with a deleted service token, a passing check stays passing in the catalog despite its initial
        critical status. A real failure after another restart does reach the catalog.
        """
        rules = 'node "client1" { policy = "write" } service_prefix "" { policy = "read" }'
        check = {"tcp": f"{self.server.address}:8500", "interval": "10s"}
        service = {"name": "db", "token": self.lease["SecretID"], "check": check}
        self.start_client(rules, services=[service])
        self.cluster.advance(12)
        self.delete(self.lease)
        self.start_client(rules)
        self.cluster.advance(12)
        self.assertEqual(self.statuses(), [["passing"]])
        check["tcp"] = f"{self.server.address}:9"
        self.start_client(rules)
        self.cluster.advance(12)
        self.assertEqual(self.statuses(), [["critical"]])

    def test_noTokenWorks(self):
        """
        If neither the service's token nor the agent's may update a failing service, the log warns that it may look
        healthy.
        """
        self.register(self.lease)
        self.put("token/agent", {"Token": self.token("")["SecretID"]})
        self.delete(self.lease)
        self.put("check/fail/service:db")
        self.assertEqual(len(self.lines("A failing service may look healthy")), 1)
