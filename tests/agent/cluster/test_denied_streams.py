"""No stream outlives its token."""

import gc

from http_reference.operations import OPERATIONS
from tests import slow
from tests.agent.cluster.token_streams import RULES, SUBSCRIPTIONS, TokenTestCase
from txconsul.api.methods.agent.permitted_stream import PermittedStream

MONITOR, METRICS = "GET /v1/agent/monitor", "GET /v1/agent/metrics/stream"
EVENTS, MESH = "GET /v1/txconsul/kv/events", "POST /v1/txconsul/mesh/subscribe"
#: Each route whose response goes on, with the body of its request.
STREAMS = {MONITOR: "", METRICS: "", EVENTS: "", MESH: SUBSCRIPTIONS}
#: Longer than the agents cache a token or a policy, and than a stream of events is silent.
SECONDS = 40


class _StreamTestCase(TokenTestCase):
    """The tokens C{old} and C{new} may also read agents. C{old} is the default token."""

    def setUp(self):
        super().setUp()
        self.policy = self.ask("GET", "acl/policy/name/all").json()
        self.set_rules(RULES + ' agent_prefix "" { policy = "read" }')
        self.cluster.advance(SECONDS)

    def set_rules(self, rules):
        self.ask("PUT", f"acl/policy/{self.policy['ID']}", {"Name": "all", "Rules": rules})

    def open_all(self, token=None, routes=(MONITOR, METRICS)):
        query = f"?token={token['SecretID']}" if token else ""
        return {route: self.open(route + query, STREAMS[route]) for route in routes}

    def still_open(self, streams, seconds=SECONDS):
        self.cluster.advance(seconds)
        return [route for route, stream in streams.items() if stream.is_open]


@slow
class ClientTests(_StreamTestCase):
    """Streams at a client agent."""

    def test_everyRoute(self):
        """The table has each route that the reference describes with the media type of a stream."""
        usages = [usage for page in OPERATIONS.values() for usage in page]
        types = ("*/*", "application/x-ndjson", "text/event-stream")
        streaming = {usage.request for usage in usages if any(repr(kind) in repr(usage.returns) for kind in types)}
        self.assertEqual(
            streaming - {"GET internal/ui/metrics-proxy/{path}"}, {one.replace("/v1/", "") for one in STREAMS}
        )

    def test_deleted(self):
        """A deleted token ends its streams; that of the mesh withdraws its values instead. Other streams go on."""
        denied, valid = self.open_all(self.old, STREAMS), self.open_all(self.new, STREAMS)
        self.delete_old()
        self.assertEqual((self.still_open(denied), self.still_open(valid, 0)), ([MESH], [*STREAMS]))
        self.assertEqual(denied[MESH].text.count('"Withdrawn":true'), denied[MESH].text.count('"Value"'))

    def test_reason(self):
        """The last line of the log says why it ends."""
        streams = self.open_all(self.old)
        self.delete_old()
        self.still_open(streams)
        self.assertIn("its token is denied: error=ACL not found", streams[MONITOR].text.splitlines()[-1])

    def test_lostPermission(self):
        """The log and the metrics end when the token's policy no longer allows them."""
        streams = self.open_all(self.old)
        self.set_rules(RULES)
        self.assertEqual(self.still_open(streams), [])

    def test_expired(self):
        """The log and the metrics end when their token expires."""
        token = self.ask("PUT", "acl/token", {"Policies": [{"Name": "all"}], "ExpirationTTL": "1m"}).json()
        streams = self.open_all(token)
        self.assertEqual((self.still_open(streams), self.still_open(streams, 20)), ([MONITOR, METRICS], []))

    def test_defaultToken(self):
        """Without a token, the log and the metrics go on with a new default token, and end when there is none."""
        streams = self.open_all()
        self.set_default(self.new["SecretID"])
        self.delete_old()
        self.assertEqual(self.still_open(streams), [MONITOR, METRICS])
        self.set_default("")
        self.assertEqual(self.still_open(streams), [])

    def test_freed(self):
        """A stream is freed without the garbage collector when its client disconnects, or its token is deleted."""
        gc.collect()
        if gc.isenabled():
            gc.disable()
            self.addCleanup(gc.enable)
        before = sum(type(one) is PermittedStream for one in gc.get_objects())
        streams = self.open_all(self.old)
        streams[MONITOR].transport.loseConnection()
        self.delete_old()
        self.still_open(streams)
        self.assertEqual(sum(type(one) is PermittedStream for one in gc.get_objects()), before)


class ServerTests(ClientTests):
    """Streams at a server."""

    name = "server1"


@slow
class OutageTests(_StreamTestCase):
    """A client agent that denies every request while it reaches no server."""

    down_policy = "deny"

    def test_outage(self):
        """The log and the metrics go on in an outage, and end after it if their token was deleted meanwhile."""
        streams = self.open_all(self.old)
        self.cluster.part(["server1"], ["client1"])
        self.delete_old()
        self.assertEqual(self.still_open(streams, 120), [MONITOR, METRICS])
        self.assertEqual(self.agent.ask("GET", "/v1/agent/self").status, 403)
        self.cluster.mend()
        self.assertEqual(self.still_open(streams, 120), [])
