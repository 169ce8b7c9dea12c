"""Requests to one agent, over persistent connections."""

from __future__ import annotations

import sys
from collections.abc import Container, Mapping
from urllib.parse import urlencode

from twisted.internet.defer import Deferred, DeferredSemaphore
from twisted.internet.defer import TimeoutError as DeferredTimeout
from twisted.internet.task import deferLater

from txconsul.client.async_results import running_loop
from txconsul.client.errors import Refused, Unreachable
from txconsul.client.event_loop import current_network, now
from txconsul.errors import PeerMisbehaved
from txconsul.interfaces import INetwork
from txconsul.net.dialing import CannotDial, OutgoingTLS, TLSOptions
from txconsul.net.http.agent_settings import Settings
from txconsul.net.http.client import HTTPClient, same_host
from txconsul.net.http.http1 import Response
from txconsul.net.tls.certificates import identity

#: Requests at a time. Servers refuse too many connections of one address.
REQUESTS_MAX = 16
#: Seconds that a blocking query waits at the server, so that a broken connection is noticed soon.
WAIT_SECONDS = 60.0
#: Servers add up to this part of the time, so that not all queries end at once.
_WAIT_SPREAD = 1 / 16

Params = Mapping[str, str | tuple[str, ...]]
_NONE: Params = {}


class Connection:
    """
    Sends requests, some at a time. Blocking queries and renewals of sessions do not wait for others.

    @ivar timeout: seconds for a request, in addition to the time that it waits as a blocking query.
    """

    def __init__(
        self,
        settings: Settings,
        environment: Mapping[str, str],
        timeout: float,
        idle_max: int,
        network: INetwork | None,
    ) -> None:
        """
        @param idle_max: idle connections that stay open.
        @param environment: may name proxies; see L{txconsul.net.http.proxy_settings}.
        @param network: by default that of the event loop which runs at a request.
        @raise TLSUnusable: a file for TLS cannot be used.
        """
        self.timeout = timeout
        self._settings = settings
        self._environment = environment
        self._idle_max = idle_max
        self._fixed_network = network
        self._network: INetwork | None = None
        self._loop: object = None
        self._semaphore = DeferredSemaphore(REQUESTS_MAX)
        self._idle: list[HTTPClient] = []
        self._busy: set[HTTPClient] = set()
        self._headers = {"User-Agent": "txconsul", **settings.credentials}
        files = (settings.client_cert, settings.client_key, settings.ca_file, settings.ca_path)
        server_name = settings.server_name or ("localhost" if settings.unix else "")
        self._tls = TLSOptions(OutgoingTLS(identity(*files), server_name), verify=settings.verify)
        self._url = f"{settings.scheme}://{settings.host}{settings.prefix}"

    @property
    def has_token(self) -> bool:
        """Whether requests are sent with a token."""
        return bool(self._settings.token)

    # ---- the event loop ----

    @property
    def network(self) -> INetwork:
        """The network of the event loop that runs."""
        if self._fixed_network is not None:
            return self._fixed_network
        loop = running_loop()
        if self._network is None or loop is not self._loop:
            self._idle.clear()  # their loop has ended
            self._busy.clear()
            self._network, self._loop = current_network(), loop
        return self._network

    def seconds(self) -> float:
        """The time of a clock that is never set back."""
        return now() if self._fixed_network is None else self._fixed_network.clock.seconds()  # type: ignore[no-any-return]

    async def sleep(self, seconds: float) -> None:
        """Wait for some seconds."""
        await deferLater(self.network.clock, seconds)

    async def close(self) -> None:
        """Close all connections. Requests that wait for a response fail."""
        if not self._idle and not self._busy:
            return
        for client in (*self._idle, *self._busy):
            client.close()
        self._idle.clear()
        await self.sleep(0)  # the sockets are closed in the next turn

    # ---- requests ----

    async def request(
        self,
        method: str,
        path: str,
        params: Params = _NONE,
        body: bytes = b"",
        *,
        allowed: Container[int] = (),
        timeout: float | None = None,
    ) -> Response:
        """
        Send a request.

        @param path: escaped.
        @param allowed: statuses that are no errors, beside those from 200 to 299.
        @param timeout: seconds, instead of L{timeout}. The request then does not wait for others.
        @raise Unreachable: there is no response.
        @raise Refused: the response has another status.
        """
        if timeout is not None:
            response = await self._send(method, path, params, body, timeout)
        else:
            await self._semaphore.acquire()
            try:
                response = await self._send(method, path, params, body, self.timeout)
            finally:
                self._semaphore.release()
        if not 200 <= response.status <= 299 and response.status not in allowed:
            status = f"{response.status} {response.reason}".strip()
            raise Refused(response.status, f"{method} {path}: {status}: {response.text.strip()}")
        return response

    async def _send(self, method: str, path: str, params: Params, body: bytes, seconds: float) -> Response:
        query = urlencode({**dict(self._settings.params), **params}, doseq=True, errors="surrogateescape")
        network = self.network
        client = self._idle.pop() if self._idle else self._new_client(network)
        self._busy.add(client)
        sending = Deferred.fromCoroutine(
            client.request(f"{self._url}{path}{'?' if query else ''}{query}", method, body=body)
        )
        try:
            response = await sending.addTimeout(seconds, network.clock)
        except DeferredTimeout:
            client.close()
            raise Unreachable(f"{method} {path}: no response from {self._agent_address} within {seconds:g} s") from None
        except (CannotDial, PeerMisbehaved) as error:
            client.close()
            raise Unreachable(f"{method} {path}: {error}") from None
        except BaseException:
            client.close()
            raise
        finally:
            self._busy.discard(client)
        if len(self._idle) < self._idle_max:
            self._idle.append(client)
        else:
            client.close()
        return response

    async def blocking(self, path: str, params: Params, index: int, allowed: tuple[int, ...] = ()) -> Response:
        """
        Send a blocking query: wait until the index is higher than C{index}, or for L{WAIT_SECONDS}. See L{request}.

        @param index: 0 for a response at once.
        """
        if not index:
            return await self.request("GET", path, params, allowed=allowed)
        waiting = {**params, "index": str(index), "wait": f"{WAIT_SECONDS:g}s"}
        timeout = WAIT_SECONDS * (1 + _WAIT_SPREAD) + self.timeout
        return await self.request("GET", path, waiting, allowed=allowed, timeout=timeout)

    @property
    def _agent_address(self) -> str:
        return f"unix {self._settings.address}" if self._settings.unix else self._settings.address

    def _new_client(self, network: INetwork) -> HTTPClient:
        return HTTPClient(
            network,
            self._tls,
            self._environment,
            same_host,
            timeout=self.timeout,
            body_size_max=sys.maxsize,
            defaults=self._headers,
            unix=self._settings.address if self._settings.unix else "",
        )


def index_of(response: Response) -> int:
    """The index of a response; 0 if it has none."""
    text = response.headers.get("x-consul-index", "")
    return int(text) if text.isdecimal() else 0


def is_filtered(response: Response) -> bool:
    """Whether results were left out for lack of a permission. The anonymous token is never told so."""
    return response.headers.get("x-consul-results-filtered-by-acls") == "true"
