"""Nodes and services whose address is a host name."""

from itertools import pairwise
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.api.dns.asking import Asking, question, show
from txconsul.api.dns.message import AAAA, CNAME, TXT, A, Message, ResourceRecord, decode, encode, make_name

V6 = "00" * 15 + "06"


def chain(*names: str) -> list[ResourceRecord]:
    """CNAME records from each name to the next, and an A, an AAAA and a TXT record of the last."""
    owners = [*map(make_name, names)]
    aliases = [ResourceRecord(owner, CNAME, 70, (target,)) for owner, target in pairwise(owners)]
    ends = ((A, b"\1\2\3\4"), (AAAA, bytes.fromhex(V6)), (TXT, b"\1x"))
    return aliases + [ResourceRecord(owners[-1], kind, 60, (data,)) for kind, data in ends]


class RecursorTests(SynchronousTestCase):
    """The host name is of another domain."""

    def setUp(self) -> None:
        """The node C{ext} with the service C{db} has the address C{db.example}."""
        self.asking = Asking(recursors=(("192.0.2.1", 53),), service_ttl={"*": 5}, node_ttl=3600)
        self.asking.service("ext", "db.example", "db")
        self.records = chain("db.example")

    def response_to(self, packet: bytes) -> Message:
        """The recursor's response."""
        message = decode(packet)
        message.response = True
        message.answer = [record for record in self.records if record.type in (CNAME, message.questions[0].type)]
        return message

    def ask(self, name: str, kind: str = "A", udp: bool = True, truncated: bool = False) -> Message:
        """Send a query, and respond as the recursor. @param truncated: its responses over UDP are."""
        network = self.asking.network
        responses = self.asking.send(question(name, kind), udp)
        while network.sent:
            packet, address = network.sent.pop(0)
            message = self.response_to(packet)
            if truncated:
                message.truncated, message.answer = True, message.answer[:1]
            for receiver in list(network.places):
                receiver.datagramReceived(encode(message), address)
        for _, stream in network.connections:
            packet = encode(self.response_to(stream.transport.value()[2:]))
            stream.dataReceived(len(packet).to_bytes(2, "big") + packet)
        return decode(*responses)

    def answers(self, name: str, kind: str = "A", **options: Any) -> list[str]:
        """The answer section, in its order."""
        return [*map(show, self.ask(name, kind, **options).answer)]

    def test_typeAndTTL(self) -> None:
        """The recursor is asked for the queried type. Its records keep their TTL, and are not cached."""
        for name, ttl in (("db.service.consul", 5), ("ext.node.consul", 3600)):
            alias = f"{name}. {ttl} CNAME db.example."
            self.assertEqual(self.answers(name), [alias, "db.example. 60 A 1.2.3.4"])
            self.assertEqual(self.answers(name, "AAAA"), [alias, f"db.example. 60 AAAA {V6}"])
        self.assertEqual(self.answers("db.service.consul", "TXT")[1:], ["db.example. 60 TXT x"])
        self.records = chain("db.example", "b.example")
        for name in ("db.service.consul", "ext.node.consul"):
            self.assertEqual(self.answers(name)[-1], "b.example. 60 A 1.2.3.4")

    def test_bothFamilies(self) -> None:
        """SRV and ANY get the addresses of both families, after one copy of the chain."""
        self.records = chain("db.example", "b.example")
        records = ["db.example. 70 CNAME b.example.", "b.example. 60 A 1.2.3.4", f"b.example. 60 AAAA {V6}"]
        self.assertEqual([*map(show, self.ask("db.service.consul", "SRV").additional)], records)
        self.assertEqual(self.answers("db.service.consul", "ANY")[1:], records)

    def test_throughOwnDomain(self) -> None:
        """The type and the TTLs are kept along a chain that begins in this domain."""
        self.asking.service("n1", "10.0.0.1", "front", address="ext.node.consul")
        self.assertEqual(
            self.answers("front.service.consul", "AAAA"),
            [
                "front.service.consul. 5 CNAME ext.node.consul.",
                "ext.node.consul. 3600 CNAME db.example.",
                f"db.example. 60 AAAA {V6}",
            ],
        )

    def test_longChain(self) -> None:
        """A chain does not count against the limit of answers, which still holds for the addresses."""
        self.records = chain("db.example", *[f"{number}.example" for number in range(9)])
        self.records += [
            ResourceRecord(make_name("8.example"), A, 60, (bytes([9, 9, 9, number]),)) for number in range(5)
        ]
        message = self.ask("db.service.consul")
        self.assertEqual(
            ([record.type for record in message.answer], message.truncated), ([CNAME] * 10 + [A] * 3, False)
        )

    def test_chainDoesNotFit(self) -> None:
        """A chain that is cut has the TC flag, also without C{enable_truncate}. Over TCP it is complete."""
        self.records = chain("db.example", *[letter * 60 + ".example" for letter in "abcdefgh"])
        for name in ("db.service.consul", "ext.node.consul"):
            self.assertTrue(self.ask(name).truncated)
            self.assertEqual([record.type for record in self.ask(name, udp=False).answer], [CNAME] * 9 + [A])
        self.assertEqual(self.ask("db.service.consul", "SRV").additional, [])

    def test_truncatedByRecursor(self) -> None:
        """If the recursor's response is truncated, it is asked again over TCP."""
        self.records = chain("db.example", "b.example")
        self.assertEqual(self.answers("db.service.consul", truncated=True)[2:], ["b.example. 60 A 1.2.3.4"])

    def test_unrelatedRecords(self) -> None:
        """Only the records of the chain are passed on."""
        self.records += chain("bank.example", "other.example")
        self.assertEqual(self.answers("db.service.consul")[1:], ["db.example. 60 A 1.2.3.4"])

    def test_notAskedInVain(self) -> None:
        """If an instance has an address, no host name is resolved."""
        self.asking.service("n1", "10.0.0.1", "db")
        self.assertEqual(self.asking.answers("db.service.consul"), ["db.service.consul. 5 A 10.0.0.1"])


class OwnDomainTests(SynchronousTestCase):
    """The host name is of this domain."""

    def test_chain(self) -> None:
        """A long chain ends with the address of the queried type, with the TTL of its node."""
        asking = Asking(node_ttl=7, service_ttl={"*": 5})
        asking.register("n0", "10.0.0.1", tagged_addresses={"lan_ipv6": "::6"})
        for number in range(1, 6):
            asking.register(f"n{number}", f"n{number - 1}.node.consul")
        asking.service("other", "10.0.0.2", "db", address="n5.node.consul")
        self.assertEqual(show(asking.ask("db.service.consul").answer[-1]), "n0.node.consul. 7 A 10.0.0.1")
        self.assertEqual(show(asking.ask("db.service.consul", "AAAA").answer[-1]), f"n0.node.consul. 7 AAAA {V6}")
