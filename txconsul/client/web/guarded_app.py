"""An ASGI application that gets only the requests which the intentions allow, with the name of their caller."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterable, MutableMapping
from contextlib import suppress
from typing import Any
from urllib.parse import unquote

from txconsul.client.mesh.credentials import MeshCredentials
from txconsul.client.mesh.inbound import REVIEW_SECONDS
from txconsul.client.mesh.request_matchers import JudgedRequest
from txconsul.client.mesh.request_paths import RedirectedPath, normalized, path_of_target, without_underscores
from txconsul.client.mesh.rules import IntentionRules
from txconsul.client.web.asgi import Application, Message, Receive, Send
from txconsul.client.web.caller import KEY, MeshCaller
from txconsul.client.web.mesh_listener import ConnectedService, MeshConnection, MeshListener
from txconsul.connect.ca.spiffe import ServiceID, parse_spiffe_id
from txconsul.errors import BadRequest, PermissionDenied, TxconsulError, Unavailable
from txconsul.records.config_entry.base import HTTP_LIKE

#: Of a request's L{MeshConnection} in the C{state} of its scope.
CONNECTION_KEY = "txconsul.connection"
HEADER = b"x-forwarded-client-cert"

_DROPPED = "it is from before the CA's old roots were dropped"
_SMALL_LETTER = re.compile("[a-z]")
_TEXTS = {400: b"Bad Request", 403: b"RBAC: access denied", 503: b"The caller cannot be authorized now"}


class GuardedApp:
    """Gives each request and each WebSocket's handshake the verdict of an Envoy sidecar."""

    def __init__(self, app: Application, listener: MeshListener, root_path: str, *, has_lifespan: bool) -> None:
        """
        Wrap an application.

        @param root_path: what the server puts before the path of each request.
        @param has_lifespan: whether the application gets the events of its lifespan.
        """
        self.app = app
        self._listener = listener
        self._inbound = listener.inbound
        self._root_path = root_path
        self._has_lifespan = has_lifespan
        #: The open WebSockets, with their handshakes.
        self._sockets: dict[MeshConnection, tuple[ConnectedService, JudgedRequest]] = {}
        self._reviewing: asyncio.Task[None] | None = None

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        """See the specification of ASGI."""
        if scope["type"] == "lifespan":
            return await self.app(scope, receive, send) if self._has_lifespan else None
        connection = scope.get("state", {}).pop(CONNECTION_KEY, None) or MeshConnection()
        try:
            peer, request, protocol = await self._admit(connection, scope)
        except RedirectedPath as redirect:
            location = redirect.args[0] + (b"?" + scope["query_string"] if scope["query_string"] else b"")
            return await respond(scope, send, 307, (b"location", location))
        except TxconsulError as error:
            self._listener.warn(str(error))
            status = 400 if isinstance(error, BadRequest) else 503 if isinstance(error, Unavailable) else 403
            return await respond(scope, send, status)
        scope["raw_path"] = self._root_path.encode() + request.path
        scope["path"] = self._root_path + unquote(request.path.decode())
        scope["headers"] = [*request.headers]
        scheme = _scheme_of(request, protocol)
        scope["scheme"] = scheme.replace("http", "ws") if scope["type"] == "websocket" else scheme
        scope[KEY] = MeshCaller(peer.id.service, peer.id.datacenter)
        if scope["type"] != "websocket":
            return await self.app(scope, receive, send)
        self._sockets[connection] = peer, request
        self._inbound.calls.open[connection] = peer.id
        self._reviewing = self._reviewing or asyncio.get_running_loop().create_task(self._keep_reviewing())
        try:
            return await self.app(scope, receive, send)
        finally:
            self._forget_when_closed(connection)

    def _forget_when_closed(self, connection: MeshConnection) -> None:
        """Stop reviewing a WebSocket when its connection ends. Unread messages keep that open after the handler."""
        if connection.is_open():
            asyncio.get_running_loop().call_later(REVIEW_SECONDS, self._forget_when_closed, connection)
            return
        del self._sockets[connection], self._inbound.calls.open[connection]
        if self._reviewing and not self._sockets:
            self._reviewing.cancel()
            self._reviewing = None

    async def _admit(self, connection: MeshConnection, scope: Message) -> tuple[ConnectedService, JudgedRequest, str]:
        """Return the caller, the judged request and the service's protocol. @raise TxconsulError: it is refused."""
        if (peer := connection.peer) is None:
            raise PermissionDenied(connection.refusal)
        credentials, rules = self._inbound.present()
        if connection.closing_mark < credentials.closing_mark:
            if connection.closing_mark < self._listener.enforced_mark or scope["type"] == "websocket":
                connection.abort()
                raise PermissionDenied(f"Closing a connection of {peer.id}: {_DROPPED}")
            connection.shut_down()
        if refusal := credentials.requirements.inbound_refusal:
            raise PermissionDenied(refusal)
        request = self._read(scope, peer, credentials)
        denial = await self._denial(peer, request, credentials, rules)
        self._inbound.calls.add(peer.id, not denial)
        if denial:
            raise PermissionDenied(f"{peer.id} may not come in: {denial}")
        return peer, request, credentials.requirements.protocol

    def _read(self, scope: Message, peer: ConnectedService, credentials: MeshCredentials) -> JudgedRequest:
        method, requirements = scope.get("method", "GET"), credentials.requirements
        if _SMALL_LETTER.search(method):
            raise BadRequest("the method of a request has small letters")
        path = path_of_target(scope["raw_path"].removeprefix(self._root_path.encode()))
        headers = [
            (name.lower(), value) for name, value in scope["headers"] if name.lower().replace(b"_", b"-") != HEADER
        ]
        if sum(name == b"host" for name, _ in headers) > 1:
            raise BadRequest("a request names several hosts")
        if requirements.protocol in HTTP_LIKE:
            headers = without_underscores(headers, requirements.normalization.headers_with_underscores_action)
            path = normalized(path, requirements.normalization)
        return JudgedRequest(method.encode(), path, scope["query_string"], [*headers, (HEADER, peer.header)])

    async def _denial(
        self, peer: ConnectedService, request: JudgedRequest, credentials: MeshCredentials, rules: IntentionRules
    ) -> str:
        requirements = credentials.requirements
        if rules.default_allow is None or requirements.protocol not in HTTP_LIKE:
            return await self._inbound.denial(rules, peer.id, peer.serial)
        is_normalized = not requirements.normalization.insecure_disable_path_normalization
        return rules.request_denial(peer.id, request, is_normalized=is_normalized)

    async def _keep_reviewing(self) -> None:
        """
        Close the WebSockets from before a drop of old roots. Also close those that changed intentions deny, unless the
        intentions are missing or outdated.
        """
        subscriber = self._inbound.subscriber
        while True:
            state = subscriber.state()  # before the pause, since present() has a new value a little later than this
            await asyncio.sleep(REVIEW_SECONDS)
            mark = self._inbound.closing_mark()
            for connection, (peer, _) in [*self._sockets.items()]:
                if connection.closing_mark < mark:
                    self._close(connection, peer, _DROPPED)
            with suppress(Unavailable):  # then the review is repeated
                credentials, rules = self._inbound.present()
                for connection, (peer, request) in (
                    [] if self._inbound.has_outdated_intentions() else [*self._sockets.items()]
                ):
                    if denial := await self._denial(peer, request, credentials, rules):
                        self._close(connection, peer, denial)
                await subscriber.change_of(state)

    def _close(self, connection: MeshConnection, peer: ConnectedService, reason: str) -> None:
        self._listener.warn(f"Closing a WebSocket of {peer.id}: {reason}")
        connection.abort()


def _scheme_of(request: JudgedRequest, protocol: str) -> str:
    """Return the scheme that the caller names, or else the one that an application has behind Envoy."""
    named = b",".join(value for name, value in request.headers if name == b"x-forwarded-proto").strip()
    if named in (b"http", b"https"):
        return named.decode()
    return "https" if protocol in HTTP_LIKE else "http"


async def respond(scope: Message, send: Send, status: int, *headers: tuple[bytes, bytes], text: bytes = b"") -> None:
    """Respond to a request that the application does not get."""
    if scope["type"] == "websocket":
        await send({"type": "websocket.close"})  # before the handshake is accepted, the server responds with 403
        return
    body = text or _TEXTS.get(status, b"")
    content = [(b"content-type", b"text/plain"), (b"content-length", b"%d" % len(body))]
    await send({"type": "http.response.start", "status": status, "headers": [*content, *headers]})
    await send({"type": "http.response.body", "body": body})


WSGIApplication = Callable[[MutableMapping[str, Any], Any], Iterable[bytes]]


def with_caller(app: WSGIApplication) -> WSGIApplication:
    """Return a WSGI application whose environment has the caller. All its requests must come by a L{GuardedApp}."""

    def call(environ: MutableMapping[str, Any], start_response: Any) -> Iterable[bytes]:
        id = parse_spiffe_id(environ["HTTP_X_FORWARDED_CLIENT_CERT"].partition(";URI=")[2])
        assert isinstance(id, ServiceID)
        environ[KEY] = MeshCaller(id.service, id.datacenter)
        return app(environ, start_response)

    return call
