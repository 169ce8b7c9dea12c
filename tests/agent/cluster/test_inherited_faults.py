"""Faults that Consul has, and rules of it that the program must point out."""

from tests import slow
from tests.agent.cluster.one_server import EXACT, HTTP, OneServerTestCase
from tests.features.doctor.faults import ACL, ROOT
from txconsul.testing import MemoryCluster

ROUTER = {"Kind": "service-router", "Name": "shop", "Routes": [{"Destination": {"Service": "billing"}}]}
ONE_PATH = {"Action": "allow", "HTTP": {"PathExact": "/status"}}


class IntentionTests(OneServerTestCase):
    def setUp(self):
        self.start()
        for source in ("web", "shop"):
            fields = {"SourceName": source, "DestinationName": "db", "Action": "allow", "Meta": {"of": source}}
            self.ask("POST", "/v1/connect/intentions", fields)

    def intentions(self):
        found = self.ask("GET", "/v1/connect/intentions").json()
        return {one["SourceName"]: (one["Action"], one.get("Meta") or None) for one in found}

    def test_writesKeepMetadata(self):
        """Creating, changing and deleting by name keep the metadata of the others, and the changed one's own."""
        self.ask("PUT", EXACT.format("new"), {"Action": "deny"})
        self.ask("PUT", EXACT.format("web"), {"Action": "deny"})
        self.assertEqual(self.intentions()["shop"], ("allow", {"of": "shop"}))
        for source in ("shop", "unknown"):
            self.ask("DELETE", EXACT.format(source))
        self.ask("PUT", EXACT.format("web"), {"Action": "allow", "Meta": {"of": "web"}})
        self.assertEqual(self.intentions(), {"new": ("deny", None), "web": ("allow", {"of": "web"})})

    @slow
    def test_onlyOneWithMetadata(self):
        """An intention keeps its metadata at a change by name also if no other has any."""
        self.ask("DELETE", EXACT.format("shop"))
        self.ask("PUT", EXACT.format("web"), {"Action": "deny"})
        self.assertEqual(self.intentions(), {"web": ("deny", {"of": "web"})})

    def test_permissionsWithOwnMetadata(self):
        """Permissions are refused if the write asks to keep metadata that could not be stored beside them."""
        self.ask("PUT", "/v1/config", {"Kind": "service-defaults", "Name": "db", "Protocol": "http"})
        self.ask("DELETE", EXACT.format("shop"))
        response = self.cluster.leader().ask(
            "PUT", EXACT.format("web"), {"Permissions": [ONE_PATH], "Meta": {"of": "web"}}
        )
        self.assertEqual((response.status, "their own metadata" in response.text), (400, True))

    def test_permissionsReplaceOwnMetadata(self):
        """Permissions can be written to the only intention with metadata, as in Consul."""
        self.ask("PUT", "/v1/config", {"Kind": "service-defaults", "Name": "db", "Protocol": "http"})
        self.ask("DELETE", EXACT.format("shop"))
        self.ask("PUT", EXACT.format("web"), {"Permissions": [ONE_PATH]})
        written = self.ask("GET", EXACT.format("web")).json()
        self.assertEqual((len(written["Permissions"]), written.get("Meta")), (1, None))

    def test_permissions(self):
        """Permissions cannot be stored beside metadata, and the error says what to do."""
        response = self.ask("PUT", EXACT.format("new"), {"Permissions": [ONE_PATH]}, 400)
        self.assertIn("one service-intentions entry", response.text)


class FirstWriteTests(OneServerTestCase):
    def test_firstIntention(self):
        """An intention that is sent before there is a leader waits for the leader's set-up."""
        cluster = MemoryCluster(1)
        self.addCleanup(cluster.stop)
        self.agent = cluster["server1"]
        self.agent.start()
        cluster.until(lambda: self.agent.agent is not None and self.agent.agent.listening.called)
        self.assertFalse(self.agent.agent.context.store.intentions.in_entries)
        self.ask("PUT", EXACT.format("web"), {"Action": "deny"})

    def test_bootstrapInAnyOrder(self):
        """Entries that need later ones are stored too."""
        redirect = {"Kind": "service-resolver", "Name": "a", "Redirect": {"Service": "b", "ServiceSubset": "v1"}}
        subsets = {"Kind": "service-resolver", "Name": "b", "Subsets": {"v1": {}}}
        self.start(config_entries={"bootstrap": [ROUTER, redirect, subsets, HTTP]})
        self.cluster.advance(1)
        for path in ("service-router/shop", "service-resolver/a"):
            self.ask("GET", f"/v1/config/{path}")


class WarningTests(OneServerTestCase):
    def test_missingProtocol(self):
        """The error names the entry without a protocol, and what needs HTTP."""
        self.start()
        listeners = [{"Port": 80, "Protocol": "http", "Services": [{"Name": "web"}]}]
        for entry in (HTTP, ROUTER, {"Kind": "ingress-gateway", "Name": "edge", "Listeners": listeners}):
            self.ask("PUT", "/v1/config", entry)
        for name, need in (("shop", ""), ("web", ', which the ingress-gateway "edge" needs')):
            error = self.ask("PUT", "/v1/config", {"Kind": "service-defaults", "Name": name}, 500).text
            self.assertIn(f'The service-defaults of "{name}" have no Protocol', error)
            self.assertIn(f'Add Protocol = "http"{need}', error)

    def test_hiddenResults(self):
        """Commands that list say that results are hidden, and keep their status. With all permissions they do not."""
        self.start(acl=ACL)
        self.ask("PUT", "/v1/kv/a", 1)
        secret = self.ask("PUT", "/v1/acl/token", {}).json()["SecretID"]
        for words in (("kv", "export"), ("catalog", "nodes"), ("catalog", "services"), ("kv", "get", "-recurse")):
            whole, part = (self.command(*words, f"-token={token}") for token in (ROOT, secret))
            self.assertEqual((whole.err, part.status, "results are hidden" in part.err), ("", 0, True), words)


@slow
class TagTests(OneServerTestCase):
    def setUp(self):
        self.start(clients=1)
        self.server = self.cluster["server1"]
        self.register("standby")
        self.cluster.advance(5)

    def register(self, tag):
        self.ask("PUT", "/v1/agent/service/register", {"Name": "db", "Tags": [tag], "EnableTagOverride": True})

    def assert_tags(self, tag):
        self.cluster.advance(200)
        in_catalog = self.ask("GET", "/v1/catalog/service/db").json()[0]["ServiceTags"]
        self.assertEqual((in_catalog, self.ask("GET", "/v1/agent/service/db").json()["Tags"]), ([tag], [tag]))

    def test_outage(self):
        """
        With C{EnableTagOverride}, tags that are registered while the server is down reach the catalog later. After
        that, a write to the catalog overrides them, also at the agent.
        """
        self.server.kill()
        self.register("primary")
        self.cluster.advance(20)
        self.server.start()
        self.assert_tags("primary")
        (row,) = self.ask("GET", "/v1/health/service/db").json()
        service = {**row["Service"], "Tags": ["overridden"]}
        self.ask("PUT", "/v1/catalog/register", {"Node": "client1", "SkipNodeUpdate": True, "Service": service})
        self.assert_tags("overridden")
