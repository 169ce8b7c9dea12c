"""Tests for L{txconsul.records.memory_size}."""

import tracemalloc
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.services import NodeService
from txconsul.records.codec import typed_msgpack
from txconsul.records.field_declarations import Kind, Shape
from txconsul.records.health import HealthCheck
from txconsul.records.kv.keys import DirEntry
from txconsul.records.memory_size import LONG_FACTOR, decoded_size, instance_bytes, memory_size


def instance(checks=1, **service):
    check = HealthCheck(node="node1", check_id="service:web", status="passing", output="HTTP GET: 200 OK")
    return CheckServiceNode(
        node=Node(node="node1", address="10.0.0.1", meta={"zone": "z1"}),
        service=NodeService(id="web1", service="web", port=8080, **service),
        checks=(check,) * checks,
    )


ROWS = {
    "usual": instance(tags=("v1", "prod")),
    "metadata": instance(meta={f"K{number}": "Ab" for number in range(60)}),
    "tags": instance(tags=("ab",) * 200),
    "checks": instance(20),
    "short value": DirEntry(key=b"app/1", value=b"blue"),
    "text": DirEntry(key=b"app/1", value=b"x" * 20_000),
    "binary": DirEntry(key=b"app/1", value=Random(1).randbytes(20_000)),
}


@slow
class EstimateTests(SynchronousTestCase):
    """Estimates are compared with what Python allocates."""

    def test_decoded(self) -> None:
        """
        The estimated size of decoded rows is between 0.8 and 2.5 times the memory that Python allocates for them. For
        long values the upper bound is C{LONG_FACTOR + 1}.
        """
        if not tracemalloc.is_tracing():
            tracemalloc.start()
            self.addCleanup(tracemalloc.stop)
        for name, row in ROWS.items():
            shape = Shape(Kind.LIST, Shape(Kind.RECORD, type(row), False), False)
            data, decode = typed_msgpack.encode(shape, [row] * 200), typed_msgpack.decoder(shape)
            decode(data)
            before = tracemalloc.get_traced_memory()[0]
            rows = decode(data)
            allocated = tracemalloc.get_traced_memory()[0] - before
            estimates = [decoded_size(data, rows), memory_size(rows)]
            if type(row) is CheckServiceNode:
                estimates.append(200 * instance_bytes(row, len(data) // 200))
            for estimate in estimates:
                self.assertTrue(
                    0.8 < estimate / allocated < (LONG_FACTOR + 1 if name in ("text", "binary") else 2.5),
                    (name, estimates, allocated),
                )
            del rows
