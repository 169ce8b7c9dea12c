"""An ASGI application that gets only the requests which the intentions allow, with the name of their caller."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterable, MutableMapping
from contextlib import suppress
from itertools import batched
from typing import Any, NamedTuple
from urllib.parse import unquote

from txconsul.client.mesh.credentials import MeshCredentials
from txconsul.client.mesh.inbound import REVIEW_SECONDS
from txconsul.client.mesh.lockout import ROOT_DROPPED
from txconsul.client.mesh.request_matchers import JudgedRequest
from txconsul.client.mesh.request_paths import RedirectedPath, normalized, path_of_target, without_underscores
from txconsul.client.mesh.rules import IntentionRules
from txconsul.client.web.asgi import Application, Message, Receive, Send
from txconsul.client.web.caller import KEY, MeshCaller
from txconsul.client.web.exchanges import ServedExchange, exchange_of
from txconsul.client.web.mesh_connection import ConnectedService, MeshConnection
from txconsul.client.web.mesh_listener import MeshListener
from txconsul.connect.ca.spiffe import ServiceID, parse_spiffe_id
from txconsul.errors import BadRequest, PermissionDenied, TxconsulError, Unavailable
from txconsul.records.config_entry.base import HTTP_LIKE

#: Of a request's L{MeshConnection} in the C{state} of its scope.
CONNECTION_KEY = "txconsul.connection"
HEADER = b"x-forwarded-client-cert"
#: Running requests that are judged again in one turn of the event loop.
REVIEWS_PER_TURN = 200

_SMALL_LETTER = re.compile("[a-z]")
_TEXTS = {400: b"Bad Request", 403: b"RBAC: access denied", 503: b"The caller cannot be authorized now"}


class _Allowed(NamedTuple):
    """A request that the application has got."""

    peer: ConnectedService
    request: JudgedRequest
    exchange: ServedExchange


class GuardedApp:
    """Gives each request and each WebSocket's handshake the verdict of an Envoy sidecar, for as long as it runs."""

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
        #: By the channel of the exchange.
        self._running: dict[object, _Allowed] = {}

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        """See the specification of ASGI."""
        if scope["type"] == "lifespan":
            return await self.app(scope, receive, send) if self._has_lifespan else None
        connection = scope.get("state", {}).pop(CONNECTION_KEY, None) or MeshConnection()
        exchange = exchange_of(connection, scope, receive)
        try:
            peer, request, protocol = await self._admit(exchange, scope)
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
        allowed = self._running[exchange.channel] = _Allowed(peer, request, exchange)
        self._inbound.calls.open[exchange.channel] = peer.id
        try:
            return await self.app(scope, receive, send)
        finally:
            self._forget_when_over(allowed)

    def _forget_when_over(self, allowed: _Allowed) -> None:
        """Stop reviewing a request when its exchange is over. Unread data keeps that running after the handler."""
        channel = allowed.exchange.channel
        if self._running.get(channel) is not allowed:
            return
        if allowed.exchange.is_running():
            asyncio.get_running_loop().call_later(REVIEW_SECONDS, self._forget_when_over, allowed)
        else:
            self._forget(channel)

    def _forget(self, channel: object) -> None:
        del self._running[channel], self._inbound.calls.open[channel]

    async def _admit(self, exchange: ServedExchange, scope: Message) -> tuple[ConnectedService, JudgedRequest, str]:
        """Return the caller, the judged request and the service's protocol. @raise TxconsulError: it is refused."""
        connection = exchange.connection
        if (peer := connection.peer) is None:
            raise PermissionDenied(connection.refusal)
        self._listener.check_root(connection)
        if connection.is_locked_out:
            if connection.is_websocket or not connection.takes_requests:
                exchange.end()
                raise PermissionDenied(f"{peer.id} may not use its connection: {ROOT_DROPPED}")
            connection.retire()
        credentials, rules = self._inbound.present()
        if refusal := credentials.requirements.inbound_refusal:
            raise PermissionDenied(refusal)
        request = self._read(scope, peer, credentials)
        denial = await self._denial(peer, request, credentials, rules)
        while not denial and (latest := self._inbound.present()[1]) is not rules:  # their review lacks this request
            rules = latest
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
        if _judges_only_caller(credentials, rules):
            return await self._inbound.denial(rules, peer.id, peer.serial)
        is_normalized = not credentials.requirements.normalization.insecure_disable_path_normalization
        return rules.request_denial(peer.id, request, is_normalized=is_normalized)

    async def keep_reviewing(self) -> None:
        """End the responses and WebSockets that changed intentions deny, unless those are missing or outdated."""
        subscriber = self._inbound.subscriber
        while True:
            state = subscriber.state()  # before the pause, since present() has a new value a little later than this
            await asyncio.sleep(REVIEW_SECONDS)
            with suppress(Unavailable):  # then the review is repeated
                credentials, rules = self._inbound.present()
                if not self._inbound.has_outdated_intentions():
                    await self._review(credentials, rules)
                await subscriber.change_of(state)

    async def _review(self, credentials: MeshCredentials, rules: IntentionRules) -> None:
        denials: dict[ServiceID, str] = {}  # so an agent without streams is asked once about each caller
        for batch in batched([*self._running.values()], REVIEWS_PER_TURN, strict=False):
            for allowed in batch:
                peer, request, exchange = allowed
                if peer.id not in denials or not _judges_only_caller(credentials, rules):
                    denials[peer.id] = await self._denial(peer, request, credentials, rules)
                if denials[peer.id] and self._running.get(exchange.channel) is allowed:
                    if exchange.is_running():
                        self._listener.warn(f"Ending a request of {peer.id}: {denials[peer.id]}")
                        exchange.end()
                    self._forget(exchange.channel)  # its handler may ignore the disconnect, but it is no open call
            await asyncio.sleep(0)


def _judges_only_caller(credentials: MeshCredentials, rules: IntentionRules) -> bool:
    """Return whether all requests of a caller have the same verdict."""
    return rules.default_allow is None or credentials.requirements.protocol not in HTTP_LIKE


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
