"""
Which redirects an HTTP check follows. A watch's HTTP handler follows those of them that keep its body.

A service chooses their targets, and can read its check's output. It must not reach other hosts in this way, nor read or
change what listens at other ports of its host, such as Envoy's admin interface.

Source: RFC 9110, section 15.4.
"""

from __future__ import annotations

from string import punctuation
from urllib.parse import SplitResult, quote, urljoin, urlsplit

from txconsul.net.http_client.proxy_settings import PORTS

_SHOWN_CHARACTERS_MAX = 100


class NotFollowed(Exception):
    """A redirect is not followed; the message says why."""


def origin(url: SplitResult) -> tuple[str, str, int]:
    """Return the scheme, the host name and the port of a URL. @raise ValueError: the port is invalid."""
    return url.scheme, url.hostname or "", PORTS[url.scheme] if url.port is None else url.port


def is_other_port(configured: SplitResult, url: SplitResult) -> bool:
    """Return whether a URL on the check's host may belong to another program. HTTPS at 443 counts as the service's."""
    scheme, _, port = origin(url)
    return port != origin(configured)[2] and (scheme, port) != ("https", PORTS["https"])


def redirect_target(configured: SplitResult, before: SplitResult, location: bytes, method: str) -> SplitResult:
    """
    Return the URL to which a redirect leads.

    @param before: the URL that has responded with the redirect.
    @param method: the HTTP method of the next request.
    @raise NotFollowed: the check must not request that URL.
    """
    if not location:
        raise NotFollowed("it has no Location")
    try:
        url = urlsplit(urljoin(before.geturl(), quote(location, safe=punctuation)))
        _, host, port = origin(url)
    except KeyError, ValueError:
        raise NotFollowed("its Location is no valid URL of HTTP or HTTPS") from None
    if host != origin(configured)[1]:
        name = "" if is_other_port(configured, before) else f", {host[:_SHOWN_CHARACTERS_MAX]}"
        raise NotFollowed(f"it leads to another host{name}; give the check that URL")
    if (before.scheme, url.scheme) == ("https", "http"):
        raise NotFollowed("it leads from HTTPS to HTTP")
    if not is_other_port(configured, url):
        return url
    if method not in ("GET", "HEAD"):
        raise NotFollowed(f"it leads to port {port}, and only GET and HEAD follow to another port")
    return url._replace(netloc=url.netloc.rpartition("@")[2])
