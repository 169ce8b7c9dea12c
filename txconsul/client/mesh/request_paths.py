"""
Normalizes the path and the headers of an incoming request as a sidecar of Envoy does. This does no I/O.

Source: Envoy's documentation of path normalization; RFC 3986, 5.2.4 and 6.2.2. A test compares it with a real Envoy.
"""

from __future__ import annotations

import re
from string import ascii_letters, digits

from txconsul.errors import BadRequest
from txconsul.records.config_entry.mesh import RequestNormalizationMeshConfig

_UNRESERVED = frozenset((ascii_letters + digits + "-._~").encode())
_ORIGIN = re.compile(rb"https?://[^/]*", re.IGNORECASE)
_ESCAPED_SLASH = re.compile(rb"%(?:2f|5c)", re.IGNORECASE)
#: An escape, or a character that gets one.
_CHANGED = re.compile(rb'%([0-9A-Fa-f]{2})|["<>^`{|}]')
#: A path without any of these is normal already.
_UNUSUAL = re.compile(rb'[%"<>^`{|}\\]|/\.|//')
_NOT_ALLOWED = re.compile(rb"[^\x21-\x7e]|#")
#: A percent sign that begins an escape only because others behind it were decoded, as in C{%%32%65}.
_NEW_ESCAPE = re.compile(rb"\0(?=[0-9A-Fa-f]{2})")
_DOTS_WITH_PARAMETERS = re.compile(rb"(/\.\.?);[^/]*")
_LONE_PERCENT = re.compile(rb"%(?![0-9A-Fa-f]{2})")


class RedirectedPath(Exception):
    """The caller must repeat its request with another path, which is the argument."""


def path_of_target(target: bytes) -> bytes:
    """
    Return the path of a request's target, which has no query. A whole URL counts as its path.

    @raise BadRequest: it has none, or has characters that Envoy refuses.
    """
    if not target.startswith(b"/"):
        if (origin := _ORIGIN.match(target)) is None:
            raise BadRequest("the target of the request is no path")
        target = target[origin.end() :] or b"/"
    if _NOT_ALLOWED.search(target):
        raise BadRequest("the path of the request has a character that must be escaped")
    return target


def normalized(path: bytes, rules: RequestNormalizationMeshConfig) -> bytes:
    """
    Return the path that intentions judge, and that the application gets.

    @param rules: of the C{mesh} entry.
    @raise BadRequest, RedirectedPath: as these rules say.
    """
    if not _UNUSUAL.search(path):
        return path
    action = rules.path_with_escaped_slashes_action if _ESCAPED_SLASH.search(path) else ""
    if action == "REJECT_REQUEST":
        raise BadRequest("the path of the request has an escaped slash")
    if action in ("UNESCAPE_AND_FORWARD", "UNESCAPE_AND_REDIRECT"):
        path = _ESCAPED_SLASH.sub(lambda match: bytes.fromhex(match[0][1:].decode()), path)
    if not rules.insecure_disable_path_normalization:
        path = _DOTS_WITH_PARAMETERS.sub(rb"\1", path)
        path = _without_dot_segments(_with_normal_escapes(path).replace(b"\\", b"/"))
    if rules.merge_slashes:  # of a path that has only slashes, Envoy keeps two
        path = re.sub(rb"//+", b"/", path) if path.strip(b"/") else path[:2]
    if action == "UNESCAPE_AND_REDIRECT":
        raise RedirectedPath(path)
    return path


def without_underscores(headers: list[tuple[bytes, bytes]], action: str) -> list[tuple[bytes, bytes]]:
    """Apply C{HeadersWithUnderscoresAction} of the C{mesh} entry."""
    if action in ("", "ALLOW"):
        return headers
    kept = [(name, value) for name, value in headers if b"_" not in name]
    if action != "DROP_HEADER" and len(kept) < len(headers):
        raise BadRequest("the name of a header has an underscore")
    return kept


def _with_normal_escapes(path: bytes) -> bytes:
    if b"%00" in path:
        raise BadRequest("the path of the request has a null character")
    marked = _CHANGED.sub(_normal_escape, _LONE_PERCENT.sub(b"\0", path))
    return _NEW_ESCAPE.sub(b"%25", marked).replace(b"\0", b"%")


def _normal_escape(match: re.Match[bytes]) -> bytes:
    if match[1] is None:
        return b"%%%02X" % match[0][0]
    value = int(match[1], 16)
    return bytes([value]) if value in _UNRESERVED else match[0]


def _without_dot_segments(path: bytes) -> bytes:
    kept: list[bytes] = []
    segments = path.split(b"/")[1:]
    for segment in segments:
        if segment == b"..":
            del kept[-1:]
        elif segment != b".":
            kept.append(segment)
    if segments[-1] in (b".", b".."):
        kept.append(b"")
    return b"/" + b"/".join(kept)
