"""A subscriber gets the server's instances, whether the events are msgpack or protobuf."""

import zlib
from itertools import product

from msgspec import Raw, Struct
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.cache.streaming.instances import StreamedInstances
from txconsul.api.rpc.service_versions import NOTHING
from txconsul.api.rpc.subscribe_events import (
    COMPRESSED_BYTES_MAX,
    InstancesSummary,
    compress,
    decode_event,
    encode_update,
    packed_event,
)
from txconsul.basics.steps import finish
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService, Upstream
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.health import HealthCheck

#: All have the same indexes, as they may after a restore. The names of their nodes differ only in case.
INSTANCES = [
    CheckServiceNode(
        node=Node(node=name), service=NodeService(id="s", meta={"a": "", "b": ""}, proxy=proxy), checks=checks
    )
    for name in "nN"
    for proxy in (ConnectProxyConfig(), ConnectProxyConfig(upstreams=(Upstream(destination_name="db"),)))
    for checks in (None, (HealthCheck(output="x" * 20_000), HealthCheck()))
]


def receive(states, is_packed):
    """Return what a subscriber has after a service has had each list of instances."""
    streamed, earlier = StreamedInstances(), NOTHING
    for index, instances in enumerate(states, 1):
        version = finish(earlier.with_instances(index, instances, False))
        summary = InstancesSummary(version.digest, False, True)
        for event in map(decode_event, finish(version.messages(earlier, summary, is_packed))):
            finish(streamed.add(event))
            if event.summary == summary:
                finish(streamed.commit(event))
        earlier = version
    return [row.instance for row in streamed.rows.values()]


def copied(value):
    """Return an equal value that shares no record with it, and has its maps in another order."""
    if isinstance(value, Struct):
        return type(value)(**{name: copied(getattr(value, name)) for name in value.__struct_fields__})
    if isinstance(value, dict):
        return {key: copied(value[key]) for key in reversed(value)}
    return tuple(map(copied, value)) if isinstance(value, tuple) else value


class FormatTests(SynchronousTestCase):
    def test_changes(self):
        """
        After a change from any list of instances to any other, the subscriber has exactly the new list, with msgpack
        and with protobuf.
        """
        states = [[], *([one] for one in INSTANCES)]
        for before, after, is_packed in product(states, states, (False, True)):
            self.assertEqual(receive([before, after], is_packed), after)

    def test_equalDigests(self):
        """Equal instances have equal digests, also if their empty parts are copies, as at a follower."""
        for instance in INSTANCES:
            self.assertEqual(encode_update(copied(instance)).digest, encode_update(instance).digest)

    def test_compressed(self):
        """Events on both sides of the limit for compression can be decoded."""
        overhead = len(packed_event(7, True, [("n", "x" * 70_000)], [], None)) - 70_000
        for size, is_smaller in ((COMPRESSED_BYTES_MAX - 1, True), (COMPRESSED_BYTES_MAX, False)):
            key = "n", "x" * (size - overhead)
            message = compress(packed_event(7, True, [key], [], None))
            self.assertEqual((len(message) < size, [*decode_event(message).updates]), (is_smaller, [(key, None, 0)]))

    def test_malformedCompression(self):
        """A compressed event is refused if it is damaged, truncated or too large."""
        small, large = (packed_event(1, True, [("n", "x" * size)], [], None) for size in (1, COMPRESSED_BYTES_MAX))
        for data in (b"damaged", zlib.compress(small)[:-1], zlib.compress(large)):
            self.assertRaises(BadMessage, decode_event, b"\1" + data)

    def test_malformed(self):
        """A truncated event is refused, and so is one whose row is not a complete instance."""
        rows = (b"\x80", b"\x01", b"\xc0", b"\x81\xa4Node\x80")
        for message in (b"\0", b"\0\x95\x01", *(packed_event(1, True, [], [Raw(row)], None) for row in rows)):
            with self.assertRaises(BadMessage):
                [*decode_event(message).updates]
