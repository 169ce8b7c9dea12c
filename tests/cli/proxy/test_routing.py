"""The built-in proxy follows resolvers and splitters."""

from collections import Counter

from tests import slow
from tests.cli.proxy.callers import CallersTestCase
from txconsul.cli.proxy.settings import BuiltinProxySettings, UpstreamPort
from txconsul.client.mesh.data_plane import UNUSED_SECONDS
from txconsul.records.mesh.subscriptions import PATH

V1, V2, STANDBY = 81, 82, 83
SUBSETS = {name: {"Filter": f"Service.ID == {name}"} for name in ("v1", "v2")}
FLAGS = BuiltinProxySettings("web", None, (UpstreamPort("db", 9000),))


@slow
class RoutingTests(CallersTestCase):
    def begin(self, **configuration):
        self.start(**configuration)
        self.run_instance("db", V1, ID="v1")
        self.run_instance("db", V2, ID="v2")
        self.run_instance("standby", STANDBY)

    def route(self, kind, **fields):
        self.write(f"service-{kind}", "db", **fields)
        self.cluster.advance(1)

    def test_splitter(self):
        """Each connection gets a split by the weights."""
        self.begin()
        host = self.run_proxy(1, settings=FLAGS)
        self.write("proxy-defaults", "global", Config={"protocol": "http"})
        self.route("resolver", Subsets=SUBSETS)
        self.route("splitter", Splits=[{"Weight": 80, "ServiceSubset": "v2"}, {"Weight": 20, "Service": "standby"}])
        self.assertEqual([port for port, _ in Counter(self.visit([host] * 30)).most_common()], [V2, STANDBY])

    def test_failover(self):
        """Connections go to the failover's target only while the subset has no instance."""
        self.begin()
        self.route("resolver", Subsets=SUBSETS, DefaultSubset="v1", Failover={"*": {"Service": "standby"}})
        host = self.run_proxy(1, settings=FLAGS)
        self.assertEqual(self.visit([host]), [V1])
        self.ask("PUT", "catalog/deregister", {"Node": "db", "ServiceID": "v1"})
        self.cluster.advance(1)
        self.assertEqual(self.visit([host]), [STANDBY])

    def test_agentWithoutStreams(self):
        """At an agent without streams, such as Consul's, a new redirect applies too."""
        self.begin(http_config={"block_endpoints": [PATH]})
        self.route("resolver", Subsets=SUBSETS, DefaultSubset="v2")
        host = self.run_proxy(1, settings=FLAGS)
        self.assertEqual(self.visit([host]), [V2])
        self.route("resolver", Redirect={"Service": "standby"})
        self.assertEqual(self.visit([host]), [STANDBY])

    @slow
    def test_agentIsAway(self):
        """An idle proxy keeps the instances of a new redirect's target, and reaches them without its agent."""
        self.begin()
        host = self.run_proxy(1, settings=FLAGS)
        self.route("resolver", Redirect={"Service": "standby"})
        self.cluster.advance(UNUSED_SECONDS + 60)
        self.cluster["client1"].kill()
        self.assertEqual(self.visit([host]), [STANDBY])
