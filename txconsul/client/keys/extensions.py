"""Requests for what only txconsul has. Consul ignores unknown parameters, so these have paths of their own."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from txconsul.client.errors import Refused, Unsupported

KV_PATH = "/v1/txconsul/kv"
#: Parts of the messages with which an agent says that it, or a server, lacks a feature.
_MISSING = ("run Consul", "runs Consul", "keeps no events of keys")
_UNKNOWN_FIELD = 'unknown field "Ports"'


@contextmanager
def needs_txconsul(feature: str) -> Iterator[None]:
    """
    Explain the refusal of a request for a feature that is missing.

    @param feature: such as C{keys that expire}.
    @raise Unsupported: it is missing.
    """
    try:
        yield
    except Refused as error:
        if error.status == 404 or (error.status == 400 and _UNKNOWN_FIELD in str(error)):
            text = f"{feature} need txconsul, but the agent runs Consul or an early release: {error}"
            raise Unsupported(error.status, text) from None
        if error.status >= 500 and any(text in str(error) for text in _MISSING):
            raise Unsupported(error.status, f"{feature} are not available: {error}") from None
        raise
