"""
Refuses what a browser sends for a page of another site. Such a page could otherwise use an agent that its visitor
reaches, with the permissions of a request without a token. It has two ways:

  - It can send a POST to any address. For other writes, and for the type C{application/json}, the browser first asks
    the agent for permission.
  - Its host name can resolve to a loopback address (DNS rebinding). The browser then takes the agent for the page's own
    site, and lets the page send and read anything.

Sources: the Fetch standard (C{Origin}, requests without a preflight), and Fetch Metadata (C{Sec-Fetch-*}).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from txconsul.errors import Forbidden
from txconsul.language.go.quote import quote
from txconsul.language.ip_addresses import parse_ip, unmapped
from txconsul.net.http_server.request import Request
from txconsul.records.acl.builtin_policies import ANONYMOUS_SECRET

#: In the C{User-Agent} of Chromium's headless shell, which sends no C{Accept-Language}.
HEADLESS = b"HeadlessChrome/"
#: Nobody can register a name below these in the public DNS.
_PRIVATE_DOMAINS = ("localhost", "local", "localdomain", "internal", "home.arpa")
#: The longest name in the DNS. An error quotes no more.
_NAME_LENGTH_MAX = 253


class OtherSites:
    """The rules for browsers, with the exceptions of one agent's configuration."""

    def __init__(
        self,
        *,
        allowed_hosts: Iterable[str],
        domains: Iterable[str],
        response_headers: Mapping[str, str],
        denies_by_default: bool,
    ) -> None:
        """
        @param allowed_hosts: host names; C{*.NAME} stands for all names below C{NAME}.
        @param domains: the agent's DNS domains.
        @param denies_by_default: whether ACLs are enabled, with the default policy C{deny}.
        """
        names = [*allowed_hosts, *(f"*.{domain.strip('.')}" for domain in (*_PRIVATE_DOMAINS, *domains))]
        self._names = {name.lower().removesuffix(".") for name in names}
        self._suffixes = tuple([name[1:] for name in self._names if name.startswith("*.")])
        self._origins = {
            value.strip().lower().encode()
            for name, value in response_headers.items()
            if name.lower() == "access-control-allow-origin"
        }
        self._denies_by_default = denies_by_default

    def check(self, request: Request, token: str, is_for_login: bool) -> None:
        """
        Raise L{Forbidden} if a page of another site may have sent a request.

        A token is an exception only under default deny, since a page can make one up, or send the anonymous one.

        @param token: the request's own token; empty if it has none.
        @param is_for_login: whether the UI needs the route before its user has a token.
        """
        if self._denies_by_default and token not in ("", ANONYMOUS_SECRET):
            return
        if request.method == b"POST" and self._has_foreign_origin(request.headers):
            raise Forbidden(
                f"A page of another site ({quote(request.headers[b'origin'][:_NAME_LENGTH_MAX])}) may not send this"
                " POST. A program can send it with Content-Type: application/json. To allow the site, name it as"
                " Access-Control-Allow-Origin in http_config.response_headers"
            )
        if not (self._denies_by_default and is_for_login) and (name := self._foreign_name(request)):
            raise Forbidden(
                f"A browser has reached this agent's loopback address by the public name {quote(name)}, as a page of"
                f" another site could. {'Log in, use' if self._denies_by_default else 'Use'} localhost, or add the name"
                " to http_config.allowed_hosts if it is yours"
            )

    def _has_foreign_origin(self, headers: Mapping[bytes, bytes]) -> bool:
        """Return whether a POST is from a page of another origin, and the browser has not asked the agent first."""
        origin = headers.get(b"origin")
        if origin is None or not self._origins.isdisjoint((b"*", origin.lower())):
            return False
        if headers.get(b"content-type", b"").partition(b";")[0].strip().lower() == b"application/json":
            return False
        if b"sec-fetch-site" in headers:
            return headers[b"sec-fetch-site"] not in (b"same-origin", b"none")
        host = headers.get(b"host", b"").lower()
        return origin.lower() not in (b"http://" + host, b"https://" + host)

    def _foreign_name(self, request: Request) -> str:
        """Return the public name by which a browser has reached a loopback address, unless that name is allowed."""
        if request.has_tls or not _is_directly_from_browser(request.headers):
            return ""
        # Only a connection to a loopback address comes from one.
        client = parse_ip(request.client.rpartition(":")[0].strip("[]"))
        if client is None or not unmapped(client).is_loopback:
            return ""
        # Of an IPv6 address, this leaves a part without a dot.
        name = request.headers.get(b"host", b"").decode("latin-1").lower().partition(":")[0].removesuffix(".")
        is_public = "." in name and parse_ip(name) is None and not name.endswith(self._suffixes)
        return name[:_NAME_LENGTH_MAX] if is_public and name not in self._names else ""


def _is_directly_from_browser(headers: Mapping[bytes, bytes]) -> bool:
    """
    Return whether the headers are those that a browser sends to a public name without TLS. A page can neither remove
    nor add them. A reverse proxy drops C{Connection: keep-alive}, and most programs send no C{Accept-Language}.
    """
    options = headers.get(b"connection", b"").lower().replace(b",", b" ").split()
    is_browser = b"accept-language" in headers or HEADLESS in headers.get(b"user-agent", b"")
    return is_browser and b"keep-alive" in options and b"sec-fetch-mode" not in headers
