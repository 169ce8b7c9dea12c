"""The applications that the tests run by C{txconsul connect uvicorn}."""

import json

from txconsul.client.web.caller import caller_of


async def echo(scope, receive, send):
    """Respond with what the application sees of a request, and return the messages of a WebSocket."""
    if scope["type"] == "websocket":
        await receive()
        await send({"type": "websocket.accept"})
        while (message := await receive())["type"] == "websocket.receive":
            await send({**message, "type": "websocket.send"})
    elif scope["type"] == "http":
        while (await receive()).get("more_body"):
            pass
        seen = {
            "path": (scope["raw_path"] + (b"?" + scope["query_string"]).removesuffix(b"?")).decode(),
            "decoded": scope["path"],
            "headers": [(name.decode(), value.decode()) for name, value in scope["headers"]],
            "caller": caller_of(scope).service,
            "client": scope["client"][0],
            "version": scope["http_version"],
        }
        body = json.dumps(seen).encode()
        await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"%d" % len(body))]})
        await send({"type": "http.response.body", "body": body})


def flask_app():
    import flask

    app = flask.Flask(__name__)
    app.add_url_rule("/v1/<path:rest>", "greet", lambda rest: f"hello, {caller_of(flask.request.environ).service}")
    app.add_url_rule("/header", "header", lambda: flask.request.headers["X-Forwarded-Client-Cert"])
    return app


def django_app():
    from django.conf import settings
    from django.core.asgi import get_asgi_application
    from django.http import HttpResponse
    from django.urls import path

    def greet(request, rest):
        return HttpResponse(f"hello, {caller_of(request.scope).service}")

    settings.configure(ROOT_URLCONF=(path("v1/<path:rest>", greet),), ALLOWED_HOSTS=["*"])
    return get_asgi_application()
