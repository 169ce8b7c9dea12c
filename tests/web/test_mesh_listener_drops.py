"""What a L{MeshListener} does when the CA's old roots are dropped."""

import asyncio
from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from tests.waiting import eventually_in_asyncio
from txconsul.client.web import mesh_listener
from txconsul.client.web.mesh_listener import MeshListener


class DropTests(SynchronousTestCase):
    def setUp(self):
        self.patch(mesh_listener, "REVIEW_SECONDS", 0)
        inbound = Mock(closing_mark=lambda: 1, subscriber=Mock(change_of=lambda state: asyncio.Event().wait()))
        self.listener = MeshListener(inbound, speaks_http2=False, offers_http2=False)
        self.old, self.new = Mock(closing_mark=0), Mock(closing_mark=1)
        self.listener._connections.update([self.old, self.new])

    def test_pause(self):
        """A drop is not enforced at once, so that busy connections can end with a response."""

        async def run():
            following = asyncio.Task(self.listener.follow_closing_mark(), eager_start=True)
            self.assertEqual((self.listener.enforced_mark, self.old.shut_down.called), (0, False))
            following.cancel()

        asyncio.run(run())

    def test_enforced(self):
        """After the pause, the drop is enforced, and only the earlier connections are shut down."""

        async def run():
            following = asyncio.create_task(self.listener.follow_closing_mark())
            await eventually_in_asyncio(lambda: self.old.shut_down.called)
            following.cancel()

        asyncio.run(run())
        self.assertEqual((self.listener.enforced_mark, self.new.shut_down.called), (1, False))
