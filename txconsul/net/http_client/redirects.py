"""
What all clients do alike after a redirect. Each decides for itself to which URLs it follows one.

Source: RFC 9110, section 15.4.
"""

from __future__ import annotations

REDIRECTS = (301, 302, 303, 307, 308)
#: As many as Go's client follows.
REDIRECTS_MAX = 10


def method_and_body_after(status: int, method: str, body: bytes) -> tuple[str, bytes]:
    """
    Return the method and the body of the request that follows a redirect.

    >>> method_and_body_after(302, "PUT", b"a"), method_and_body_after(307, "PUT", b"a")
    (('GET', b''), ('PUT', b'a'))
    """
    if status in (307, 308):
        return method, body
    return "HEAD" if method == "HEAD" else "GET", b""
