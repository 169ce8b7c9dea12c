"""The proxy's requests and watches, sent to the local agent through L{txconsul.client}."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Any
from urllib.parse import quote

from twisted.logger import Logger

from txconsul.client.connection import Connection, Params, index_of
from txconsul.client.errors import Unreachable
from txconsul.errors import Unavailable
from txconsul.interfaces import INetwork
from txconsul.net.http.agent_settings import Settings
from txconsul.net.http.http1 import Response
from txconsul.watches.change_detection import BadResponse, Progress
from txconsul.watches.plan import Plan, parse

#: The timeout for requests that are not blocking queries, in seconds.
REQUEST_SECONDS = 10.0
#: The timeout for blocking queries, in seconds. The agent ends them long before.
WATCH_SECONDS = 3600.0
_ANY_STATUS = range(1000)


class AgentClient:
    """
    Each request has its own connection, waits for no other, and ignores C{HTTP_PROXY}.

    @ivar network: the network of the agent and of all other connections.
    """

    _log = Logger("txconsul.proxy")

    def __init__(self, network: INetwork, settings: Settings) -> None:
        self.network = network
        settings = settings._replace(prefix=quote(settings.prefix, errors="surrogateescape"))
        if settings.scheme != "https":  # the files need not exist then
            settings = settings._replace(ca_file="", ca_path="", client_cert="", client_key="")
        self._connection = Connection(settings, {}, REQUEST_SECONDS, 0, network)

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
        progress = Progress(plan)
        while True:
            try:
                response = await self._send("GET", plan.path, progress.next_params(), b"", WATCH_SECONDS)
                change = progress.response_received(response.status, index_of(response), response.body)
            except (Unavailable, BadResponse) as error:
                seconds = progress.failed()
                self._log.error(
                    "{type}: {error}; retrying in {seconds} s", type=plan.type, error=error, seconds=seconds
                )
                await self._connection.sleep(seconds)
            else:
                if change is not None:
                    on_change(change.data)

    async def _send(self, method: str, path: str, params: Params, body: bytes, seconds: float) -> Response:
        """@raise Unavailable: there was no response."""
        try:
            return await self._connection.request(method, path, params, body, allowed=_ANY_STATUS, timeout=seconds)
        except Unreachable as error:
            raise Unavailable(f"the agent does not respond: {error}") from None
