"""C{dns_config.use_cache}: names answered from what the agent keeps."""

from random import Random
from socket import inet_ntoa

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.dns.asking import CachedAsking, question
from txconsul.api.dns.message import NXDOMAIN, decode
from txconsul.basics.caching.entry import FetchLimits
from txconsul.errors import NoLeader, PermissionDenied
from txconsul.records.catalog.prepared_queries import PreparedQuery, PreparedQueryRequest, ServiceQuery


class NearClientTests(SynchronousTestCase):
    """A prepared query with C{Near = "_ip"}."""

    def setUp(self) -> None:
        self.asking = asking = CachedAsking()
        self.clients = [f"10.0.0.{number}" for number in (1, 2, 3)]
        for number, address in enumerate(self.clients):
            asking.service(f"n{number}", address, "web")
        for name, near in (("near", "_ip"), ("plain", "")):
            query = PreparedQuery(name=name, service=ServiceQuery(service="web", near=near))
            asking.served.call("PreparedQuery.Apply", PreparedQueryRequest(op="create", query=query))

    def addresses(self, client: str, name: str = "near", seconds: float = 0.0) -> list[str]:
        """Return the addresses that a client gets within some seconds."""
        response = maybeDeferred(self.asking.server.respond, question(f"{name}.query.consul"), True, client)
        self.asking.cached.clock.advance(seconds)
        return [inet_ntoa(record.data[0]) for record in decode(self.successResultOf(response)).answer]

    def test_sorted(self) -> None:
        """Each client gets its own node first, with one fetch for each and one for all."""
        self.assertEqual([self.addresses(client)[0] for client in self.clients * 3], self.clients * 3)
        self.assertEqual(len(self.asking.cached.counting.asked), 4)

    def test_otherQueries(self) -> None:
        """Other queries have one entry for all clients."""
        for client in self.clients:
            self.addresses(client, "plain")
        self.assertEqual(len(self.asking.cached.cache), 1)

    def test_outage(self) -> None:
        """Without servers, a known client keeps its order, and a new one gets the shared result."""
        before = [self.addresses(client) for client in self.clients]
        self.asking.cached.counting.error = NoLeader()
        self.asking.cached.clock.advance(60)
        self.assertEqual([self.addresses(client, seconds=0.5) for client in self.clients], before)
        self.assertCountEqual(self.addresses("10.0.0.7", seconds=0.5), self.clients)

    def test_silentServers(self) -> None:
        """A client waits a second for its order, and not at all after it has waited for the shared result in vain."""
        self.addresses("10.0.0.1")
        self.patch(self.asking.cached.counting, "call", lambda *arguments: Deferred())
        self.assertCountEqual(self.addresses("10.0.0.2", seconds=1), self.clients)
        self.asking.cached.clock.advance(60)
        self.assertCountEqual(self.addresses("10.0.0.3", seconds=0.5), self.clients)

    def test_newerSharedResult(self) -> None:
        """In an outage, a client does not get an instance that the agent knows to be gone."""
        self.addresses("10.0.0.1")
        self.asking.deregister("n0")
        self.asking.cached.clock.advance(60)
        self.addresses("10.0.0.2")
        self.asking.cached.counting.error = NoLeader()
        self.assertCountEqual(self.addresses("10.0.0.1", seconds=1), self.clients[1:])

    def test_refused(self) -> None:
        """
        If a client's own read is refused for lack of permission, it gets no addresses, and not the result shared by
        all.
        """
        self.addresses("10.0.0.1")
        self.asking.cached.counting.error = PermissionDenied()
        self.assertEqual(self.addresses("10.0.0.2"), [])


class CachedTests(SynchronousTestCase):
    """Services and nodes."""

    def test_follows(self) -> None:
        """
        Cached responses show each registration and deregistration at once, and use only one entry of the agent's cache.
        """
        asking = CachedAsking()
        self.assertEqual(asking.ask("web.service.consul").rcode, NXDOMAIN)
        asking.cached.turn()
        for number in range(1, 4):
            asking.service(f"n{number}", f"10.0.0.{number}", "web")
            for _ in range(40):
                self.assertEqual(len(asking.ask("web.service.consul").answer), number)
            asking.cached.turn()
        asking.deregister("n1")
        self.assertEqual(len(asking.ask("web.service.consul").answer), 2)
        self.assertEqual(len(asking.cached.cache), 1)

    def test_nodes(self) -> None:
        """A cached NXDOMAIN for a node ends as soon as that node is registered."""
        asking = CachedAsking()
        self.assertEqual(asking.ask("n1.node.consul").rcode, NXDOMAIN)
        asking.cached.turn()
        asking.register("n1", "10.0.0.1")
        self.assertEqual(asking.answers("n1.node.consul"), ["n1.node.consul. 0 A 10.0.0.1"])

    def test_oneQuestionManyTypes(self) -> None:
        """All types of a name use one cached answer."""
        asking = CachedAsking()
        asking.service("n1", "10.0.0.1", "web")
        for kind in ("A", "SRV", "TXT", "ANY"):
            asking.ask("web.service.consul", kind)
        health = [one for one in asking.cached.counting.asked if one[0] == "Health.ServiceNodes"]
        self.assertEqual(len([one for one in health if not one[1]]), 1)

    def test_withoutServers(self) -> None:
        """The agent's cache answers while no server can be reached, as long as its entries are used."""
        asking = CachedAsking()
        asking.service("n1", "10.0.0.1", "web")
        asking.ask("web.service.consul")
        asking.cached.counting.error = NoLeader()
        for _ in range(24 * 6):
            asking.served.clock.pump([60.0] * 10)
            self.assertEqual(len(asking.ask("web.service.consul").answer), 1)

    def test_fetchedSeldom(self) -> None:
        """If fetches are rate-limited, a new instance appears in the answer only after the next fetch."""
        asking = CachedAsking(FetchLimits(0.1, 1))
        asking.service("n1", "10.0.0.1", "web")
        for _ in range(40):
            asking.ask("web.service.consul")
        asking.service("n2", "10.0.0.2", "web")
        self.assertEqual(len(asking.ask("web.service.consul").answer), 1)
        asking.served.clock.advance(10)
        asking.cached.turn()
        self.assertEqual(len(asking.ask("web.service.consul").answer), 2)

    def test_keptAsBytes(self) -> None:
        """A repeated question is answered from the encoded answers, without the agent's cache."""
        asking = CachedAsking()
        asking.service("n1", "10.0.0.1", "web")
        for _ in range(3):
            asking.ask("web.service.consul")
        hits = asking.cached.cache.counts["hit", "health-services"]
        self.assertEqual(len(decode(asking.send(question("web.service.consul"))[0]).answer), 1)
        self.assertEqual(asking.cached.cache.counts["hit", "health-services"], hits)

    def test_queries(self) -> None:
        """
        The cached result of a prepared query is used until it is older than C{cache_max_age}. An unknown query is
        NXDOMAIN.
        """
        asking = CachedAsking(cache_max_age=10.0)
        asking.service("n1", "10.0.0.1", "web")
        query = PreparedQuery(name="q", service=ServiceQuery(service="web"))
        asking.served.call("PreparedQuery.Apply", PreparedQueryRequest(op="create", query=query))
        self.assertEqual(len(asking.ask("q.query.consul").answer), 1)
        asking.service("n2", "10.0.0.2", "web")
        self.assertEqual(len(asking.ask("q.query.consul").answer), 1)
        self.assertEqual(asking.server.cache.watched(), 0)
        asking.cached.clock.advance(11)
        self.assertEqual(len(asking.ask("q.query.consul").answer), 2)
        # all clients share one answer, whatever their addresses
        self.assertEqual(len(asking.cached.cache), 1)
        self.assertEqual(asking.ask("none.query.consul").rcode, NXDOMAIN)

    @slow
    def test_anySequence(self) -> None:
        """
        After any changes, failures and expirations, responses are up to date while servers can be reached, and encoded
        answers are dropped in time.
        """
        for seed in range(20):
            rng = Random(seed)
            asking = CachedAsking()
            there: set[int] = set()
            for _ in range(80):
                number = rng.randrange(1, 4)
                if rng.random() < 0.3:
                    asking.service(f"n{number}", f"10.0.0.{number}", "web")
                    there.add(number)
                elif rng.random() < 0.2:
                    asking.deregister(f"n{number}")
                    there.discard(number)
                asking.cached.counting.error = NoLeader() if rng.random() < 0.1 else None
                asking.served.clock.advance(rng.choice([0, 1, 700]))
                asking.cached.counting.error = None
                asking.served.clock.pump([1.0] * 40)
                for _ in range(rng.choice([0, 1, 20])):
                    found = {text.rpartition(".")[2] for text in asking.answers("web.service.consul")}
                    self.assertEqual(found, {str(one) for one in there}, seed)
