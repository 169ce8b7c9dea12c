"""
Logs each HTTP request.

Source: what Consul's agent logs with C{log_level = "debug"}.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from time import perf_counter

from twisted.internet.defer import Deferred
from twisted.logger import Logger

from txconsul.language.duration import SECOND, format_duration
from txconsul.language.go.quote import quote
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import HTTPResponse
from txconsul.net.http_server.server import Application

#: What stands for a secret.
HIDDEN = "<hidden>"
_HIDDEN = rb"\1" + HIDDEN.encode()
#: The parameter C{token}, also where a client wrote or escaped its separator wrongly.
_TOKEN = re.compile(
    rb"((?:[?&;]|%3f|%26|%3b)(?:t|%[57]4)(?:o|%[46]f)(?:k|%[46]b)(?:e|%[46]5)(?:n|%[46]e)(?:=|%3d))[^?&;]*",
    re.IGNORECASE,
)
#: Paths of earlier versions that contain a token.
_TOKEN_IN_PATH = re.compile(rb"(/v1/acl/(?:create|update|destroy|info|clone|list)/)[^?]+")
#: A token's accessor ID, at the API or in the address of the web UI. Users mix it up with the secret.
_ACCESSOR_IN_PATH = re.compile(rb"(/v1/+acl/+tokens?/+|/acls/tokens/)(?!self\b)([^/?]+)")
_ACCESSOR_IN_ERROR = re.compile(rb'(Cannot find token ")([^"]+)')
#: The ID of a token by which the history is searched. Of a leaked token, users may have only the secret.
_ID_IN_QUERY = re.compile(rb"([?&](?:by|name)=[^&]*?)([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})", re.IGNORECASE)
_HISTORY = re.compile(rb"/history/*\?")
#: What is searched for in the values of keys, at the API and in the address of the web UI. It may be a password.
_SEARCHED_VALUE = re.compile(rb"([?&](?:value|filter)=)[^&]*")
_SEARCH = re.compile(rb"/v1/txconsul/kv/search\?|[?&]in=values")
#: What an OpenID provider sends back to the web UI.
_CALLBACK_QUERY = re.compile(rb"(/oidc/callback/?\?).+", re.DOTALL)
#: Values that are logged without quotes, as by Go's C{hclog}.
_PLAIN = re.compile(r"[-.-~]*")


def redact_target(target: bytes) -> str:
    """
    Hide the secrets in a request's target.

    >>> redact_target(b"/v1/kv/a?token=b1f4&raw")
    '/v1/kv/a?token=<hidden>&raw'
    >>> redact_target(b"/ui/oidc/callback?code=c&state=s")
    '/ui/oidc/callback?<hidden>'
    """
    target = _CALLBACK_QUERY.sub(_HIDDEN, target)
    if _SEARCH.search(target):
        target = _SEARCHED_VALUE.sub(_HIDDEN, target)
    if _HISTORY.search(target):
        target = _ID_IN_QUERY.sub(_shortened, target)
    target = _ACCESSOR_IN_PATH.sub(_shortened, target)
    return without_tokens(_TOKEN_IN_PATH.sub(_HIDDEN, target)).decode("utf-8", "surrogateescape")


def without_tokens(string: bytes) -> bytes:
    """
    Hide the token in a string that may quote a part of a request's target, such as an error.

    >>> without_tokens(b'no key "a?token=b1f4"')
    b'no key "a?token=<hidden>'
    """
    return _ACCESSOR_IN_ERROR.sub(_shortened, _TOKEN.sub(_HIDDEN, string))


def _shortened(accessor: re.Match[bytes]) -> bytes:
    """Keep the start of an ID: of a UUID the first 8 digits, by which commands can still find the token."""
    return accessor[1] + accessor[2][: min(8, len(accessor[2]) // 4)] + b"..."


class RequestLog:
    """
    An L{Application<txconsul.net.http_server.server.Application>} that logs requests, and passes them on to another
    one.
    """

    _log = Logger("txconsul.http")

    def __init__(self, application: Application, seconds: Callable[[], float] = perf_counter) -> None:
        """@param seconds: monotonic time."""
        self._application = application
        self._seconds = seconds

    def __call__(self, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
        """Pass a request on."""
        started = self._seconds()
        response = self._application(request)
        if isinstance(response, Deferred):
            return response.addBoth(self._log_request, request, started)
        return self._log_request(response, request, started)

    def _log_request[V](self, response: V, request: Request, started: float) -> V:
        latency = format_duration(int((self._seconds() - started) * SECOND))
        self._log.debug(
            "Request finished: method={method} url={url} from={source} latency={latency}",
            method=_quote_if_needed(request.method.decode("latin-1")),
            url=_quote_if_needed(redact_target(request.target)),
            source=_quote_if_needed(request.client),
            latency=_quote_if_needed(latency),
        )
        return response


def _quote_if_needed(string: str) -> str:
    return string if _PLAIN.fullmatch(string) else quote(string)
