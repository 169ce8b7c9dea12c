"""An ASGI and a WSGI application that know nothing of the mesh. Both have Django's admin at C{/admin/}."""

import asyncio
import json
from functools import cache
from random import Random

USER, PASSWORD = "alice", "a password"
#: More than the buffers of a socket hold.
LARGE = Random(0).randbytes(1 << 16) * 96
#: The status, the headers and the parts of the body, by path.
RESPONSES = {
    "/length": (200, [("Content-Length", "5"), ("Content-Type", "text/plain")], [b"hello"]),
    "/chunked": (200, [], [b"one,", b"", b"two"]),
    "/cookies": (201, [("Set-Cookie", "a=1; Path=/a"), ("Set-Cookie", "b=2; Path=/b"), ("X-Empty", "")], [b"made"]),
    "/empty": (204, [], []),
    "/unchanged": (304, [("ETag", '"1"')], []),
    "/moved": (302, [("Location", "/length"), ("Content-Length", "0")], []),
    "/busy": (503, [("Retry-After", "1")], [b"later"]),
    "/large": (200, [("Content-Length", str(len(LARGE))), ("Connection", "close")], [LARGE]),
}


def _describe(values):
    """Return a scope or an environment as JSON. An object is given by the name of its type."""
    return json.dumps(values, default=lambda one: one.decode("latin1") if type(one) is bytes else type(one).__name__)


def _response(path, body, seen):
    if path == "/error":
        raise RuntimeError("an error before the response")
    if path == "/incomplete":
        return 200, [], _fail_after_first_part()
    return RESPONSES.get(path) or (200, [], [body if path == "/echo" else _describe(seen).encode()])


def _fail_after_first_part():
    yield b"one,"
    raise RuntimeError("an error in the response")


async def asgi(scope, receive, send):
    if scope["type"] == "lifespan":
        scope["state"]["pool"] = "open"
        for _ in ("startup", "shutdown"):
            event = (await receive())["type"]
            print(event)
            await send({"type": f"{event}.complete"})
    elif scope["type"] == "websocket":
        await _serve_websocket(scope, receive, send)
    elif scope["path"].startswith("/admin/"):
        await (await asyncio.to_thread(_django, "asgi"))(scope, receive, send)
    elif scope["path"].startswith("/fastapi"):
        await _fastapi()(scope, receive, send)
    else:
        await _serve_request(scope, receive, send)


def _report(scope, event):
    """Print an event of a request that has an ID."""
    if id := dict(scope["headers"]).get(b"x-id"):
        print(id.decode(), event)


async def _serve_request(scope, receive, send):
    _report(scope, "began")
    messages = [await receive()]
    while messages[-1].get("more_body"):
        messages.append(await receive())
    if scope["path"] == "/events":
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": b"first\n", "more_body": True})
        messages.append(await receive())
    _report(scope, f"ended: {messages[-1]['type']}")
    if messages[-1]["type"] == "http.disconnect":
        return
    status, headers, parts = _response(scope["path"], b"".join(one["body"] for one in messages), scope)
    encoded = [(name.lower().encode(), value.encode()) for name, value in headers]
    await send({"type": "http.response.start", "status": status, "headers": encoded})
    for part in parts:
        await send({"type": "http.response.body", "body": part, "more_body": True})
    await send({"type": "http.response.body"})


async def _serve_websocket(scope, receive, send):
    """Return each message, but answer C{scope} with the scope, and close at C{close}."""
    await receive()
    if scope["path"] == "/refused":
        return await send({"type": "websocket.close"})
    await send({"type": "websocket.accept", "subprotocol": scope["subprotocols"][-1]})
    while (message := await receive())["type"] == "websocket.receive":
        if message.get("text") == "close":
            return await send({"type": "websocket.close", "code": 4001, "reason": "done"})
        reply = {"text": _describe(scope)} if message.get("text") == "scope" else message
        await send({**reply, "type": "websocket.send"})
    return _report(scope, f"ended: {message['code']}")


def wsgi(environ, start_response):
    if environ["PATH_INFO"].startswith("/admin/"):
        return _django("wsgi")(environ, start_response)
    if environ["PATH_INFO"] == "/flask":
        return _flask()(environ, start_response)
    status, headers, parts = _response(environ["PATH_INFO"], environ["wsgi.input"].read(), environ)
    start_response(f"{status} Status", headers)
    return parts


@cache
def _fastapi():
    from fastapi import FastAPI

    app = FastAPI()
    app.get("/fastapi/")(lambda: "hello")
    return app


@cache
def _flask():
    import flask

    app = flask.Flask(__name__)
    app.post("/flask")(lambda: flask.request.get_data())
    return app


@cache
def _django(interface):
    """Set up Django with its usual middleware, and with one administrator in a database in the working directory."""
    import django
    from django.conf import settings
    from django.contrib import admin, auth
    from django.core.asgi import get_asgi_application
    from django.core.management import call_command
    from django.core.wsgi import get_wsgi_application
    from django.urls import path

    processors = ["django.template.context_processors.request", "django.contrib.auth.context_processors.auth"]
    templates = {"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}
    apps = ("admin", "auth", "contenttypes", "sessions", "messages")
    settings.configure(
        SECRET_KEY="only for tests",
        ALLOWED_HOSTS=["*"],
        STATIC_URL="/static/",
        INSTALLED_APPS=[f"django.contrib.{name}" for name in apps],
        MIGRATION_MODULES=dict.fromkeys(apps),
        MIDDLEWARE=[
            "django.middleware.security.SecurityMiddleware",
            "django.contrib.sessions.middleware.SessionMiddleware",
            "django.middleware.common.CommonMiddleware",
            "django.middleware.csrf.CsrfViewMiddleware",
            "django.contrib.auth.middleware.AuthenticationMiddleware",
            "django.contrib.messages.middleware.MessageMiddleware",
        ],
        TEMPLATES=[{**templates, "OPTIONS": {"context_processors": processors}}],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}},
        PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],  # the default is slow on purpose
    )
    django.setup()
    settings.ROOT_URLCONF = (path("admin/", admin.site.urls),)
    call_command("migrate", run_syncdb=True, verbosity=0)
    auth.get_user_model().objects.create_superuser(USER, password=PASSWORD)
    return get_asgi_application() if interface == "asgi" else get_wsgi_application()
