"""Prepared queries by DNS: responses, their TTL and their caching."""

import json
from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import tries
from tests.api.dns.asking import Asking, question, responses, show
from txconsul.api.dns.cache import WATCHES_MAX, AnswerCache
from txconsul.api.dns.message import CLIENT_SUBNET, EDNS, NOERROR, NXDOMAIN, SERVFAIL
from txconsul.basics.sized_cache import Budget
from txconsul.errors import InvalidRequest
from txconsul.records.catalog.coordinates import Coordinate, Position
from txconsul.records.catalog.prepared_queries import (
    PreparedQuery,
    PreparedQueryRequest,
    QueryTemplateOptions,
    ServiceQuery,
)
from txconsul.records.codec.json import decode as decode_json

TEMPLATE = PreparedQueryRequest(
    datacenter="dc1",
    op="create",
    query=PreparedQuery(
        name="t-",
        template=QueryTemplateOptions(type="name_prefix_match"),
        service=ServiceQuery(service="${name.suffix}"),
    ),
)


class QueryTests(SynchronousTestCase):
    """C{NAME.query}."""

    def setUp(self) -> None:
        self.start()

    def start(self, **settings: Any) -> None:
        """Begin with two instances."""
        self.asking = Asking(node_name="n1", **settings)
        self.asking.service("n1", "10.0.0.1", "web", 8001, "passing")
        self.asking.service("n2", "10.0.0.2", "web", 8002, "warning")

    def put(self, name: str, op: str = "create", id: str = "", ttl: str = "", **service: Any) -> str:
        """Write a query; its id."""
        body = json.dumps({"ID": id, "Name": name, "Service": {"Service": "web", **service}, "DNS": {"TTL": ttl}})
        request = PreparedQueryRequest(datacenter="dc1", op=op, query=decode_json(PreparedQuery, body.encode()))
        written: str = self.successResultOf(self.asking.served.call("PreparedQuery.Apply", request))
        return written

    def test_names(self) -> None:
        """
        A prepared query is found by its name in any letter case, by its ID, with a datacenter, and in the RFC 2782
        form. Unknown names get NXDOMAIN, and the parents of valid names an empty answer.
        """
        id = self.put("all")
        self.put("with.dots", OnlyPassing=True)
        for name in ("all", "ALL", id):
            self.assertEqual(len(self.asking.answers(f"{name}.query.consul")), 2)
        (answer,) = self.asking.answers("With.Dots.query.dc1.consul")
        self.assertEqual(answer, "With.Dots.query.dc1.consul. 0 A 10.0.0.1")
        self.assertEqual(len(self.asking.answers("_all._tcp.query.consul", "SRV")), 2)
        self.assertEqual(len(self.asking.answers("_with.dots._any.query.consul", "SRV")), 1)
        for name in ("none.query.consul", "all.query.dc9.consul", "all.query.dc1.dc.consul", "_all._x.y.query.consul"):
            reply = self.asking.ask(name)
            self.assertEqual((reply.rcode, len(reply.authority)), (NXDOMAIN, 1), name)
        for parent in ("dots.query.consul", "_tcp.query.consul"):
            reply = self.asking.ask(parent)
            self.assertEqual((reply.rcode, reply.answer), (NOERROR, []), parent)

    def test_types(self) -> None:
        """
        An AAAA query for a prepared query with only IPv4 instances gets an empty answer, and an SRV query gets the
        ports.
        """
        self.put("all")
        reply = self.asking.ask("all.query.consul", "AAAA")
        self.assertEqual((reply.rcode, reply.answer, len(reply.authority)), (NOERROR, [], 1))
        places = self.asking.answers("all.query.consul", "SRV")
        self.assertEqual(places[0], "all.query.consul. 0 SRV 1 1 8001 n1.node.dc1.consul.")

    def test_ttl(self) -> None:
        """An answer has the TTL of its prepared query in whole seconds, or else the C{service_ttl} of its service."""
        self.start(service_ttl={"web": 40})
        self.put("said", ttl="90s", OnlyPassing=True)
        self.put("unsaid", OnlyPassing=True)
        self.put("half", ttl="1500ms", OnlyPassing=True)
        ttls = [self.asking.ask(f"{name}.query.consul").answer[0].ttl for name in ("said", "unsaid", "half")]
        self.assertEqual(ttls, [90, 40, 1])

    def test_itsOwnHealth(self) -> None:
        """The prepared query defines which instances are healthy, whatever C{only_passing} is."""
        self.start(only_passing=True)
        self.put("all")
        self.assertEqual(len(self.asking.answers("all.query.consul")), 2)
        self.assertEqual(len(self.asking.answers("web.service.consul")), 1)

    def test_keptUntilItChanges(self) -> None:
        """The cached answer of a prepared query is replaced when an instance is added or the query is updated."""
        id = self.put("all")
        self.assertEqual(len(self.asking.answers("all.query.consul")), 2)
        self.assertEqual(self.asking.server.cache.watched(), 1)
        self.asking.service("n3", "10.0.0.3", "web")
        self.assertEqual(self.asking.server.cache.watched(), 0)
        self.assertEqual(len(self.asking.answers("all.query.consul")), 3)
        self.put("all", "update", id, OnlyPassing=True)
        self.assertEqual(len(self.asking.answers("all.query.consul")), 2)
        self.put("all", "update", id, Tags=["none"])
        self.assertEqual(self.asking.ask("all.query.consul").rcode, NXDOMAIN)

    def test_order(self) -> None:
        """Instances come in random order, unless the query sorts them by distance."""
        self.put("all")
        firsts = {self.asking.ask("all.query.consul").answer[0].data for _ in range(40)}
        self.assertEqual(len(firsts), 2)
        self.put("near", Near="_agent")
        for _ in range(40):
            self.assertEqual(self.asking.ask("near.query.consul").answer[0].data, (b"\n\0\0\1",))
        self.put("far", Near="n9")
        self.asking.register("n9", "10.0.0.9")
        for node, seconds in (("n9", 0.0), ("n1", 0.5), ("n2", 0.1)):
            place = Coordinate(node=node, coord=Position(vec=(seconds, *[0.0] * 7), height=1e-5))
            self.asking.served.store.coordinates.update(99, [place])
        self.asking.served.store.applied()
        for _ in range(40):
            self.assertEqual(self.asking.ask("far.query.consul").answer[0].data, (b"\n\0\0\2",))

    def test_keptAsFresh(self) -> None:
        """After any writes, cached answers are the same as those of a new responder without a cache."""
        number = st.integers(1, 3)
        status = st.sampled_from(["passing", "warning", "critical"])
        ttl = st.sampled_from(["1s", "2s"])
        command = st.one_of(
            st.tuples(st.just("service"), number, status),
            st.tuples(st.just("away"), number),
            st.tuples(st.just("place"), number, st.sampled_from([0.1, 0.2, 0.3])),
            st.tuples(st.just("query"), st.booleans(), st.sampled_from(["", "n1", "_agent"]), ttl),
            st.tuples(st.just("forget")),
        )

        @settings(max_examples=tries(6))
        @given(st.lists(command, max_size=15))
        def same(commands: list[tuple[Any, ...]]) -> None:
            self.start()
            id = self.put("q")
            self.asking.served.call("PreparedQuery.Apply", TEMPLATE)
            for kind, *arguments in commands:
                if kind == "service":
                    it, said = arguments
                    self.asking.service(f"n{it}", f"10.0.0.{it}", "web", status=said)
                elif kind == "away":
                    self.asking.deregister(f"n{arguments[0]}")
                elif kind == "place":
                    place = Position(vec=(arguments[1], *[0.0] * 7), height=1e-5)
                    update = Coordinate(node=f"n{arguments[0]}", coord=place)
                    self.asking.served.store.coordinates.update(self.asking.served.consensus.last_index, [update])
                    self.asking.served.store.applied()
                elif kind == "query" and id:
                    only_passing, near, said = arguments
                    self.put("q", "update", id, said, OnlyPassing=only_passing, Near=near)
                elif kind == "query":
                    id = self.put("q")
                elif id:
                    self.put("q", "delete", id)
                    id = ""
                for name, record_type in (
                    ("q.query.consul", "A"),
                    ("q.query.consul", "SRV"),
                    ("t-web.query.consul", "A"),
                ):
                    kept = self.asking.ask(name, record_type)
                    server = self.asking.server
                    server.cache, old = AnswerCache(self.asking.served.door, Budget()), server.cache
                    fresh = self.asking.ask(name, record_type)
                    server.cache.close()
                    server.cache = old
                    self.assertEqual(sorted(map(show, kept.answer)), sorted(map(show, fresh.answer)))
                    self.assertEqual(kept.rcode, fresh.rcode)

        same()

    def test_nearWhoAsks(self) -> None:
        """With C{Near: _ip}, answers are not shared. They depend on the client's address, or on its EDNS subnet."""
        self.put("near", Near="_ip")
        packet = question("near.query.consul")
        for number in (1, 2, 1):
            sent = responses(self.asking.server, packet, True, f"10.0.0.{number}")
            first = sent[0].index(b"\0\4\n\0\0") + 5
            self.assertEqual(sent[0][first], number)
        self.assertEqual(self.asking.server.cache.watched(), 0)
        subnet = (CLIENT_SUBNET, b"\0\1\x20\0\n\0\0\2")
        for _ in range(10):
            reply = self.asking.ask("near.query.consul", size=1232, options=[subnet])
            self.assertEqual(reply.answer[0].data, (b"\n\0\0\2",))

    def test_manyClients(self) -> None:
        """
        Queries from many client subnets for one prepared query keep the number of watches bounded by C{WATCHES_MAX}
        plus one.
        """
        self.put("all")
        for number in range(3 * WATCHES_MAX):
            subnet = (CLIENT_SUBNET, b"\0\1\x18\0\n\0" + bytes([number]))
            self.assertEqual(len(self.asking.answers("all.query.consul", size=1232, options=[subnet])), 2)
            self.assertLessEqual(len(self.asking.served.store.watches), WATCHES_MAX + 1)

    def test_subnets(self) -> None:
        """The address of a client subnet is padded with zeros; an invalid one is ignored."""
        for data, address in (
            (b"\0\1\x10\0\n\1", "10.1.0.0"),
            (b"\0\2\x20\0\x20\1\r\xb8", "2001:db8::"),
            (b"\0\1\x28\0\n\1\2\3\4", ""),
            (b"\0\x09\x08\0\1", ""),
            (b"", ""),
        ):
            self.assertEqual(EDNS(1232, ((3, b"x"), (CLIENT_SUBNET, data))).subnet(), address)
        self.assertEqual(EDNS(1232).subnet(), "")

    def test_failures(self) -> None:
        """
        A query template that fails for one name gives SERVFAIL for that name only, and is not cached. A template that
        fails for the empty name is refused when it is created.
        """
        body = {"Name": "n-", "Template": {"Type": "name_prefix_match"}, "Service": {"Service": "${10/(match(0)+1)}"}}
        body["Template"] = {"Type": "name_prefix_match", "Regexp": "n-(.*)"}
        body["Service"] = {"Service": '${name.suffix == "" ? 1 : name.suffix + 1}'}
        query = decode_json(PreparedQuery, json.dumps(body).encode())
        with self.assertRaises(InvalidRequest):  # both sides are evaluated, and the suffix is empty at first
            self.asking.served.call("PreparedQuery.Apply", PreparedQueryRequest(op="create", query=query))
        body["Service"] = {"Service": '${match(0) != name.full && true ? 1 : 0}${1 / (match(1) == "x" ? 0 : 1)}'}
        query = decode_json(PreparedQuery, json.dumps(body).encode())
        applied = self.asking.served.call("PreparedQuery.Apply", PreparedQueryRequest(op="create", query=query))
        self.successResultOf(applied)
        self.assertEqual(self.asking.ask("n-x.query.consul").rcode, SERVFAIL)
        self.assertEqual(self.asking.ask("n-y.query.consul").rcode, NXDOMAIN)
        self.assertEqual(self.asking.server.cache.watched(), 0)
