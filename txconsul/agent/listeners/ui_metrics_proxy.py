"""Requests to the server that has the metrics of services, for the web UI."""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import urlsplit

from twisted.internet.defer import Deferred, TimeoutError

from txconsul.api.ui.metrics_proxy import Fetch
from txconsul.errors import PeerMisbehaved
from txconsul.interfaces import INetwork
from txconsul.net.dialing import CannotDial, OutgoingTLS, TLSOptions
from txconsul.net.http_client.client import HTTPClient
from txconsul.system.throttled_log import ThrottledLog

TIMEOUT_SECONDS = 30.0
#: A longer response is refused.
BODY_BYTES_MAX = 8 * 1024 * 1024


def metrics_fetcher(network: INetwork, headers: Mapping[str, str]) -> Fetch:
    """
    Return a function that fetches a URL from the metrics server.

    @param headers: of each request, such as one with credentials.
    """

    log = ThrottledLog(network.clock, "txconsul.http")
    header_values = {name: (value,) for name, value in headers.items()}

    async def fetch(url: str) -> tuple[int, str, bytes]:
        client = HTTPClient(
            network,
            TLSOptions(OutgoingTLS()),
            {},
            lambda before, after: False,
            timeout=TIMEOUT_SECONDS,
            body_size_max=BODY_BYTES_MAX,
            defaults={},
        )
        try:
            pending_response = Deferred.fromCoroutine(client.request(url, headers=header_values))
            response = await pending_response.addTimeout(TIMEOUT_SECONDS, network.clock)
        except (CannotDial, PeerMisbehaved, TimeoutError, ValueError) as error:
            parts = urlsplit(url)  # without user, password and query, which may have secrets
            address = f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{parts.path}"
            log.error(address, "metrics proxy: no response: url={url} error={error}", url=address, error=error)
            return 502, "text/plain; charset=utf-8", b"The metrics server does not respond."
        finally:
            client.close()
        if response.body_size > len(response.body):
            return (
                502,
                "text/plain; charset=utf-8",
                f"The response of the metrics server is longer than {BODY_BYTES_MAX >> 20} MiB.".encode(),
            )
        return response.status, response.headers.get("content-type", "application/octet-stream"), response.body

    return lambda url: Deferred.fromCoroutine(fetch(url))
