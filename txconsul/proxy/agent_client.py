"""The proxy's requests and watches, sent to the local agent."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Mapping
from typing import Any
from urllib.parse import quote, urlencode

from twisted.internet.defer import Deferred
from twisted.internet.defer import TimeoutError as DeferredTimeout
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.errors import PeerMisbehaved, Unavailable
from txconsul.interfaces import INetwork
from txconsul.net.dialing import CannotDial, OutgoingTLS, TLSOptions
from txconsul.net.http.agent_settings import ClientSettings
from txconsul.net.http.client import HTTPClient, same_host
from txconsul.net.http.http1 import Response
from txconsul.net.tls.certificates import identity
from txconsul.watches.change_detection import BadResponse, ChangeDetector
from txconsul.watches.plan import Params, Plan, parse

#: The timeout for requests that are not blocking queries, in seconds.
REQUEST_SECONDS = 10.0
#: The timeout for blocking queries, in seconds. The agent ends them long before.
WATCH_SECONDS = 3600.0


class AgentClient:
    """
    Each request has its own connection, waits for no other, and ignores C{HTTP_PROXY}.

    @ivar network: the network of the agent and of all other connections.
    """

    _log = Logger("txconsul.proxy")

    def __init__(self, network: INetwork, settings: ClientSettings) -> None:
        self.network = network
        settings = settings._replace(prefix=quote(settings.prefix, errors="surrogateescape"))
        if settings.scheme != "https":  # the files need not exist then
            settings = settings._replace(ca_file="", ca_path="", client_cert="", client_key="")
        self._settings = settings
        own = identity(settings.client_cert, settings.client_key, settings.ca_file, settings.ca_path)
        server_name = settings.server_name or ("localhost" if settings.unix else "")
        self._tls = TLSOptions(OutgoingTLS(own, server_name), verify=settings.verify)

    async def request(self, method: str, path: str, params: Params | None = None, body: object = None) -> Any:
        """
        Send a request.

        @param body: a value to encode as JSON; None for no body.
        @return: the decoded JSON of the response; None if it is empty.
        @raise Unavailable: there was no response, or an error.
        """
        data = b"" if body is None else json.dumps(body).encode()
        response = await self._send(method, path, params or {}, data, REQUEST_SECONDS)
        if response.status != 200:
            raise Unavailable(f"{path}: {response.status} {response.body.decode('utf-8', 'replace').strip()}")
        try:
            return json.loads(response.body) if response.body else None
        except ValueError as error:
            raise Unavailable(f"{path}: the agent's response is not JSON: {error}") from None

    async def follow(self, watch: Mapping[str, object] | Plan, on_change: Callable[[Any], object]) -> None:
        """
        Call C{on_change} with the present data, and again after every change, until cancelled.

        @param watch: a plan, or the parameters of one; see L{txconsul.watches.plan.parse}.
        """
        plan = watch if isinstance(watch, Plan) else parse(watch)
        progress = ChangeDetector(plan)
        while True:
            try:
                response = await self._send("GET", plan.path, progress.next_params(), b"", WATCH_SECONDS)
                index = response.headers.get("x-consul-index", "")
                change = progress.response_received(
                    response.status, int(index) if index.isdecimal() else 0, response.body
                )
            except (Unavailable, BadResponse) as error:
                seconds = progress.failed()
                self._log.error(
                    "{type}: {error}; retrying in {seconds} s", type=plan.type, error=error, seconds=seconds
                )
                await deferLater(self.network.clock, seconds)
            else:
                if change is not None:
                    on_change(change.data)

    async def _send(self, method: str, path: str, params: Params, body: bytes, seconds: float) -> Response:
        """@raise Unavailable: there was no response."""
        settings = self._settings
        client = HTTPClient(
            self.network,
            self._tls,
            {},
            same_host,
            timeout=REQUEST_SECONDS,
            body_size_max=sys.maxsize,
            defaults={"User-Agent": "txconsul", **settings.credentials},
            unix=settings.address if settings.unix else "",
        )
        query = urlencode({**dict(settings.params), **params}, doseq=True, errors="surrogateescape")
        url = f"{settings.scheme}://{settings.host}{settings.prefix}{path}?{query}"
        sending = Deferred.fromCoroutine(client.request(url, method, body=body))
        try:
            return await sending.addTimeout(seconds, self.network.clock)
        except (DeferredTimeout, CannotDial, PeerMisbehaved) as error:
            late = f"no response from {settings.address} within {seconds:g} s"
            cause = late if isinstance(error, DeferredTimeout) else error
            raise Unavailable(f"the agent does not respond: {method} {path}: {cause}") from None
        finally:
            client.close()
