"""Long answers are sent in pieces, and are complete."""

import gzip
import json
import tracemalloc
from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.http.asking import Asking
from tests.net.http_server.controlled import ROOT, Controlled
from txconsul.errors import TakesTooLong
from txconsul.records.codec.json import indent
from txconsul.records.command import Command
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.state.commands import apply
from txconsul.state.kv import keys as kv

KEYS = 3000


def fill(asking: Asking, value: bytes = b"v", index: int = 100) -> None:
    """Many keys in ten folders."""
    store = asking.served.store
    for number in range(KEYS):
        entry = DirEntry(key=b"f%d/%05d" % (number % 10, number), value=value)
        apply(store, index + number, Command.KVS, KVSRequest(op="set", dir_ent=entry))
    store.applied()


@slow
class LongAnswerTests(SynchronousTestCase):
    """Over HTTP."""

    def setUp(self) -> None:
        self.asking = Controlled()
        fill(self.asking)

    def body(self, method: str, target: str, body: bytes = b"", token: str = ROOT) -> bytes:
        """Return the whole body of an answer that is sent in pieces."""
        answer = self.asking.raw(method, target, body, x_consul_token=token)
        while isinstance(answer, Deferred) and not answer.called:
            self.asking.served.clock.advance(0.001)
        response = self.successResultOf(answer) if isinstance(answer, Deferred) else answer
        data = response.body if isinstance(response.body, bytes) else b"".join(response.body)
        self.assertEqual(response.status, 200, data[:300])
        return data

    def limited(self) -> str:
        """A token that may read one folder."""
        rules = 'key_prefix "f1/" { policy = "read" }'
        self.asking.done("PUT", "/v1/acl/policy", {"Name": "f1", "Rules": rules})
        return str(self.asking.done("PUT", "/v1/acl/token", {"Policies": [{"Name": "f1"}]})["SecretID"])

    def test_lists(self) -> None:
        """Lists of entries and keys are complete, indented or not, and show the state at the time of the request."""
        for query, count in (("recurse", KEYS), ("keys", KEYS)):
            plain = self.body("GET", f"/v1/kv/?{query}")
            self.assertEqual(len(json.loads(plain)), count)
            self.assertEqual(self.body("GET", f"/v1/kv/?{query}&pretty"), indent(plain) + b"\n")
        answer = self.asking.raw("GET", "/v1/kv/?recurse", x_consul_token=ROOT)
        fill(self.asking, b"later", 9000)
        self.assertEqual({one["Value"] for one in json.loads(b"".join(answer.body))}, {"dg=="})

    def test_transaction(self) -> None:
        """
        Each C{get-tree} of a transaction returns the whole tree as it is at that point, before or after a write in the
        same transaction.
        """
        trees: list[Any] = [{"KV": {"Verb": "get-tree", "Key": "f"}}] * 4
        change = [{"KV": {"Verb": "set", "Key": "f1/00001", "Value": "bmV3"}}]
        for operations in (trees, trees[:2] + change + trees[2:]):
            found = json.loads(self.body("PUT", "/v1/txn", json.dumps(operations).encode()))["Results"]
            self.assertEqual(len(found), 4 * KEYS + len(operations) - 4)
            values = [one["KV"]["Value"] for one in found if one["KV"]["Key"] == "f1/00001"]
            self.assertEqual(values, ["dg=="] * 4 if operations is trees else ["dg==", "dg==", None, "bmV3", "bmV3"])

    def test_limited(self) -> None:
        """
        Long lists of keys, of entries and of a transaction's results have only the folder that the token may read.
        """
        token = self.limited()
        for answer in (
            json.loads(self.asking.ask("GET", "/v1/kv/?keys", x_consul_token=token).body),  # type: ignore[arg-type]
            json.loads(self.body("GET", "/v1/kv/?recurse", token=token)),
            json.loads(self.body("PUT", "/v1/txn", b'[{"KV": {"Verb": "get-tree", "Key": "f"}}]', token))["Results"],
        ):
            names = [one if isinstance(one, str) else one.get("KV", one)["Key"] for one in answer]
            self.assertEqual((len(names), {name[:3] for name in names}), (KEYS // 10, {"f1/"}))

    def test_preparedQuery(self) -> None:
        """
        A prepared query with C{?pretty} returns as many distinct instances as its limit, whether that is 10 or 200.
        """
        for number in range(200):
            service = {"ID": str(number), "Service": "web", "Port": 1000 + number}
            self.asking.done("PUT", "/v1/catalog/register", {"Node": "n", "Address": "x", "Service": service})
        id = self.asking.done("POST", "/v1/query", {"Name": "q", "Service": {"Service": "web"}})["ID"]
        for limit in (10, 200):
            found = json.loads(self.body("GET", f"/v1/query/{id}/execute?limit={limit}&pretty"))
            self.assertEqual(len({one["Service"]["Port"] for one in found["Nodes"]}), limit)
            self.assertEqual((found["Service"], found["Nodes"][0]["Checks"]), ("web", None))

    def test_compressed(self) -> None:
        """Long values and lists are compressed as they are read."""
        large = DirEntry(key=b"large", value=bytes(range(256)) * 2000)
        apply(self.asking.served.store, 9000, Command.KVS, KVSRequest(op="set", dir_ent=large))
        for target in ("/v1/kv/large?raw", "/v1/kv/?recurse"):
            answer = self.asking.raw("GET", target, x_consul_token=ROOT, accept_encoding="gzip")
            self.assertNotIsInstance(answer.body, bytes)
            self.assertEqual(gzip.decompress(b"".join(answer.body)), self.body("GET", target))

    def test_unread(self) -> None:
        """A small request with a large answer uses little memory until the answer is read."""
        large = DirEntry(key=b"large", value=bytes(500_000))
        apply(self.asking.served.store, 9000, Command.KVS, KVSRequest(op="set", dir_ent=large))
        operations = json.dumps([{"KV": {"Verb": "get", "Key": "large"}}] * 128).encode()
        tracemalloc.start()
        try:
            answers = [self.asking.raw("PUT", "/v1/txn", operations, x_consul_token=ROOT) for _ in range(5)]
            self.assertLess(tracemalloc.get_traced_memory()[1], 5_000_000)
        finally:
            tracemalloc.stop()
        self.assertGreater(sum(map(len, answers[0].body)), 128 * 600_000)

    def test_tooSlow(self) -> None:
        """An answer is broken off when too many of its values were replaced before the client has read them."""
        self.patch(kv, "REPLACED_BYTES_MAX", KEYS // 2)
        answer = self.asking.raw("GET", "/v1/kv/?recurse", x_consul_token=ROOT)
        fill(self.asking, b"new", 9000)
        self.assertRaises(TakesTooLong, b"".join, answer.body)
