"""The cache of questions: what is shared, what is dropped, and that responses are the same as without it."""

from collections import Counter
from itertools import product
from random import Random
from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.dns.asking import Asking, many, question, show
from tests.api.dns.fuzzing import questions
from tests.fuzz.target import mutated
from txconsul.api.dns.authoritative_responses import Responder
from txconsul.api.dns.cache import FORMS_MAX, VARIANTS, AnswerCache
from txconsul.api.dns.message import CLIENT_SUBNET, NXDOMAIN, decode, decode_question
from txconsul.api.dns.queries import form_of, split_query
from txconsul.api.dns.settings import DNSSettings
from txconsul.basics.sized_cache import Budget

COOKIE = 10


def any_case(name: str, rng: Random) -> str:
    """A name with random letter case."""
    return "".join(rng.choice((letter, letter.upper())) for letter in name)


@slow
class SharingTests(SynchronousTestCase):
    """Queries that differ in more than their ID."""

    def test_caseAndCookies(self) -> None:
        """
        Queries that differ in case and cookies need no new read, and get the records that a new server would give.
        """
        rng = Random(1)
        for settings in ({}, {"disable_compression": True}):
            asking, fresh = many(3, **settings), many(3, **settings)
            for name, kind in product(("many.service.consul", "n01.node.dc1.consul"), ("A", "AAAA", "SRV")):
                before = sum(asking.served.door.asked.values())
                for _ in range(2 * VARIANTS):
                    spelled, options = any_case(name[:-1], rng) + "L", [(COOKIE, rng.randbytes(8))]
                    fresh.server.forget()
                    got, wanted = (one.ask(spelled, kind, 1232, options=options) for one in (asking, fresh))
                    for message in (got, wanted):
                        message.answer.sort(key=show)
                        message.additional.sort(key=show)
                    self.assertEqual(got, wanted)
                if not settings or "service" in name:
                    self.assertLessEqual(sum(asking.served.door.asked.values()), before + 1)

    def test_domainInAddress(self) -> None:
        """Bytes of an address that look like the domain do not follow the question's letter case."""
        asking = Asking(domain="a.")
        asking.service("n1", "10.1.65.0", "web")
        for name in ("web.service.A", "WEB.service.a"):
            (record,) = asking.ask(name, "SRV").additional
            self.assertEqual(record.data, (b"\n\1A\0",))

    def test_subnets(self) -> None:
        """Each client gets its own subnet back, and many subnets do not make an entry grow."""
        asking = many(1)
        sizes = []
        for number in range(2 * FORMS_MAX):
            subnet = (CLIENT_SUBNET, b"\0\1\x18\0\n\0" + bytes([number]))
            for kind in ("A", "SRV"):
                edns = asking.ask("many.service.consul", kind, 1232, options=[(COOKIE, bytes(8)), subnet]).edns()
                self.assertEqual(edns and edns.options, (subnet,))
            sizes.append(asking.server.cache.entries.size)
        self.assertEqual(sizes[FORMS_MAX], sizes[-1])

    def test_split(self) -> None:
        """
        For each mutated query that C{split_query} accepts, the question and form equal those from decoding the whole
        packet.
        """
        rng, count = Random(2), 0
        for _, valid in zip(range(5000), questions(rng), strict=False):
            packet = mutated(valid, rng)
            encoded, form = split_query(packet, True)
            decoded = decode_question(encoded)
            if form is not None and decoded is not None:
                message = decode(packet)
                self.assertEqual((message.questions, repr(form_of(message, True))), ([decoded], repr(form)))
                count += 1
        self.assertGreater(count, 500)


@slow
class AddressTests(SynchronousTestCase):
    """Responses that are joined from bytes."""

    def test_asFromRecords(self) -> None:
        """Responses joined from bytes have the same header and size as those made from records, whatever the limits."""
        long_tag = ".".join(["t" * 60] * 3)
        for settings in ({}, {"disable_compression": True}, {"a_record_limit": 2}, {"udp_answer_limit": 0}):
            asking = Asking(enable_truncate=True, **settings)
            for number in range(40):
                tags = (long_tag, "few") if number < 3 else (long_tag,)
                asking.service(f"n{number}", f"10.0.0.{number}", "web", tags=tags)
                asking.service(f"m{number}", f"2001:db8::{number}", "web", tags=tags)
            names = [f"{tag}web.service.consul" for tag in ("", "few.", f"{long_tag}.")]
            cases = list(product(names, ("A", "AAAA"), (None, 512, 513, 525, 700, 1232), (True, False)))
            joined = [asking.send(question(*case[:3]), case[3])[0] for case in cases]
            patch = self.patch(Responder, "addresses", lambda *_: None)
            asking.server.forget()
            for case, got in zip(cases, joined, strict=True):
                (wanted,) = asking.send(question(*case[:3]), case[3])
                self.assertEqual(
                    (got[:12], len(got), decode(got).edns()), (wanted[:12], len(wanted), decode(wanted).edns())
                )
            patch.restore()

    def test_orders(self) -> None:
        """With four instances and two records per response, all 12 ordered pairs are returned about equally often."""
        asking = many(4, udp_answer_limit=2)
        counts = Counter(tuple(asking.ask("many.service.consul").answer) for _ in range(2400))
        self.assertEqual(len(counts), 12)
        self.assertGreater(min(counts.values()), 150)

    def test_sharedAddress(self) -> None:
        """An address of two instances is returned once, but is the first twice as often."""
        asking = many(2)
        asking.service("other", "10.7.0.1", "many")
        answers = [asking.ask("many.service.consul").answer for _ in range(900)]
        self.assertEqual({len(set(answer)) for answer in answers}, {2})
        self.assertIn(sum(answer[0].data == (b"\n\7\0\1",) for answer in answers), range(550, 650))


class BoundTests(SynchronousTestCase):
    """The size of the cache."""

    def test_evicted(self) -> None:
        """
        The cache stays within its byte budget under many different queries, and evicted entries give up their watches.
        Stopping the server frees all of them.
        """
        asking = many(3)
        watches = asking.served.store.watches
        cache = asking.server.cache = AnswerCache(asking.served.door, Budget(20_000))
        for number in range(100):
            asking.ask(f"none{number}.service.consul")
            asking.ask("many.service.consul", "SRV")
            self.assertLessEqual(cache.entries.size, 20_000)
            if number % 30 == 0:
                cache.clear()
        self.assertLess(len(watches), 20)
        asking.server.stop()
        self.assertEqual((cache.entries.size, len(watches)), (0, 0))


class FollowedViewTests(SynchronousTestCase):
    """Addresses are valid as long as their view."""

    def test_dropped(self) -> None:
        """Cached addresses need no watch. A dropped view ends them at once, although it is still in memory."""
        asking = many(3)
        served = asking.served
        for touched in ({("service", "many")}, None):
            asking.ask("many.service.consul")
            self.assertEqual((asking.server.cache.watched(), len(served.store.watches) <= 1), (1, True))
            views = [*served.door.views._views.values()]
            served.door.views.invalidate(touched)  # type: ignore[arg-type]
            self.assertEqual((asking.server.cache.watched(), len(views)), (0, 1))


class LateTests(SynchronousTestCase):
    """The results of reads come later, as at a client agent."""

    def setUp(self) -> None:
        """Hold each result until the test releases it."""
        self.asking = many(2)
        self.held: list[tuple[Deferred[object], object]] = []
        call = self.asking.served.door.call

        def call_later(*arguments: Any) -> Deferred[object]:
            self.held.append((Deferred(), call(*arguments)))
            return self.held[-1][0]

        self.later = self.patch(self.asking.served.door, "call", call_later)
        self.later.restore()

    def start(self, kind: str = "A") -> list[bytes]:
        """Send a query whose read is held."""
        self.later.patch()
        sent = self.asking.send(question("many.service.consul", kind))
        self.later.restore()
        self.assertEqual(sent, [])
        return sent

    def release(self) -> None:
        """Deliver the oldest result."""
        waiting, result = self.held.pop(0)
        waiting.callback(result)

    def test_readEachTime(self) -> None:
        """Each query waits for its own read. The entry is used again only for the same result."""
        entries = []
        for count in (2, 2, 1):
            if count == 1:
                self.asking.deregister("n00")
            sent = self.start()
            self.release()
            self.assertEqual(len(decode(*sent).answer), count)
            entries.append(self.asking.server.cache.get(question("many.service.consul")[12:]))
        self.assertIs(entries[0], entries[1])

    def test_overtaken(self) -> None:
        """An old result that comes after a newer one is not used for later queries."""
        for kind, node in (("A", "n00"), ("SRV", "n01")):
            self.start(kind)
            self.asking.deregister(node)
            wanted = self.asking.answers("many.service.consul", kind)
            self.release()
            self.assertEqual(self.asking.answers("many.service.consul", kind), wanted)
        self.assertEqual(self.asking.ask("many.service.consul").rcode, NXDOMAIN)

    def test_reloaded(self) -> None:
        """
        After a reload turns on C{only_passing}, a late result of a read with the old settings is not used for later
        queries.
        """
        self.asking.service("n00", "10.7.0.0", "many", status="warning")
        self.start()
        self.asking.server.change(DNSSettings(datacenter="dc1", only_passing=True))
        self.release()
        self.assertEqual(len(self.asking.answers("many.service.consul")), 1)
