"""The applications of L{tests.mesh.test_uvicorn_serving}."""

import asyncio

#: More than the buffers of a connection hold.
PIECE_BYTES = 12_000_000


async def careless(scope, receive, send):
    """Respond with the scheme, or at C{/large} with two large pieces. Take the lifespan for a request."""
    await receive()
    if scope["type"] == "websocket":
        await send({"type": "websocket.accept"})
        await send({"type": "websocket.send", "text": scope["scheme"]})
        await send({"type": "websocket.send", "bytes": bytes(PIECE_BYTES)})
        if scope["path"] != "/returns":
            await receive()
        print("ended", scope["path"], flush=True)
        return
    await send({"type": "http.response.start", "status": 200})
    if scope["path"] == "/large":
        await send({"type": "http.response.body", "body": bytes(PIECE_BYTES), "more_body": True})
        await send({"type": "http.response.body", "body": bytes(PIECE_BYTES)})
        asyncio.get_running_loop().call_later(0.05, lambda: print("the default timeout is over", flush=True))
    else:
        await send({"type": "http.response.body", "body": scope["scheme"].encode()})


def impatient_loop(loop):
    """Return an event loop whose servers have almost no time to end TLS, unless they ask for more."""
    create_server = loop.create_server
    loop.create_server = lambda *args, **options: create_server(*args, **{"ssl_shutdown_timeout": 0.01, **options})
    return loop


def asyncio_loop():
    return impatient_loop(asyncio.new_event_loop())


def uvloop_loop():
    import uvloop

    return impatient_loop(uvloop.new_event_loop())


async def raising(scope, receive, send):
    await receive()
    raise KeyError("path")


async def reporting(scope, receive, send):
    """Print the events of the lifespan."""
    for _ in range(2):
        event = (await receive())["type"]
        print(event, flush=True)
        await send({"type": f"{event}.complete"})
