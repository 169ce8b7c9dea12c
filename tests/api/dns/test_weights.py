"""C{dns_config.use_weights}: the addresses of a service are drawn by the weights of its instances."""

from collections import Counter
from itertools import permutations, product
from random import Random

from msgspec.structs import replace
from twisted.internet.defer import succeed
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.cluster.secured import ask
from tests.agent.stored.restarting import RestartingTestCase
from tests.api.dns.asking import Asking, CachedAsking, question, responses, show
from tests.counting import LineCounter, at_most_lines
from txconsul.api.dns import weights
from txconsul.api.dns.message import decode
from txconsul.api.dns.settings import DNSSettings
from txconsul.api.dns.weights import WeightedItems
from txconsul.basics.sized_cache import Budget
from txconsul.door.read_responses import ReadResponse, View
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.prepared_queries import PreparedQuery, PreparedQueryRequest, ServiceQuery
from txconsul.records.catalog.services import NodeService, ServiceAddress, Weights

WEB = "web.service.consul"
ONE = {"use_weights": True, "a_record_limit": 1}
MAIN, CANARY = "10.0.0.1", "10.0.0.2"


def add(asking, node, host, passing, warning=1, **more):
    """Register an instance of C{web}."""
    asking.service(node, host, "web", weights=Weights(passing=passing, warning=warning), **more)


def with_canary(asking, hosts=(MAIN, CANARY), **more):
    """Register two instances with the weights 95 and 5."""
    add(asking, "main", hosts[0], 95, **more)
    add(asking, "canary", hosts[1], 5, **more)
    return asking


def data_of(records):
    """Return the address or target of each record."""
    return [show(record).split()[-1] for record in records]


def instance(address, weight, **more):
    """Return an instance of C{web} as a read has it."""
    service = NodeService(service="web", weights=Weights(passing=weight), **more)
    return CheckServiceNode(node=Node(node=address, address=address), service=service)


def reading(instances, is_remote=False, **settings):
    """Return a DNS server whose reads all have one result."""
    asking = Asking(**settings)
    result = ReadResponse(1, instances, view=View(instances, lambda view, size: None, Budget()))
    asking.served.door.call = lambda *_: succeed(result) if is_remote else result
    return asking


class WeightedItemsTests(SynchronousTestCase):
    def test_orders(self):
        """Each item is drawn by its weight among those that are left."""
        given, items, random = {"a": 9, "b": 16, "c": 5, "d": 1}, WeightedItems(), Random(1).random
        for item, weight in given.items():
            items.add(item, weight)
        counts = Counter(tuple(items.choose(2, random)) for _ in range(10_000))
        self.assertEqual(set(counts), set(permutations(given, 2)))
        for (first, second), count in counts.items():
            wanted = given[first] / 31 * given[second] / (31 - given[first])
            self.assertApproximates(count / 10_000, wanted, 0.015)

    def test_unequal(self):
        """Light items beside a very heavy one take no longer to draw."""
        items = WeightedItems()
        for item, weight in enumerate((65535 * 20_000, 1, 1)):
            items.add(item, weight)
        with at_most_lines(150):
            self.assertCountEqual(items.choose(5, Random(1).random), range(3))


@slow
class ShareTests(SynchronousTestCase):
    def assertShare(self, asking, data, percent, name=WEB, kind="A", answers=1000, **more):
        """Assert how often the first record has this data: within 1.5 points for 10,000 answers, else within 4."""
        firsts = Counter(data_of(asking.ask(name, kind, **more).answer)[0] for _ in range(answers))
        self.assertApproximates(100 * firsts[data] / answers, percent, 1.5 if answers >= 10_000 else 4)

    @slow
    def test_canary(self):
        """Of 10,000 answers, an instance with weight 5 beside 95 gets 5 %, for each type and transport."""
        six = ("2001:db8::1", "2001:db8::2"), "20010db8" + "0" * 23 + "2"
        for kind, (hosts, canary) in (("A", ((MAIN, CANARY), CANARY)), ("AAAA", six), ("ANY", six)):
            for udp in (True, False):
                self.assertShare(with_canary(Asking(**ONE), hosts), canary, 5, WEB, kind, 10_000, udp=udp)

    def test_off(self):
        """Without C{use_weights}, instances with the weights 95 and 5 are each returned half of the time."""
        self.assertShare(with_canary(Asking(a_record_limit=1)), CANARY, 50)

    def test_warning(self):
        """An instance in warning has its warning weight."""
        asking = Asking(**ONE)
        add(asking, "main", MAIN, 30)
        add(asking, "canary", CANARY, 90, 10, status="warning")
        self.assertShare(asking, CANARY, 25)

    def test_sharedAddress(self):
        """The weights of instances at one address add up."""
        asking = with_canary(Asking(**ONE))
        add(asking, "third", CANARY, 90)
        self.assertShare(asking, CANARY, 50)

    def test_hostNames(self):
        """The target of a CNAME record is drawn by weight."""
        self.assertShare(with_canary(Asking(**ONE), ("main.example", "canary.example")), "canary.example.", 5)

    def test_throughAlias(self):
        """The weights hold for a service that is the target of a CNAME record."""
        asking = with_canary(Asking(**ONE))
        asking.service("other", WEB, "shop")
        lasts = Counter(data_of(asking.ask("shop.service.consul").answer)[-1] for _ in range(1000))
        self.assertIn(lasts[CANARY], range(30, 70))

    def test_notRepeated(self):
        """Each response is drawn anew, also if it is made from records: all of 40 instances soon get one."""
        for kind, host in (("A", "10.0.0.{}"), ("ANY", "10.0.0.{}"), ("A", "host{}.example")):
            asking = Asking(**ONE)
            for number in range(40):
                add(asking, f"n{number}", host.format(number), 3)
            self.assertEqual(len({asking.answers(WEB, kind)[0] for _ in range(400)}), 40)

    def test_lookups(self):
        """The weights hold for each kind of lookup that returns instances."""
        for name in ("v1.web.service", "web.connect", "web.ingress", "web.service.east.peer", "web.service.dc2"):
            asking = reading([instance(MAIN, 95), instance(CANARY, 5)], is_remote="dc2" in name, **ONE)
            self.assertShare(asking, CANARY, 5, f"{name}.consul", answers=400)

    def test_translated(self):
        """Instances of another datacenter add up at their WAN address."""
        wan = {"wan": ServiceAddress(address="192.0.2.1")}
        instances = [instance(MAIN, 10, tagged_addresses=wan), instance(CANARY, 15, tagged_addresses=wan)]
        asking = reading([*instances, instance("10.0.0.3", 75)], is_remote=True, translate_wan_addrs=True, **ONE)
        self.assertShare(asking, "192.0.2.1", 25, "web.service.dc2.consul")

    def test_agentCache(self):
        """The weights hold with C{use_cache}."""
        for kind in ("A", "ANY"):
            self.assertShare(with_canary(CachedAsking(**ONE)), CANARY, 5, kind=kind)

    def test_changedWeight(self):
        """A new weight counts at once."""
        for kind in ("A", "ANY"):
            asking = with_canary(Asking(**ONE))
            asking.ask(WEB, kind)
            add(asking, "canary", CANARY, 285)
            self.assertShare(asking, CANARY, 75, kind=kind)

    def test_reload(self):
        """
        A reload that turns C{use_weights} on or off changes the share of the lighter instance between 5 and 50 percent.
        """
        asking, settings = with_canary(Asking()), DNSSettings(datacenter="dc1", a_record_limit=1)
        for use_weights, percent in ((False, 50), (True, 5), (False, 50)):
            asking.server.change(replace(settings, use_weights=use_weights))
            self.assertShare(asking, CANARY, percent)

    def test_preparedQuery(self):
        """A prepared query ignores weights."""
        asking = with_canary(Asking(**ONE))
        query = PreparedQuery(name="q", service=ServiceQuery(service="web"))
        asking.served.call("PreparedQuery.Apply", PreparedQueryRequest(op="create", query=query))
        firsts = Counter()
        for _ in range(200):
            asking.server.forget()
            firsts.update(data_of(asking.ask("q.query.consul").answer))
        self.assertIn(firsts[CANARY], range(75, 125))


class ZeroTests(SynchronousTestCase):
    """An instance in warning has the weight 0."""

    def setUp(self):
        self.asking = Asking(use_weights=True)
        add(self.asking, "canary", CANARY, 5, 0, status="warning")

    def found(self, kind="A"):
        return sorted(data_of(self.asking.ask(WEB, kind).answer))

    def test_leftOut(self):
        """An instance with weight 0 is left out, although the answer has room."""
        add(self.asking, "main", MAIN, 1)
        self.assertEqual((self.found(), self.found("ANY")), ([MAIN], [MAIN]))

    def test_all(self):
        """An instance with weight 0 stays if all others have weight 0 too, or are critical."""
        add(self.asking, "main", MAIN, 1, 0, status="warning")
        add(self.asking, "third", "10.0.0.3", 1, status="critical")
        self.assertEqual(self.found(), [MAIN, CANARY])

    def test_otherFamily(self):
        """An instance with weight 0 stays if the others cannot answer the query type."""
        add(self.asking, "main", "2001:db8::1", 1)
        self.assertEqual(self.found(), [CANARY])

    def test_hostName(self):
        """An instance with weight 0 is left out if another one has a positive weight and a host name as its address."""
        add(self.asking, "main", "main.example", 1)
        self.assertEqual(self.found(), ["main.example."])

    def test_srv(self):
        """An instance with weight 0 keeps its SRV record."""
        add(self.asking, "main", MAIN, 1)
        self.assertEqual(len(self.found("SRV")), 2)


class SizeTests(SynchronousTestCase):
    def test_truncation(self):
        """Responses have the same header and size as without weights, and no address twice."""
        instances = [instance(f"10.0.0.{number}", 1 + number**2) for number in range(100)]
        for settings in ({}, {"a_record_limit": 2}, {"udp_answer_limit": 1}, {"disable_compression": True}):
            plain, weighted = (reading(instances, enable_truncate=True, use_weights=on, **settings) for on in (0, 1))
            for kind in ("A", "AAAA", "ANY"):
                for size, udp in ((None, True), (1232, True), (None, False)):
                    plain.ask(WEB, kind, size, udp)
                    answer = weighted.ask(WEB, kind, size, udp).answer
                    self.assertEqual((weighted.bytes[:12], len(weighted.bytes)), (plain.bytes[:12], len(plain.bytes)))
                    self.assertEqual(len(set(answer)), len(answer))


class ManyInstancesTests(SynchronousTestCase):
    def serving(self, count, host="10.0.{}.{}"):
        """Return a server for many instances that takes one step in each turn."""
        asking = reading([instance(host.format(*divmod(n, 256)), 1 + n % 1000) for n in range(count)], **ONE)
        asking.server._weigher._slicer._slice_seconds = 0.0
        asking.server._weigher._slicer._gap_seconds = 0.001
        return asking

    def wait(self, asking, sent, turn_lines=40_000):
        """Run turns of limited work until a response is sent."""
        for _ in range(100):
            with at_most_lines(turn_lines):
                asking.served.clock.advance(0.001)
        self.assertEqual(len(decode(*sent).answer), 1)

    @slow
    def test_work(self):
        """20,000 instances are weighed in short turns, and then an answer takes little work."""
        for kind, host in (("A", "10.0.{}.{}"), ("ANY", "10.0.{}.{}"), ("A", "h{}-{}.example")):
            asking = self.serving(20_000, host)
            with at_most_lines(2000):
                sent = asking.send(question(WEB, kind))
            self.wait(asking, sent)
            for _ in range(20):
                with at_most_lines(1000):
                    asking.ask(WEB, kind)

    def test_shared(self):
        """Queries that come while the instances are weighed do not weigh them again."""
        lines = []
        for queries in (1, 10):
            asking, counter = self.serving(2 * weights.STEP_INSTANCES), LineCounter()
            with counter.counting():
                sent = [asking.send(question(WEB)) for _ in range(queries)]
                asking.served.clock.pump([0.001] * 100)
            self.assertTrue(all(sent))
            lines.append(counter.lines)
        self.assertLess(lines[1], 1.5 * lines[0])

    def test_withoutView(self):
        """A query gets its answer even if the weighted hosts cannot be cached with the result of the read."""
        self.patch(weights, "STEP_INSTANCES", 1)
        asking = self.serving(0)
        asking.served.door.call = lambda *_: ReadResponse(1, [instance(MAIN, 95), instance(CANARY, 5)])
        self.wait(asking, asking.send(question(WEB)))

    def test_changedMeanwhile(self):
        """An instance that is removed while the instances are weighed is in no later answer."""
        self.patch(weights, "STEP_INSTANCES", 1)
        asking = with_canary(Asking(use_weights=True))
        sent = asking.send(question(WEB))
        asking.deregister("main")
        asking.served.clock.advance(1)
        self.assertEqual((len(sent), data_of(asking.ask(WEB).answer)), (1, [CANARY]))


class OutageTests(RestartingTestCase):
    @slow
    def test_stored(self):
        """The weights hold for the stored answers of a client agent that starts without servers."""
        self.begin(dns_config={"use_cache": True, **ONE})
        for address, weight in ((MAIN, 95), (CANARY, 5)):
            service = {"Service": "shop", "Weights": {"Passing": weight}}
            body = {"Node": address, "Address": address, "Service": service}
            self.assertEqual(ask(self.server, "PUT", "catalog/register", body).status, 200)
        self.resolve("shop.service")
        self.cluster.advance(10)
        self.stop_servers()
        self.reboot()
        self.resolve("shop.service")
        server, packet = self.client.agent.listeners.dns, question("shop.service.consul")
        counts = Counter(data_of(decode(*responses(server, packet)).answer)[0] for _ in range(10_000))
        self.assertApproximates(counts[CANARY], 500, 150)


class ClusterTests(RestartingTestCase):
    def assertWeighedOnce(self, use_cache):
        """Assert that a server and a client agent weigh the instances once for repeated questions."""
        self.patch(weights, "STEP_INSTANCES", 1)
        self.begin(dns_config={"use_cache": use_cache, **ONE})
        for address in (MAIN, CANARY):
            body = {"Node": address, "Address": address, "Service": {"Service": "shop", "Tags": ["v1"]}}
            self.assertEqual(ask(self.server, "PUT", "catalog/register", body).status, 200)
        weighed, weight_of = [], weights.rr.weight_of
        self.patch(weights.rr, "weight_of", lambda one: weighed.append(one) or weight_of(one))
        for member, tag, kind in product((self.server, self.client), ("", "v1."), ("A", "ANY")):
            for number in range(6):
                if number == 3:  # a client agent's first results may not be shared yet
                    weighed.clear()
                sent = responses(member.agent.listeners.dns, question(f"{tag}shop.service.consul", kind))
                self.cluster.advance(0.1)
                self.assertEqual(len(decode(*sent).answer), 1)
            self.assertEqual(len(weighed), 0, (member is self.server, tag, kind))

    @slow
    def test_weighedOnce(self):
        """Repeated questions do not weigh the instances again."""
        self.assertWeighedOnce(False)

    @slow
    def test_weighedOnceWithCache(self):
        """With C{use_cache}, repeated questions do not weigh the instances again."""
        self.assertWeighedOnce(True)
