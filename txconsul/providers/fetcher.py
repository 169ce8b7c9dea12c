"""
Fetches JSON documents over HTTP for auth methods: signing keys, ID tokens, and reviews of tokens by Kubernetes.

As in Consul, requests use the proxies of the environment, and follow redirects.
"""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import SplitResult

from twisted.internet.defer import Deferred
from twisted.internet.defer import TimeoutError as DeferredTimeout

from txconsul.codec import json
from txconsul.errors import InvalidRequest, PeerMisbehaved
from txconsul.interfaces import INetwork
from txconsul.net.dialing import CannotDial, OutgoingTLS, TLSOptions
from txconsul.net.http.client import HTTPClient, MayFollow
from txconsul.net.http.http1 import Response
from txconsul.net.tls.certificates import ANONYMOUS, Identity, TLSUnusable, certificates

#: The largest document that is accepted.
DOCUMENT_BYTES_MAX = 1 << 20
#: The default of the seconds for a document.
TIMEOUT = 30.0


def _stays_secure(before: SplitResult, after: SplitResult) -> bool:
    """Whether a redirect does not lead from C{https} to C{http}."""
    return before.scheme != "https" or after.scheme == "https"


class ErrorResponse(InvalidRequest):
    """
    The server responded with an error.

    @ivar response: its response.
    """

    def __init__(self, response: Response) -> None:
        super().__init__(f"{response.status} {response.reason}: {response.text}")
        self.response = response


class Fetcher:
    """
    Sends requests to servers with a certificate of one authority.

    @param authority: the authority's certificate, as PEM; empty for the system's authorities.
    @param environment: may name proxies; see L{txconsul.net.http.proxy_settings}.
    @param timeout: seconds for a document, including redirects.
    @raise InvalidRequest: C{authority} is invalid.
    """

    def __init__(
        self,
        network: INetwork,
        authority: str = "",
        environment: Mapping[str, str] | None = None,
        timeout: float = TIMEOUT,
    ) -> None:
        self._network = network
        self._timeout = timeout
        self._environment = environment or {}
        identity = ANONYMOUS
        if authority:
            try:
                identity = Identity(trusted=certificates(authority.encode("utf-8", "surrogateescape")))
            except TLSUnusable:
                raise InvalidRequest("could not parse CA PEM value successfully") from None
        self._secure = TLSOptions(OutgoingTLS(identity))

    async def document(
        self,
        url: str,
        *,
        method: str = "GET",
        headers: Mapping[str, str] | None = None,
        body: bytes = b"",
        may_follow: MayFollow = _stays_secure,
    ) -> object:
        """
        Fetch a JSON document.

        @raise ErrorResponse: the server responded with an error.
        @raise InvalidRequest: the request failed; the text says why.
        """
        verb = method[:1] + method[1:].lower()
        requested = Deferred.fromCoroutine(self._request(url, method, headers or {}, body, may_follow))
        try:
            response = await requested.addTimeout(self._timeout, self._network.clock)
        except DeferredTimeout:
            raise InvalidRequest(f'{verb} "{url}": no answer within {self._timeout:g} s') from None
        except (CannotDial, PeerMisbehaved, ValueError) as error:
            raise InvalidRequest(f'{verb} "{url}": {error}') from None
        if not 200 <= response.status <= 299:
            raise ErrorResponse(response)
        if response.body_size > DOCUMENT_BYTES_MAX:
            raise InvalidRequest(f'{verb} "{url}": more than {DOCUMENT_BYTES_MAX} bytes')
        try:
            return json.parse(response.body)
        except json.BadJSON as error:
            raise InvalidRequest(f'{verb} "{url}": {error}') from None

    async def _request(
        self, url: str, method: str, headers: Mapping[str, str], body: bytes, may_follow: MayFollow
    ) -> Response:
        client = HTTPClient(
            self._network,
            self._secure,
            self._environment,
            may_follow,
            timeout=self._timeout,
            body_size_max=DOCUMENT_BYTES_MAX,
            # No "Accept": Kubernetes has its keys only as application/jwk-set+json.
            defaults={"Content-Type": "application/json"} if body else {},
        )
        try:
            return await client.request(url, method, {name: (value,) for name, value in headers.items()}, body)
        finally:
            client.close()
