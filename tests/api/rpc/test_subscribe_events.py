"""The decoding of a subscription's events."""

from msgspec import Raw, msgpack
from twisted.trial.unittest import SynchronousTestCase

from txconsul.api.rpc.subscribe_events import decode_event, packed_event
from txconsul.records.codec.gomsgpack import BadMessage


class DecodingTests(SynchronousTestCase):
    def test_withoutNode(self):
        """An instance with a service but no node is refused."""
        message = packed_event(1, True, [], [Raw(msgpack.encode({"Service": {}}))], None)
        self.assertRaises(BadMessage, list, decode_event(message).updates)
