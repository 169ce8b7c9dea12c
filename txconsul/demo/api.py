"""The demo's service C{api}: an ASGI application that C{txconsul connect uvicorn} runs. It greets its caller."""

from __future__ import annotations

from txconsul.client.web.asgi import Message, Receive, Send
from txconsul.client.web.caller import caller_of


async def app(scope: Message, receive: Receive, send: Send) -> None:
    """Respond to each request that the intentions have allowed."""
    if scope["type"] == "http":
        text = f"api serves {scope['path']} to {caller_of(scope).service}\n"
        await send({"type": "http.response.start", "status": 200, "headers": [(b"content-type", b"text/plain")]})
        await send({"type": "http.response.body", "body": text.encode()})
