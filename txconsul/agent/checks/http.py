"""
The HTTP check: a URL must respond with a status of 2xx.

Redirects are followed on the same host only, so a service cannot direct the agent's requests to other hosts.

Source: Consul's documentation of HTTP checks.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IDelayedCall
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.errors import PeerMisbehaved, drop_frames
from txconsul.interfaces import ICheck, INetwork
from txconsul.net.dialing import CannotDial, OutgoingTLS, TLSOptions
from txconsul.net.http.client import HTTPClient, OutgoingRequest, same_host
from txconsul.records.health import CRITICAL, PASSING, WARNING, CheckResult

#: Headers of each request, unless the definition has its own.
_DEFAULTS = {"User-Agent": "Consul Health Check", "Accept": "text/plain, text/*, */*"}
TOO_MANY_REQUESTS = 429


@implementer(ICheck)
class HTTPCheck:
    """
    Requests a URL. Status 2xx is passing, 429 is warning, and any other is critical.

    @param timeout: seconds, including redirects.
    @param output_size_max: maximum size of the body in the output, in bytes.
    @param tls: for URLs with C{https}.
    @param environment: may name proxies; see L{txconsul.net.http.proxy_settings}.
    """

    def __init__(
        self,
        network: INetwork,
        url: str,
        *,
        method: str = "",
        headers: Mapping[str, tuple[str, ...] | None] | None = None,
        body: str = "",
        timeout: float = 10.0,
        output_size_max: int = 4096,
        redirects: bool = True,
        tls: TLSOptions | None = None,
        environment: Mapping[str, str] | None = None,
    ) -> None:
        self._url = url
        self._method = method or "GET"
        self._headers = headers or {}
        self._body = body.encode("utf-8", "surrogateescape")
        self._timeout = timeout
        self._clock = network.clock
        self._client = HTTPClient(
            network,
            tls or TLSOptions(OutgoingTLS()),
            environment or {},
            same_host if redirects else lambda before, after: False,
            timeout=timeout,
            body_size_max=output_size_max,
            defaults=_DEFAULTS,
        )

    def run(self) -> Deferred[CheckResult]:
        result: Deferred[CheckResult] = Deferred.fromCoroutine(self._run())
        return result.addBoth(self._end_run, self._clock.callLater(self._timeout, result.cancel))

    def stop(self) -> None:
        self._client.close()

    def _end_run(self, result: CheckResult | Failure, timer: IDelayedCall) -> CheckResult | Failure:
        is_in_time = timer.active()
        if is_in_time:
            timer.cancel()
        if not isinstance(result, Failure):
            return result
        if result.check(CancelledError) and not is_in_time:
            self.stop()
            message = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)"
        elif result.check(CannotDial, PeerMisbehaved, ValueError):
            message = result.getErrorMessage()
        else:
            return result
        drop_frames(result)
        verb = self._method[:1] + self._method[1:].lower()
        return CheckResult(status=CRITICAL, output=f'{verb} "{self._url}": {message}')

    @cached_property
    def _request(self) -> OutgoingRequest:
        return self._client.prepare(self._url, self._method, self._headers, self._body)

    async def _run(self) -> CheckResult:
        response = await self._client.send(self._request)
        status = WARNING if response.status == TOO_MANY_REQUESTS else CRITICAL
        if 200 <= response.status <= 299:
            status = PASSING
        status_line = f"{response.status} {response.reason}".strip()
        output = f"HTTP {self._method} {self._url}: {status_line} Output: {response.text}"
        return CheckResult(status=status, output=output)
