"""
Builds paths of the HTTP API from names, escaped so that every server decodes the same names.

Consul's servers split a path into segments before they decode escapes. A path with empty or dot segments is redirected
to one without them, which has another meaning. So names are escaped in a way that never creates such segments.

Source: RFC 3986, 2.1 and 3.3; the documentation of Go's net/http, C{ServeMux}.
"""

from __future__ import annotations

from urllib.parse import quote

#: Characters that Go does not escape in a path either.
_SAFE = "$&+,:;=@"
_DOTS = (".", "..")


def api_path(path: str, *names: str) -> str:
    """
    A path with names appended, each as one segment. Bytes that are not UTF-8 are surrogates in a name.

    >>> api_path("/v1/config", "service-defaults", "a b"), api_path("/v1/agent/check/pass", "100%//..")
    ('/v1/config/service-defaults/a%20b', '/v1/agent/check/pass/100%25%2F%2F..')
    """
    return "/".join((path, *map(_segment, names)))


def key_path(key: str, path: str = "/v1/kv") -> str:
    """
    The path of a key. Its slashes are only escaped if a server would otherwise redirect the path.

    @param path: of the store.

    >>> key_path("shop/limits/"), key_path("shop//limits"), key_path("/shop"), key_path("a/../b")
    ('/v1/kv/shop/limits/', '/v1/kv/shop%2F%2Flimits', '/v1/kv/%2Fshop', '/v1/kv/a%2F..%2Fb')
    """
    segments = key.split("/")
    if "" in segments[:-1] or any(dots in segments for dots in _DOTS):
        return api_path(path, key)
    return api_path(path, *segments)


def _segment(name: str) -> str:
    escaped = quote(name, safe=_SAFE, errors="surrogateescape")
    return escaped.replace(".", "%2E") if name in _DOTS else escaped
