"""What a WSGI application under uvicorn reads of a body of unknown length."""

import asyncio
from unittest.mock import AsyncMock

from twisted.trial.unittest import SynchronousTestCase
from uvicorn.middleware.wsgi import WSGIMiddleware

from txconsul.client.web.wsgi_bodies import with_terminated_input

SCOPE = {"type": "http", "method": "POST", "path": "/", "query_string": b"", "http_version": "1.1", "headers": []}


class BodyTests(SynchronousTestCase):
    def bodies_read(self, last_message):
        bodies = []

        def app(environ, start_response):
            bodies.append(environ["wsgi.input"].read() if environ.get("wsgi.input_terminated") else b"")
            self.length = environ.get("CONTENT_LENGTH")
            start_response("200 OK", [])
            return []

        adapter = WSGIMiddleware(app)
        self.addCleanup(adapter.executor.shutdown)
        self.flushWarnings()  # uvicorn prefers a2wsgi
        receive = AsyncMock(side_effect=[{"type": "http.request", "body": b"one,", "more_body": True}, last_message])
        asyncio.run(with_terminated_input(adapter, adapter)({**SCOPE}, receive, AsyncMock()))
        return bodies

    def test_complete(self):
        """A WSGI application reads the whole body of a request that arrives in two parts without a length."""
        self.assertEqual(self.bodies_read({"type": "http.request", "body": b"two"}), [b"one,two"])

    def test_length(self):
        """For a body of unknown length, the WSGI application gets the total length in C{CONTENT_LENGTH}."""
        self.bodies_read({"type": "http.request", "body": b"two"})
        self.assertEqual(self.length, "7")

    def test_interrupted(self):
        """If the client disconnects before the end of the body, the WSGI application is not called."""
        self.assertEqual(self.bodies_read({"type": "http.disconnect"}), [])
