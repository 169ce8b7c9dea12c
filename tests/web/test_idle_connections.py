"""For how long the callers for requests and httpx use an idle connection again."""

from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from txconsul.client.web import requests as adapter
from txconsul.client.web.httpx import ConsulTransport
from txconsul.client.web.pools import IDLE_SECONDS


class IdleTests(SynchronousTestCase):
    def test_requests(self):
        """The adapter closes a connection instead of using it again after its idle time."""
        pool, connection = adapter.ConsulAdapter()._pools.default.poolmanager.connection_from_url("http://a"), Mock()
        pool._get_conn()
        closed = []
        for seconds in IDLE_SECONDS, IDLE_SECONDS + 0.1:
            self.patch(adapter, "monotonic", Mock(side_effect=[0, seconds]))
            pool._put_conn(connection)
            closed.append(pool._get_conn().close.called)
        self.assertEqual(closed, [False, True])

    def test_httpx(self):
        """The transport gives httpx the same idle time."""
        self.assertEqual(ConsulTransport()._pools.default._pool._keepalive_expiry, IDLE_SECONDS)
