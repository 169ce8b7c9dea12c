"""The proxy's client for the HTTP API of the local agent."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

from OpenSSL import SSL
from twisted.internet.defer import TimeoutError as DeferredTimeout
from twisted.internet.error import ConnectError, ConnectionClosed, DNSLookupError
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.errors import PeerMisbehaved, Unavailable
from txconsul.interfaces import INetwork
from txconsul.net.http.client import request
from txconsul.watches.change_detection import BadAnswer, Progress
from txconsul.watches.plan import Plan, parse

#: The timeout for requests that are not blocking queries, in seconds.
ANSWER_SECONDS = 10.0


class AgentAddress(NamedTuple):
    """
    How to connect to an agent.

    @ivar description: its address, as for L{INetwork.connect}.
    @ivar headers: for every request, such as the token.
    @ivar params: for every request, such as the datacenter.
    @ivar prefix: of every path.
    @ivar secure: see L{txconsul.net.http.client.request}.
    """

    description: str
    headers: Mapping[str, str] = {}
    params: Mapping[str, str] = {}
    prefix: str = ""
    secure: Any = None


class AgentClient:
    """@ivar network: the network of the agent and of all other connections."""

    _log = Logger("txconsul.proxy")

    def __init__(self, network: INetwork, place: AgentAddress) -> None:
        self.network = network
        self._place = place

    async def ask(self, method: str, path: str, params: Mapping[str, Any] | None = None, body: Any = b"") -> Any:
        """
        Send a request.

        @param body: bytes, or a value to encode as JSON.
        @return: the decoded JSON of the answer; None if it is empty.
        @raise Unavailable: there was no answer, or an error.
        """
        answer = await self._answer(method, path, params or {}, body, ANSWER_SECONDS)
        if answer.status != 200:
            raise Unavailable(f"{path}: {answer.status} {answer.body.decode('utf-8', 'replace').strip()}")
        try:
            return json.loads(answer.body) if answer.body else None
        except ValueError as error:
            raise Unavailable(f"{path}: the agent's answer is not JSON: {error}") from None

    async def follow(self, watched: Mapping[str, Any] | Plan, changed: Callable[[Any], object]) -> None:
        """
        Call C{changed} with the present data, and again after every change, until cancelled.

        @param watched: a plan, or the parameters of one; see L{txconsul.watches.plan.parse}.
        """
        plan = watched if isinstance(watched, Plan) else parse(watched)
        progress = Progress(plan)
        while True:
            try:
                answer = await self._answer("GET", plan.path, progress.question())
                index = int(answer.headers.get("x-consul-index", 0))
                change = progress.answered(answer.status, index, answer.body)
            except (Unavailable, BadAnswer) as error:
                seconds = progress.failed()
                self._log.error(
                    "{type}: {error}; retrying in {seconds} s", type=plan.type, error=error, seconds=seconds
                )
                await deferLater(self.network.clock, seconds)
            else:
                if change is not None:
                    changed(change.data)

    async def _answer(
        self, method: str, path: str, params: Mapping[str, Any], body: Any = b"", seconds: float | None = None
    ) -> Any:
        """@raise Unavailable: there was no answer."""
        place = self._place
        query = urlencode({**place.params, **params}, doseq=True)
        target = quote(place.prefix, errors="surrogateescape") + path + (f"?{query}" if query else "")
        asked = request(self.network, place.description, method, target, body, place.headers, place.secure)
        if seconds is not None:
            asked.addTimeout(seconds, self.network.clock)
        try:
            return await asked
        except (ConnectError, ConnectionClosed, DNSLookupError, DeferredTimeout, PeerMisbehaved, SSL.Error) as error:
            raise Unavailable(f"the agent does not answer: {error or type(error).__name__}") from None
