"""
An application for uvicorn and one for Twisted, whose responses can last.

C{/endless} sends the machine's monotonic time again and again, and C{/large} more than sockets can hold. Each response
begins only when the request's body is complete.
"""

import asyncio
import time

from twisted.internet.task import LoopingCall
from twisted.web.resource import Resource
from twisted.web.server import NOT_DONE_YET

from txconsul.client.web import mesh_connection

LARGE_BYTES = 12 << 20
_PAUSE_SECONDS = 0.1


def _now():
    return b"<%f>" % time.monotonic()


def _body(path):
    return bytes(LARGE_BYTES) if path == "/large" else b"done"


async def asgi(scope, receive, send):
    """C{/cutoff?SECONDS} also sets how long responses may run after a lockout."""
    if scope["type"] != "http":
        return
    while (message := await receive()).get("more_body"):
        pass
    if message["type"] == "http.disconnect":
        return
    if scope["path"] == "/cutoff":
        mesh_connection.RESPONSE_SECONDS = float(scope["query_string"])
    await send({"type": "http.response.start", "status": 200})
    if scope["path"] != "/endless":
        await send({"type": "http.response.body", "body": _body(scope["path"])})
        return
    disconnected = asyncio.create_task(receive())
    while not disconnected.done():
        await send({"type": "http.response.body", "body": _now(), "more_body": True})
        await asyncio.wait([disconnected], timeout=_PAUSE_SECONDS)


class Page(Resource):
    isLeaf = True

    def render(self, request):
        request.channel._savedTimeOut = None  # a busy machine must not make an idle connection end
        if request.path != b"/endless":
            return _body(request.path.decode())
        writing = LoopingCall(lambda: request.write(_now()))
        writing.start(_PAUSE_SECONDS)
        request.notifyFinish().addErrback(lambda _: writing.stop())
        return NOT_DONE_YET
