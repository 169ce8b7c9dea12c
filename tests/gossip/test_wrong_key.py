"""A node notes who refuses its key, and adopts the key of the servers."""

from twisted.logger import capturedLogs

from tests.gossip.pools import KEY, MemoryPoolCase
from txconsul.swim.keyring import Keyring
from txconsul.swim.outputs import StreamRequest
from txconsul.swim.stream import PushPull

OTHER_KEY = bytes(32)


class RefusalTests(MemoryPoolCase):
    def test_otherKey(self):
        """
        After two failed joins, C{refused_by} lists the node with another gossip key, but not the port where nothing
        listens.
        """
        node, other = self.open(1, keyring=Keyring([KEY])), self.open(2, keyring=Keyring([OTHER_KEY]))
        joins = [node.join("10.0.0.2", port) for port in (7946, 7947)]
        self.advance(1)
        for join in joins:
            self.failureResultOf(join)
        self.assertEqual([*node.refused_by], [other.core.swim.me.address])

    def test_tls(self):
        """An address whose stream fails with a TLS certificate error is listed in C{refused_by}."""
        node, address = self.open(1), (bytes([10, 0, 0, 2]), 7946)
        node._protocol.failed(StreamRequest(-1, address, PushPull(True, [], b""), 1.0), "tls: bad certificate")
        self.assertEqual([*node.refused_by], [address])


class AdoptKeyTests(MemoryPoolCase):
    def test_withoutEncryption(self):
        """C{adopt_key} does not turn on encryption for a node without a keyring."""
        node = self.open(1)
        node.adopt_key(KEY)
        self.assertIsNone(node.keyring)

    def test_sameKey(self):
        """C{adopt_key} logs nothing if the node already uses that key."""
        node = self.open(1, keyring=Keyring([KEY]))
        with capturedLogs() as events:
            node.adopt_key(KEY)
        self.assertEqual(events, [])

    def test_onlyWhileRunning(self):
        """C{adopt_key} changes the primary key of a running node, but not of a stopped one."""
        node = self.open(1, keyring=Keyring([KEY]))
        node.adopt_key(OTHER_KEY)
        node.stopService()
        node.adopt_key(KEY)
        self.assertEqual(node.keyring.primary, OTHER_KEY)
