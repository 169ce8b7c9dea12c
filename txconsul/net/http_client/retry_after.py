"""
When a request that a busy API server of Kubernetes has refused is repeated.

Source: RFC 9110, section 10.2.3; the behaviour of Kubernetes's Go client, which Consul and kubectl use.
"""

from __future__ import annotations

import re

#: A request is repeated at most this often.
REPEATS_MAX = 10


def pause_before_repeat(status: int, retry_after: str, repeats: int, seconds_left: float) -> int | None:
    """
    Return the seconds after which a refused request is sent again; None if it is not.

    @param retry_after: the response's header C{Retry-After}; empty if it has none.
    @param repeats: how often the request has been repeated.
    @param seconds_left: of the request's time.

    >>> pause_before_repeat(429, "2", 0, 30.0), pause_before_repeat(429, "40", 0, 30.0)
    (2, None)
    """
    is_busy = status == 429 or 500 <= status <= 599
    if not is_busy or repeats >= REPEATS_MAX or not re.fullmatch(r"[0-9]{1,9}", retry_after.strip()):
        return None
    seconds = int(retry_after)
    return seconds if seconds < seconds_left else None
