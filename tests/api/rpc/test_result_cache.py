"""Servers send only the rows that an agent does not have, and the agent gets exactly the server's result."""

import json
from random import Random
from typing import Any

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.api.rpc.bodies import IndexedReply
from txconsul.api.rpc.methods import CALLED
from txconsul.api.rpc.result_cache import PendingRead, ResultCache, cached_reply
from txconsul.api.rpc.result_chunks import HEADER, NO_CHUNKS, encode_changes
from txconsul.basics.sized_cache import Budget
from txconsul.basics.steps import finish
from txconsul.door.read_responses import ReadResponse, View
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.query import Context, QueryOptions
from txconsul.testing import MemoryCluster

HEALTH = "Health.ServiceNodes"
WEB = ServiceSpecificRequest(service_name="web")
BLOCKING = replace(WEB, options=QueryOptions(min_query_index=1))


def instance(name: object, port: int = 80) -> CheckServiceNode:
    """An instance of about 300 bytes."""
    return CheckServiceNode(node=Node(node=f"n{name}"), service=NodeService(id="w" * 250, service="web", port=port))


def reply(response: ReadResponse[Any], validator: bytes, method: str = HEALTH) -> bytes:
    """The whole body of a server's reply."""
    form = CALLED[method].reply
    assert isinstance(form, IndexedReply)
    body = encode_changes(form, response, validator)
    return body if isinstance(body, bytes) else b"".join(body)


def decoded(read: PendingRead, body: bytes) -> ReadResponse[Any]:
    """The response for a reply."""
    outcome = read.decode(body)
    return outcome if isinstance(outcome, ReadResponse) else finish(outcome)


class ResultCacheTests(SynchronousTestCase):
    """A cache, and the encoding of a server."""

    def setUp(self) -> None:
        self.cache = ResultCache(Budget())
        self.sent_bytes = 0

    def start(self, request: ServiceSpecificRequest = WEB, token: str = "a", method: str = HEALTH) -> PendingRead:
        """Start a call."""
        return self.cache.start(cached_reply(method), method, request, token)

    def call(
        self,
        value: Any,
        request: ServiceSpecificRequest = WEB,
        token: str = "a",
        method: str = HEALTH,
        **metadata: Any,
    ) -> ReadResponse[Any]:
        """Call a server that has this result, and verify what arrives."""
        read, response = self.start(request, token, method), ReadResponse(**{"index": 7, "value": value, **metadata})
        body = reply(response, read.validator, method)
        self.sent_bytes = len(body)
        received = decoded(read, body)
        self.assertEqual(replace(received, view=None), replace(response, view=None))
        return received

    def test_unchanged(self) -> None:
        """
        If a result has not changed, the server sends only a header, and the agent returns its cached objects with the
        new metadata.
        """
        for count in (0, 1, 500):
            first = self.call([instance(number) for number in range(count)])
            rows = [instance(number) for number in range(count)]
            view = View(rows, lambda view, size: None, Budget())
            for _ in range(2):
                again = self.call(rows, token="b", index=9, last_contact=0.5, known_leader=False, view=view)
                self.assertEqual(self.sent_bytes, HEADER.size)
                self.assertIs(again.value, first.value)
                self.assertIs(again.view, first.view)

    def test_smallChange(self) -> None:
        """After a removal, an insertion or a change, little is sent, and most rows are the same objects."""
        rows = [instance(number) for number in range(2000)]
        before, whole_bytes = self.call(rows).value, self.sent_bytes
        for changed in (rows[1:], [*rows[1:900], instance("new"), *rows[900:]], [*rows[1:-1], instance(1999, 81)]):
            after = self.call(changed).value
            self.assertLess(self.sent_bytes, whole_bytes / 10)
            self.assertGreater(len({*map(id, before)} & {*map(id, after)}), 1800)
            before = after

    @slow
    def test_anyChanges(self) -> None:
        """Lists and maps arrive as they are, also with repeated rows and with names that are not UTF-8."""
        rng = Random(3)
        rows = [instance("same")] * 300
        for _ in range(40):
            start = rng.randrange(len(rows) + 1)
            new = [instance(rng.choice((rng.random(), "\udcff"))) for _ in range(rng.choice((0, 1, 60)))]
            rows = [*rows[:start], *new, *rows[start + rng.choice((0, 1, 50)) :]]
            self.call(rows)
            services = {row.node.node: ["x" * 100] for row in rows if row.node is not None}
            self.call(dict(sorted(services.items())), method="Catalog.ListServices")

    def test_filteredResults(self) -> None:
        """The result of a token that may not read all rows does not replace that of the others."""
        rows = [instance(1), instance(2)]
        for _ in range(2):
            whole = self.call(rows)
            sizes = [self.sent_bytes]
            self.call(rows[:1], token="restricted", hidden=True)
            sizes.append(self.sent_bytes)
            self.call([], token="")
        self.assertEqual(sizes, [HEADER.size] * 2)
        self.assertIs(self.call(rows, token="restricted").view, whole.view)
        self.assertEqual(len(self.cache), 2)

    def test_limit(self) -> None:
        """The least recently used results are dropped. Renderings count, and a huge result is not cached."""
        self.call([instance(1)])
        self.cache = ResultCache(Budget(3 * self.cache._results.size))
        for name in ("web", "db1", "db2", "web", "db3"):
            last = self.call([instance(1)], replace(WEB, service_name=name))
        self.assertNotEqual(self.start().validator, NO_CHUNKS)
        self.assertEqual(self.start(replace(WEB, service_name="db1")).validator, NO_CHUNKS)
        assert last.view is not None
        last.view.rendering("json", lambda value: b"x")
        self.assertEqual(len(self.cache), 2)
        self.assertIsNone(self.call([instance(number) for number in range(100)]).view)
        self.assertEqual((len(self.cache), self.start().validator), (1, NO_CHUNKS))

    def test_replacedDuringCall(self) -> None:
        """A reply refers to the result that the agent had when it called."""
        rows = [instance(1)]
        self.call(rows)
        read = self.start()
        self.call([instance(2)])
        self.assertEqual(decoded(read, reply(ReadResponse(1, rows), read.validator)).value, rows)

    def test_sharedResult(self) -> None:
        """
        A cached result that several blocking queries wait with is counted once in C{waiting_bytes}, also after the
        first of them has ended.
        """
        self.call([instance(1)])
        waiting = [self.start(BLOCKING)]
        size = self.cache.waiting_bytes
        waiting += [self.start(BLOCKING), self.start(BLOCKING)]
        del waiting[0]
        self.assertEqual(self.cache.waiting_bytes, size)

    def test_blockingQueries(self) -> None:
        """
        When the results held by blocking queries reach their memory limit, a further query is sent without a cached
        result. The memory is released when the queries end.
        """
        self.call([instance(1)])
        self.cache = ResultCache(Budget(4 * self.cache._results.size))
        waiting = []
        for number in (1, 2, 3):
            self.call([instance(number)])
            waiting.append(self.start(BLOCKING))
        self.assertEqual([read.validator == NO_CHUNKS for read in waiting], [False, False, True])
        waiting.clear()
        self.assertEqual(self.cache.waiting_bytes, 0)

    def test_malformed(self) -> None:
        """A truncated reply is refused, and a server ignores a validator that is no manifest."""
        response = ReadResponse(1, [instance(1)])
        body = reply(response, b"nonsense")
        self.assertEqual(body, reply(response, NO_CHUNKS))
        for length in {*range(len(body))} - {HEADER.size}:
            self.assertRaises(BadMessage, decoded, self.start(), body[:length])
        self.assertEqual(len(self.cache), 0)


ROOT = "10000000-0000-4000-8000-000000000001"
READ_NODES = 'node_prefix "" { policy = "read" }'


class ClusterTests(SynchronousTestCase):
    """A client agent and three servers, with ACLs."""

    def setUp(self) -> None:
        tokens = {"initial_management": ROOT, "agent": ROOT}
        acl = {"enabled": True, "default_policy": "deny", "tokens": tokens}
        self.cluster = MemoryCluster(3, 1, configuration={"acl": acl}).start()
        self.addCleanup(self.cluster.stop)
        self.client = self.cluster["client1"]

    def put(self, path: str, body: object) -> Any:
        """Write with the management token."""
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        response = self.client.ask("PUT", path, data, {"X-Consul-Token": ROOT})
        self.assertEqual(response.status, 200, response.body)
        return json.loads(response.body or b"null")

    def register(self, port: int) -> None:
        """Register the only instance of the service."""
        service = {"Service": "web", "Port": port}
        self.put("/v1/catalog/register", {"Node": "n", "Address": "10.0.0.1", "Service": service})

    def ports(self, token: str) -> list[int] | int:
        """The ports of the instances, read twice; the status of an error."""
        first, second = [
            self.client.ask("GET", "/v1/health/service/web", headers={"X-Consul-Token": token}) for _ in range(2)
        ]
        self.assertEqual((first.status, first.body), (second.status, second.body))
        return [row["Service"]["Port"] for row in json.loads(first.body)] if first.status == 200 else first.status

    @slow
    def test_alwaysCurrent(self) -> None:
        """Responses follow writes, a restore, another leader, a changed policy, and a deleted token."""
        self.register(1)
        rules = READ_NODES + ' service "web" { policy = "read" }'
        policy = self.put("/v1/acl/policy", {"Name": "app", "Rules": rules})
        token = self.put("/v1/acl/token", {"Policies": [{"Name": "app"}]})
        secret = token["SecretID"]
        self.assertEqual((self.ports(secret), self.ports("")), ([1], []))
        snapshot = self.client.ask("GET", "/v1/snapshot", headers={"X-Consul-Token": ROOT}).body
        self.register(2)
        self.assertEqual(self.ports(secret), [2])
        self.put("/v1/snapshot", snapshot)
        self.assertEqual(self.ports(secret), [1])

        leader = self.cluster.leader()
        assert leader is not None
        leader.kill()
        self.cluster.advance(15)
        self.assertEqual(self.ports(secret), [1])

        self.put(f"/v1/acl/policy/{policy['ID']}", {"Name": "app", "Rules": READ_NODES})
        self.assertEqual((self.ports(ROOT), self.ports(secret)), ([1], []))
        self.client.ask("DELETE", f"/v1/acl/token/{token['AccessorID']}", headers={"X-Consul-Token": ROOT})
        self.assertEqual((self.ports(ROOT), self.ports(secret)), ([1], 403))

    @slow
    def test_sameObjects(self) -> None:
        """Two equal reads through a client agent return the same cached view object."""
        self.register(1)
        door, request = self.client.agent.door, replace(WEB, datacenter="dc1")
        first, second = [self.cluster.result(door.call(HEALTH, request, Context(token=ROOT))) for _ in range(2)]
        self.assertEqual(len(first.value), 1)
        self.assertIsNotNone(first.view)
        self.assertIs(first.view, second.view)


class DatacenterTests(SynchronousTestCase):
    """Reads that a server passes on to another datacenter."""

    @slow
    def test_ownResults(self) -> None:
        """Each datacenter has its own cached result, and changes are seen."""
        cluster = MemoryCluster(1, 1, datacenters=("dc1", "dc2")).start()
        self.addCleanup(cluster.stop)
        client = cluster["client1"]
        cluster.until(lambda: client.ask("GET", "/v1/catalog/datacenters").body == b'["dc1","dc2"]')
        for datacenter, key in (("dc1", "a"), ("dc2", "b"), ("dc2", "c")):
            client.ask("PUT", f"/v1/kv/{key}?dc={datacenter}", b"x")
            client.ask("GET", f"/v1/kv/?keys&dc={datacenter}")
        keys = [client.ask("GET", f"/v1/kv/?keys&dc={datacenter}").body for datacenter in ("dc1", "dc2")]
        self.assertEqual(keys, [b'["a"]', b'["b","c"]'])
