"""Lets a WSGI application read a body of unknown length, as gunicorn does."""

from __future__ import annotations

from contextlib import suppress
from io import BytesIO
from typing import Any

from txconsul.client.web.asgi import Application, Message, Receive, Send


class _IncompleteBody(ConnectionError):
    """The connection was lost before the end of a request's body."""


def _with_end_of_body(environ: dict[str, Any]) -> dict[str, Any]:
    """Say where the body ends. Django needs a length, which is known if the adapter has read it all."""
    if isinstance(body := environ["wsgi.input"], BytesIO) and (length := len(body.getvalue())):
        environ.setdefault("CONTENT_LENGTH", str(length))
    return {**environ, "wsgi.input_terminated": True}


def with_terminated_input(app: Application, adapter: Any) -> Application:
    """
    Return an application whose C{wsgi.input} may be read to its end. An interrupted body never looks complete.

    @param adapter: the middleware in C{app} that calls the WSGI application. It takes a lost connection for the end.
    """
    wsgi_app = adapter.app
    adapter.app = lambda environ, start_response: wsgi_app(_with_end_of_body(environ), start_response)

    async def call(scope: Message, receive: Receive, send: Send) -> None:
        async def receive_body() -> Message:
            if (message := await receive())["type"] == "http.disconnect":
                raise _IncompleteBody("the caller has not sent the whole body")
            return message

        with suppress(_IncompleteBody):
            await app(scope, receive_body, send)

    return call
