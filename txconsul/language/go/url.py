"""
Validates URLs like Go, with Go's error messages.

Source: the documentation of Go's net/url; RFC 3986.
"""

from __future__ import annotations

import re

from txconsul.basics.credentials import without_password
from txconsul.language.go.quote import quote

_CONTROL = re.compile(r"[\x00-\x1f\x7f]")
_SCHEME = re.compile(r"([a-zA-Z][-+.a-zA-Z0-9]*):")
#: Invalid escape sequences.
_BAD_ESCAPE = re.compile(rb"%(?![0-9a-fA-F]{2}).{0,2}", re.DOTALL)
#: In a host, only the percent sign itself and bytes beyond ASCII may be escaped.
_BAD_IN_HOST = re.compile(
    rb"%(?!25|[89a-fA-F][0-9a-fA-F]).{0,2}|[^-a-zA-Z0-9_.~!$&'()*+,;=:\[\]<>\"%\x80-\xff]", re.DOTALL
)
_BAD_IN_USER = re.compile(r"[^-a-zA-Z0-9_.:~!$&'()*+,;=%@]")


def address_problem(text: str) -> str:
    """
    The problem with a URL for requests; empty if it is valid.

    >>> address_problem("https://a.example/b"), address_problem("a b")
    ('', 'parse "a b": invalid URI for request')
    """
    problem, shown = _url_problem(text), without_password(text)
    if problem and shown != text:  # the problem may quote a part of the password
        problem = _url_problem(shown) or "net/url: invalid userinfo"
    return f"parse {quote(shown)}: {problem}" if problem else ""


def _url_problem(text: str) -> str:
    if _CONTROL.search(text):
        return "net/url: invalid control character in URL"
    if not text:
        return "empty url"
    if text == "*":
        return ""
    if text.startswith(":"):
        return "missing protocol scheme"
    scheme = _SCHEME.match(text)
    rest = (text[scheme.end() :] if scheme else text).partition("?")[0]
    if not rest.startswith("/"):
        return "" if scheme else "invalid URI for request"
    if scheme and rest.startswith("//"):
        authority, slash, path = rest[2:].partition("/")
        user, at, host = authority.rpartition("@")
        problem = _host_problem(host) or (at and _user_problem(user))
        if problem:
            return problem
        rest = slash + path
    return _percent_escape_problem(rest)


def _percent_escape_problem(text: str) -> str:
    match = _BAD_ESCAPE.search(text.encode("utf-8", "surrogateescape"))
    return f"invalid URL escape {quote(match[0])}" if match else ""


def _user_problem(user: str) -> str:
    return "net/url: invalid userinfo" if _BAD_IN_USER.search(user) else _percent_escape_problem(user)


def _host_problem(host: str) -> str:
    bracket = host.rfind("[")
    if bracket > 0:
        return "invalid IP-literal"
    port_start = host.rfind("]") + 1 if bracket == 0 else host.find(":") % (len(host) + 1)
    if bracket == 0 and not port_start:
        return "missing ']' in host"
    port = host[port_start:]
    if not re.fullmatch(r"(:[0-9]*)?", port):
        return f"invalid port {quote(port)} after host"
    name = host[:port_start]
    if bracket == 0:  # a zone follows, in which anything may be escaped
        name = name.partition("%25")[0]
    match = _BAD_IN_HOST.search(name.encode("utf-8", "surrogateescape"))
    if match is None:
        return ""
    wrong = quote(match[0])
    return f"invalid URL escape {wrong}" if match[0][:1] == b"%" else f"invalid character {wrong} in host name"
