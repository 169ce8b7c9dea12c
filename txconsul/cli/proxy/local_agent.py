"""Sets the Python client up for the requests and watches of the built-in proxy."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Mapping
from typing import Any
from urllib.parse import quote

from twisted.logger import Logger

from txconsul.client.connection import ClientOptions, Connection, Params
from txconsul.client.errors import ClientError
from txconsul.client.mesh.polling import WATCH_SECONDS
from txconsul.client.operations import Asynchronous, Part, operation
from txconsul.client.watch import Watch
from txconsul.errors import Unavailable
from txconsul.interfaces import INetwork
from txconsul.net.http_client.agent_settings import ClientSettings
from txconsul.net.http_client.response import Response
from txconsul.records.watches.change_detection import BadResponse
from txconsul.records.watches.plan import parse

#: No request waits for another, so that a slow upstream does not delay other connections.
_OPTIONS = ClientOptions(timeout=10.0, idle_max=0, watches_max=1, is_blocking=False, requests_max=sys.maxsize)
#: The longest pause after a failed query, so that a proxy is current soon after an outage.
RETRY_SECONDS_MAX = 5.0

_log = Logger("txconsul.proxy")


class ProxyAgent(Part[Asynchronous]):
    """
    The agent of a proxy.

    @ivar network: the network of the agent and of all other connections.
    """

    def __init__(self, network: INetwork, agent: ClientSettings) -> None:
        """Make a connection to the agent, which ignores C{HTTP_PROXY}."""
        settings = agent._replace(prefix=quote(agent.prefix, errors="surrogateescape"))
        self.connection = Connection([settings], {}, _OPTIONS, network)
        super().__init__(self.connection)
        self.network = network

    @operation
    async def request(
        self, method: str, path: str, params: Params | None = None, body: object = None, seconds: float | None = None
    ) -> Any:
        """
        Send a request with a body as JSON, and return the decoded response; None if it is empty.

        @param seconds: a timeout other than the usual one.
        @raise Unavailable: there was no response, or an error.
        """
        data = b"" if body is None else json.dumps(body).encode()
        try:
            response = await self._connection.request(method, path, params or {}, data, timeout=seconds)
            return response.json() if response.body else None
        except (ClientError, ValueError) as error:
            raise Unavailable(f"a request to the agent failed: {error}") from None

    async def follow(self, watch: Mapping[str, object], on_change: Callable[[Any], object]) -> None:
        """Call a function with the present data and after each change, until cancelled. See L{parse}."""
        async for data in _Watch(self._connection, parse(watch), lambda one: one):
            on_change(data)


class _Watch(Watch[Any]):
    """Outlasts every error. It sends no probes: those of thousands of proxies would reach the servers."""

    _logged_error = ""

    async def _query(self, params: Params) -> Response:
        response = await self._connection.request("GET", self._plan.path, params, allowed=(404,), timeout=WATCH_SECONDS)
        if response.headers.get("age", "0") == "0":  # an older one comes from the cache, and the outage goes on
            self._logged_error = ""
        return response

    def _report_failure(self, error: ClientError | BadResponse) -> float:
        seconds = min(self._progress.failed(), RETRY_SECONDS_MAX)
        if str(error) != self._logged_error:
            self._logged_error = str(error)
            _log.error(
                "{type}: {error}; retrying every {seconds} s", type=self._plan.type, error=error, seconds=seconds
            )
        return seconds
