"""
Sends requests to Vault's HTTP API. Errors name the address and the cause, and contain no secret.

Source: Vault's documentation of its HTTP API.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from urllib.parse import SplitResult, quote, urlsplit

import msgspec
from twisted.internet.defer import Deferred
from twisted.internet.defer import TimeoutError as DeferredTimeout

from txconsul.basics.credentials import hide_credentials
from txconsul.errors import InvalidRequest, PeerMisbehaved
from txconsul.net.dialing import CannotDial, DialTarget, OutgoingTLS, TLSOptions
from txconsul.net.http_client.client import HTTPClient
from txconsul.net.http_client.http1 import Response
from txconsul.net.tls.certificates import TLSUnusable, identity
from txconsul.providers.ca_context import CAContext, CAUnavailable
from txconsul.providers.vault.settings import ConnectionSettings, socket_path

#: Seconds for a request, including redirects.
REQUEST_SECONDS = 10.0
#: After a request without a response, others fail at once for this many seconds. So they do not pile up.
PAUSE_SECONDS = 1.0
#: A connection that was unused for longer is not used again, as a firewall may have dropped it.
IDLE_SECONDS_MAX = 30.0
#: Seconds after which the files for TLS are read again.
TLS_FILES_SECONDS = 60.0
#: The largest response that is accepted.
RESPONSE_BYTES_MAX = 1 << 20
#: So much of Vault's error message is passed on.
_MESSAGE_CHARACTERS_MAX = 300


class VaultRefused(InvalidRequest):
    """
    Vault responded with an error.

    @ivar code: the HTTP status of its response.
    """

    def __init__(self, text: str, code: int) -> None:
        super().__init__(text)
        self.code = code


class _Errors(msgspec.Struct):
    errors: list[str]


def decode[T](kind: type[T], body: bytes, path: str) -> T:
    """Decode the response to the request for a path. @raise InvalidRequest: it has another form."""
    try:
        return msgspec.json.decode(body, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise InvalidRequest(f"the response to {path} is not one of Vault: {error}") from None


class VaultClient:
    """Requests may overlap; each has its own connection."""

    def __init__(self, settings: ConnectionSettings, context: CAContext) -> None:
        self._settings = settings
        self._network = context.network
        self._clock = context.network.clock
        self._worker = context.worker
        self._socket = socket_path(settings.address)
        self._url = "http://localhost" if self._socket else settings.address
        self._environment = {} if self._socket else context.environment
        url = urlsplit(settings.address)
        self._label = f"Vault at {url.scheme}://{url.netloc.rpartition('@')[2]}{url.path if self._socket else ''}"
        self._tls = TLSOptions(OutgoingTLS(), settings.server_name, settings.verify)
        self._tls_until = float("-inf") if url.scheme == "https" else float("inf")
        self._paused_until = float("-inf")
        #: Unused connections, each with the time of its last use; None while none are kept.
        self._idle: list[tuple[HTTPClient, float]] | None = None
        #: Counts the failures after which no earlier connection is used again.
        self._failures = 0

    @property
    def keeps_connections(self) -> bool:
        """Whether L{keeping_connections} is in effect."""
        return self._idle is not None

    @contextmanager
    def keeping_connections(self) -> Iterator[None]:
        """Within this block, connections are reused. Otherwise each is closed after its request."""
        idle: list[tuple[HTTPClient, float]] = []
        self._idle = idle
        try:
            yield
        finally:
            if self._idle is idle:
                self._idle = None
            for connection, _ in idle:
                connection.close()

    async def request(
        self,
        method: str,
        path: str,
        document: Mapping[str, object] | None = None,
        *,
        namespace: str,
        token: str = "",
        secrets: Iterable[str] = (),
        seconds: float = REQUEST_SECONDS,
    ) -> bytes:
        """
        Send a request, and return the body of the response.

        @param path: after C{/v1/}.
        @param secrets: what the document has that no error may show.
        @raise CAUnavailable: Vault is sealed, overloaded or not reachable.
        @raise VaultRefused: it responded with another error.
        """
        if self._clock.seconds() < self._paused_until:
            raise CAUnavailable(f"{self._label} does not respond")
        headers = {"X-Vault-Token": token, "X-Vault-Namespace": namespace}
        body = b"" if document is None else json.dumps(document).encode()
        sending = Deferred.fromCoroutine(self._send(method, path, headers, body))
        try:
            response = await sending.addTimeout(seconds, self._clock)
        except DeferredTimeout:
            self._paused_until = self._clock.seconds() + PAUSE_SECONDS
            raise CAUnavailable(f"{self._label} did not respond within {seconds:g} s") from None
        except (CannotDial, PeerMisbehaved, ValueError) as error:
            reason = hide_credentials(str(error), (token, *secrets))
            raise CAUnavailable(f"cannot reach {self._label}: {reason}") from None
        if response.body_size > RESPONSE_BYTES_MAX:
            raise InvalidRequest(f"the response of {self._label} has more than {RESPONSE_BYTES_MAX} bytes")
        if 200 <= response.status <= 299:
            return response.body
        message = _message(response, (token, *secrets))
        if response.status == 503 and "sealed" in message:
            raise CAUnavailable(f"{self._label} is sealed")
        if response.status in (412, 429, 502, 503, 504):
            raise CAUnavailable(f"{self._label} is not available: {message}")
        raise VaultRefused(f"{self._label} refused {method} {path}: {message}", response.status)

    async def _send(self, method: str, path: str, headers: Mapping[str, str], body: bytes) -> Response:
        failures = self._failures
        connection = self._take_idle() or await self._new_connection()
        url = f"{self._url}/v1/{quote(path)}"
        try:
            request = connection.prepare(
                url, method, {name: (value,) for name, value in headers.items() if value}, body
            )
            if self._socket:
                request = request._replace(target=DialTarget("", 0, path=self._socket))
            response = await connection.send(request)
        except BaseException:
            connection.close()
            self._leave_node()
            raise
        if response.status >= 500:
            self._leave_node()
        if self._idle is None or failures != self._failures:
            connection.close()
        else:
            self._idle.append((connection, self._clock.seconds()))
        return response

    def _leave_node(self) -> None:
        """
        Use none of the present connections again. Behind a balancer or a DNS name, they stay with a node that is sealed
        or hangs, while a new one reaches the node that has taken over.
        """
        self._failures += 1
        while self._idle:
            self._idle.pop()[0].close()

    def _take_idle(self) -> HTTPClient | None:
        oldest = self._clock.seconds() - IDLE_SECONDS_MAX
        while self._idle and self._idle[0][1] < oldest:
            self._idle.pop(0)[0].close()
        return self._idle.pop()[0] if self._idle else None

    async def _new_connection(self) -> HTTPClient:
        if self._clock.seconds() >= self._tls_until:
            self._tls = await self._worker.run(_load_tls, self._settings)
            self._tls_until = self._clock.seconds() + TLS_FILES_SECONDS
        return HTTPClient(
            self._network,
            self._tls,
            self._environment,
            self._may_follow,
            timeout=REQUEST_SECONDS,
            body_size_max=RESPONSE_BYTES_MAX,
            # Vault's agent and proxy may require the second one.
            defaults={"Content-Type": "application/json", "X-Vault-Request": "true"},
        )

    def _may_follow(self, before: SplitResult, after: SplitResult) -> bool:
        """Return whether a redirect keeps the scheme. A standby server sends one, and the active one gets the token."""
        return not self._socket and before.scheme == after.scheme


def _load_tls(settings: ConnectionSettings) -> TLSOptions:
    """Read the files for TLS. This blocks."""
    try:
        tls = OutgoingTLS(identity(settings.cert_file, settings.key_file, settings.ca_file, settings.ca_path))
    except TLSUnusable as error:
        raise InvalidRequest(f"cannot use TLS with Vault: {error}") from None
    tls.client(settings.verify, ())  # reads the system's authorities
    return TLSOptions(tls, settings.server_name, settings.verify)


def _message(response: Response, secrets: Iterable[str]) -> str:
    """Return Vault's error message on one line. The body of another server's response is not shown."""
    try:
        message = "; ".join(decode(_Errors, response.body, "").errors)
    except InvalidRequest:
        message = ""
    message = hide_credentials(message, secrets)
    return f"{' '.join(message.split())[:_MESSAGE_CHARACTERS_MAX]} (status {response.status})".strip()
