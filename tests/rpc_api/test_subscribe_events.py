"""The decoding of a subscription's events."""

from msgspec import Raw, msgpack
from twisted.trial.unittest import SynchronousTestCase

from txconsul.codec.gomsgpack import BadMessage
from txconsul.rpc_api.subscribe_events import decode_event, packed_event


class DecodingTests(SynchronousTestCase):
    def test_withoutNode(self):
        """An instance with a service but no node is refused."""
        message = packed_event(1, True, [], [Raw(msgpack.encode({"Service": {}}))], None)
        self.assertRaises(BadMessage, list, decode_event(message).updates)
