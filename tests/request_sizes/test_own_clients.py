"""Each route declares its limit, and takes the largest body that txconsul's own clients make for it."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.request_sizes.measuring import Agents
from txconsul.api.http import large_bodies
from txconsul.api.http.acl.queries import AUTHORIZATIONS_MAX
from txconsul.api.http.route_table import ROUTES_WITH_ACL
from txconsul.cli.commands.acl import token_use
from txconsul.cli.commands.calls.rehearsed_entries import in_requests
from txconsul.client.mesh import call_counter
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.records.codec import json
from txconsul.records.mesh.call_constants import CALLS_MAX, COUNT_MAX, PATH, REPORT_PATH
from txconsul.records.mesh.calls import ProgramCallsRequest
from txconsul.records.mesh.subscriptions import PATH as SUBSCRIBE_PATH
from txconsul.records.mesh.subscriptions import SUBSCRIPTIONS_MAX


class DeclarationTests(SynchronousTestCase):
    def test_allRoutes(self):
        """Each route for PUT or POST has a rule, and each rule a route. The paths below a prefix of keys are keys."""
        paths = {route.path for route in ROUTES_WITH_ACL if route.methods.keys() & {"PUT", "POST"}}
        keys = {path for path in paths if path.startswith(b"/v1/txconsul/kv/")} - {b"/v1/txconsul/kv/"}
        self.assertEqual(paths - keys, large_bodies.RULES.keys())

    def test_reportsAreSmall(self):
        """A program's report is small, however many callers wait, and whatever their names are."""
        for name in "", "a" * 63, "&" * 5000:
            counts = [((ServiceID("a.consul", "dc1", f"{name}{n}"), False), COUNT_MAX) for n in range(CALLS_MAX)]
            calls = tuple(call_counter._first_calls(counts).values())
            body = json.encode(ProgramCallsRequest(service="a" * 1000, id="a" * 1000, calls=calls))
            self.assertTrue(calls and len(body) <= large_bodies.SMALL_BYTES_MAX and json.fits(body, large_bodies.SMALL))


@slow
class LargestBodyTests(SynchronousTestCase):
    """Requests go to a client agent, with the weakest token that their sender has."""

    def setUp(self):
        self.agents = Agents(lambda: 0.0)
        self.addCleanup(self.agents.close)

    def send(self, path, body, token):
        return self.agents.client.ask("POST", path, body, {"X-Consul-Token": self.agents.tokens[token]})

    def assertTaken(self, path, body, token):
        response = self.send(path, body, token)
        self.assertEqual(response.status, 200, response.text[:300])

    def test_report(self):
        """A program of 0.17 reports so many callers at once."""
        call = {"CallerURI": "spiffe://" + "a" * 1000, "Allowed": True, "Count": COUNT_MAX}
        self.assertTaken(REPORT_PATH, {"Service": "web", "Calls": [call] * CALLS_MAX}, "service")

    def test_subscriptions(self):
        """A program's subscriptions may all have a long filter. They are decoded, which finds their wrong kind."""
        fields = {"Name": "a" * 63, "Datacenter": "dc1", "Tag": "v1", "Near": "_agent", "Digest": "a" * 32}
        one = {"Kind": "wrong", "Filter": "a" * 1000, "WithWarnings": True, **fields}
        subscriptions = [{"Kind": "leaf", "Name": "web"}, *[one] * (SUBSCRIPTIONS_MAX - 1)]
        self.assertIn("is unknown", self.send(SUBSCRIBE_PATH, {"Subscriptions": subscriptions}, "service").text)

    def test_rehearsalOfReader(self):
        """The fullest request of a rehearsal needs no permission to write, also with the densest entries."""
        permissions = [{"Action": "deny", "HTTP": {"Header": [{"Name": "a", "Present": True}]}}]
        for source in {"Action": "deny"}, {"Permissions": permissions}:
            for count in 0, 1, 30:
                sources = [{"Name": f"{number}", **source} for number in range(count)]
                entries = [{"Name": f"{number}"} | ({"Sources": sources} if count else {}) for number in range(700)]
                self.assertTaken(PATH, {"Entries": in_requests(entries)[0].entries}, "none")

    def test_rehearsalOfWriter(self):
        """A token that may write a large entry may rehearse it."""
        sources = [{"Name": f"s{number}", "Action": "allow"} for number in range(6000)]
        self.assertTaken(PATH, {"Entries": [{"Name": "web-large", "Sources": sources}]}, "limited")

    def test_questionsAboutTokens(self):
        """The commands and the web UI ask for so many permissions and tokens at once."""
        questions = [{"Resource": "key", "Access": "write", "Segment": "a" * 1000}] * AUTHORIZATIONS_MAX
        for path in "/v1/internal/acl/authorize", "/v1/txconsul/acl/authorize-any":
            self.assertTaken(path, questions, "none")
        ids = [f"{number:08}-0000-0000-0000-000000000000" for number in range(token_use._PAGE)]
        self.assertTaken("/v1/txconsul/acl/token-use", {"AccessorIDs": ids}, "limited")
