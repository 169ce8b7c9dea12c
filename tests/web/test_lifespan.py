"""Which exceptions in the lifespan of an application end its server."""

import asyncio
from unittest.mock import AsyncMock, MagicMock

from twisted.trial.unittest import SynchronousTestCase

from txconsul.client.web.asgi import RegisteredApp

COMPLETE = ["lifespan.startup.complete", "lifespan.shutdown.complete"]


def events_sent(*responses, is_optional):
    """Return what the server gets of an application that responds so to its startup, and then raises an exception."""

    async def app(scope, receive, send):
        await receive()
        for response in responses:
            await send({"type": response})
        raise OSError("no database")

    registered = RegisteredApp(app, "web", 80, client=MagicMock())
    registered._is_lifespan_optional = is_optional
    receive, send = AsyncMock(side_effect=[{"type": "lifespan.startup"}, {"type": "lifespan.shutdown"}]), AsyncMock()
    asyncio.run(registered({"type": "lifespan"}, receive, send))
    return [call.args[0]["type"] for call in send.call_args_list]


class LifespanTests(SynchronousTestCase):
    def test_required(self):
        """If the lifespan is required, an exception in the application's startup propagates to the server."""
        self.assertRaises(OSError, events_sent, is_optional=False)

    def test_optional(self):
        """
        If the lifespan is optional, an exception in the application's startup logs a warning, and the server is told
        that startup and shutdown are complete.
        """
        with self.assertLogs("txconsul.client", "WARNING"):
            self.assertEqual(events_sent(is_optional=True), COMPLETE)

    def test_reportedFailure(self):
        """
        If an application sends C{lifespan.startup.failed}, its exception propagates even though the lifespan is
        optional.
        """
        self.assertRaises(OSError, events_sent, "lifespan.startup.failed", is_optional=True)

    def test_takenForRequest(self):
        """An application that responds as if to a request has no lifespan. The server does not get that response."""
        self.assertEqual(events_sent("http.response.start", is_optional=False), COMPLETE)
