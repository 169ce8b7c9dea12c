"""Decoded short bodies in Consul's format. Agents repeat their reads, and most replies stay the same."""

from __future__ import annotations

from typing import Any

from txconsul.records.base import Record
from txconsul.rpc_api.bodies import IndexedReply, RequestForm
from txconsul.sized_cache import Budget, SizedCache

#: The share of the budget, and the longest body.
BODIES_SHARE = 1 / 16
BODY_BYTES_MAX = 2048
#: An entry takes about this much, and so many times the bytes of its body. The names of fields take no memory.
_ENTRY_BYTES, _DECODED_FACTOR = 300, 4


class BodyCache:
    """Decodes bodies, and caches the results by their bytes."""

    def __init__(self, budget: Budget) -> None:
        self._cache: SizedCache[tuple[object, bytes], Any] = SizedCache("rpc_bodies", budget, share=BODIES_SHARE)

    def request(self, form: RequestForm, body: bytes) -> tuple[Record, str]:
        """See L{RequestForm.decode}."""
        if len(body) > BODY_BYTES_MAX or not form.has_options:
            return form.decode(body)
        decoded: tuple[Record, str] | None = self._cache.get((form, body))
        if decoded is None:
            decoded = form.decode(body)
            self._cache.offer((form, body), decoded, _ENTRY_BYTES + _DECODED_FACTOR * len(body))
        else:
            self._cache.hits += 1
        return decoded

    def reply(self, form: IndexedReply, body: bytes, request: Record) -> Any:
        """See L{IndexedReply.decode}."""
        if len(body) > BODY_BYTES_MAX:
            return form.decode(body, request)
        decoded = self._cache.get((form, body))
        if decoded is None:
            decoded = form.decode(body, request)
            self._cache.offer((form, body), decoded, _ENTRY_BYTES + _DECODED_FACTOR * len(body))
        else:
            self._cache.hits += 1
        return decoded
