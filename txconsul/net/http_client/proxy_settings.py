"""
The proxy of an HTTP request, from the variables C{HTTP_PROXY}, C{HTTPS_PROXY} and C{NO_PROXY}.

Addresses of this host are never requested through a proxy. The blocking client imports this module, so it must not
import Twisted.

Source: the documentation of Go's C{net/http.ProxyFromEnvironment}.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Mapping
from ipaddress import ip_network
from urllib.parse import SplitResult, unquote, urlsplit

from txconsul.basics.credentials import without_password
from txconsul.language.host_port import split_address
from txconsul.language.ip_addresses import parse_ip

PORTS = {"http": 80, "https": 443}
#: Means every host in C{NO_PROXY}.
EVERY = "*"


def proxy_for(url: SplitResult, environment: Mapping[str, str]) -> SplitResult | None:
    """
    The proxy for a URL; None for a direct connection.

    @raise ValueError: the environment names an unusable proxy.

    >>> proxy_for(urlsplit("http://web.example/"), {"HTTP_PROXY": "proxy:3128"}).netloc
    'proxy:3128'
    """
    name = "HTTPS_PROXY" if url.scheme == "https" else "HTTP_PROXY"
    setting = _environment_value(environment, name)
    if not setting or not url.hostname:
        return None
    port = str(url.port or PORTS[url.scheme])
    if _is_loopback(url.hostname) or _is_excepted(
        url.hostname.rstrip("."), port, _environment_value(environment, "NO_PROXY")
    ):
        return None
    if name == "HTTP_PROXY" and environment.get("REQUEST_METHOD"):
        raise ValueError("refusing to use HTTP_PROXY value in CGI environment; see golang.org/s/cgihttpproxy")
    proxy_url = urlsplit(setting if "://" in setting else f"http://{setting}")
    if proxy_url.scheme != "http" or not proxy_url.hostname:
        raise ValueError(f"invalid proxy address {without_password(setting)!r}: only http proxies are supported")
    return proxy_url


def _environment_value(environment: Mapping[str, str], name: str) -> str:
    return environment.get(name) or environment.get(name.lower()) or ""


def _is_loopback(host: str) -> bool:
    address = parse_ip(host)
    return host == "localhost" or (address is not None and address.is_loopback)


def _is_excepted(host: str, port: str, exceptions: str) -> bool:
    address = parse_ip(host)
    for text in (entry.strip().lower() for entry in exceptions.split(",")):
        if text == EVERY:
            return True
        if "/" in text:
            try:
                if address is not None and address in ip_network(text, strict=False):
                    return True
            except ValueError:
                pass
            continue
        try:
            name, exception_port = split_address(text, 0)
        except ValueError:
            continue
        if not name or (exception_port and str(exception_port) != port):
            continue
        exception_address = parse_ip(name)
        if exception_address is not None:
            if exception_address == address:
                return True
            continue
        name = name.removeprefix("*")
        if host.endswith(name if name.startswith(".") else f".{name}") or host == name:
            return True
    return False


def authorization(url: SplitResult) -> str:
    """The value of an C{Authorization} header for the user and password in a URL (RFC 7617); empty without them."""
    if url.username is None:
        return ""
    pair = f"{unquote(url.username)}:{unquote(url.password or '')}".encode()
    return f"Basic {b64encode(pair).decode()}"
