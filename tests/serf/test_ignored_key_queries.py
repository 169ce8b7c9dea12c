"""A node whose keys other members may not list or change."""

from twisted.trial.unittest import SynchronousTestCase

from tests.serf.pool import SerfPool
from txconsul.serf.keyring_queries import INSTALL, request
from txconsul.serf.outputs import QueryReceived
from txconsul.swim.keyring import Keyring

KEY = b"o" * 16


class IgnoredKeyQueryTests(SynchronousTestCase):
    def ask(self, name, payload):
        """Send a query from n0 to n1."""
        self.pool, self.ring = SerfPool(0, serves_key_queries=False), Keyring([KEY])
        sender = self.pool.add(keyring=Keyring([KEY]))
        self.pool.add(keyring=self.ring)
        self.pool.join_all()
        self.pool.do(sender, lambda: sender.query(name, payload, self.pool.now))
        self.pool.run(1)

    def test_keysStay(self):
        """A node that does not serve key queries keeps its keyring when another member asks it to install a key."""
        self.ask(INSTALL, request(INSTALL, b"n" * 16))
        self.assertEqual([*self.ring.keys], [KEY])

    def test_otherQueriesArrive(self):
        """A node that does not serve key queries still receives other queries."""
        self.ask("uptime", b"")
        self.assertEqual([query.name for query in self.pool.outputs("n1", QueryReceived)], ["uptime"])
