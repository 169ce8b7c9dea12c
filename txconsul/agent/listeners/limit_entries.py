"""Turns the config entries C{rate-limit} and C{control-plane-request-limit} into the limits of a server."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence

from twisted.logger import Logger

from txconsul.api.rpc.methods import METHOD_NAMES, METHODS
from txconsul.door.address_limits import AddressLimits
from txconsul.door.rate_limits import SUBSCRIBE, ServerRateLimits
from txconsul.language.go.quote import quote
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.rate_limits import (
    ADDRESS_ENTRIES_MAX,
    GlobalRateLimitConfigEntry,
    RateLimitIPConfigEntry,
)
from txconsul.records.operator.doctor import RefusingLimit
from txconsul.records.query import Context

#: The doctor names an entry for so many seconds after it has refused a request.
REFUSING_SECONDS = 60.0


class LimitEntries:
    """
    The limits of the present entries.

    @param requests: the server's limits for all addresses together.
    @ivar by_address: one for each entry of C{control-plane-request-limit}.
    """

    _log = Logger("txconsul.rate-limit")

    def __init__(
        self, requests: ServerRateLimits, is_from_server: Callable[[Context], bool], seconds: Callable[[], float]
    ) -> None:
        self.by_address: list[AddressLimits] = []
        self._requests = requests
        self._is_from_server = is_from_server
        self._seconds = seconds
        self._global: GlobalRateLimitConfigEntry | None = None

    def apply(self, entries: Sequence[ConfigEntry]) -> bool:
        """
        Apply the entries. An unchanged limit keeps its state.

        @return: whether an entry has set the limits of C{requests}.
        """
        old_limits = {limits.entry.name: limits for limits in self.by_address}
        self.by_address = [
            kept
            if (kept := old_limits.get(entry.name)) is not None and kept.entry == entry
            else AddressLimits(entry, self._requests, self._is_from_server, self._seconds)
            for entry in [entry for entry in entries if isinstance(entry, RateLimitIPConfigEntry)][:ADDRESS_ENTRIES_MAX]
        ]
        entry = next((entry for entry in entries if isinstance(entry, GlobalRateLimitConfigEntry)), None)
        if entry is None or entry.config is None or not entry.config.priority:
            self._global = None
            return False
        excluded_methods = entry.config.exclude_endpoints or ()
        if entry != self._global:
            self._global, self._requests.refused_at = entry, -math.inf
            if unknown := [quote(name[:64]) for name in excluded_methods if name not in METHOD_NAMES]:
                self._log.warn(
                    "ExcludeEndpoints without effect, as no method has the name: {names}", names=", ".join(unknown)
                )
        read, write, token_read, token_write = (math.inf if one is None else one for one in entry.config.rates.values())
        self._requests.change("enforcing", read, write, token_read, token_write, _methods_named(excluded_methods))
        return True

    def refusing(self) -> Iterator[RefusingLimit]:
        """Yield the config entries that have recently refused a request, or that have a rate of zero."""
        recent_after, entry = self._seconds() - REFUSING_SECONDS, self._global
        if entry is not None and entry.config is not None:
            zero_rates = tuple([name for name, rate in entry.config.rates.items() if rate == 0])
            if zero_rates or self._requests.refused_at > recent_after:
                yield RefusingLimit(kind=entry.KIND, name=entry.name, zero_rates=zero_rates)
        for limits in self.by_address:
            if limits.refused_at > recent_after:
                yield RefusingLimit(kind=limits.entry.KIND, name=limits.entry.name)


def _methods_named(names: Sequence[str]) -> frozenset[str]:
    """The methods of the door for some names. A few have another name in Consul's protocol, or are also streamed."""
    methods = {*names, *(row.name for row in METHODS if row.wire_name in names)}
    return frozenset(methods | {SUBSCRIBE} if "Health.ServiceNodes" in methods else methods)
