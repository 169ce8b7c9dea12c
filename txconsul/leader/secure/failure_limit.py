"""Limits how often an address may present a wrong secret."""

from __future__ import annotations

from collections.abc import Callable
from ipaddress import IPv6Address, ip_network

from txconsul.language.ip_addresses import parse_ip
from txconsul.records.secure.setup import SetupRefused

#: So many failures may come at once.
BURST = 10
#: After that, one attempt in so many seconds.
SECONDS_PER_FAILURE = 2.0
#: The most addresses that are counted separately. Further ones share one count.
ADDRESSES_MAX = 10_000
_OTHERS = "others"


class FailureLimit:
    """
    Counts the recent failed attempts of each address, and makes an address wait after too many. IPv6 addresses count by
    their first 64 bits.
    """

    def __init__(self, seconds: Callable[[], float]) -> None:
        """Begin with no failures. C{seconds} returns the present time."""
        self._seconds = seconds
        #: When all failures of an address are forgotten. The one with the latest failure is the last.
        self._clear_at: dict[str, float] = {}

    def check(self, address: str) -> None:
        """
        Raise an error if an address has presented too many wrong secrets recently.

        @raise SetupRefused: the address must wait before its next attempt.
        """
        now = self._seconds()
        if self._clear_at.get(self._subject(address), now) - now > (BURST - 1) * SECONDS_PER_FAILURE:
            raise SetupRefused("too many failed attempts from this address: wait a moment", is_final=False)

    def add(self, address: str) -> None:
        """Count one failed attempt of an address, such as a wrong secret."""
        now, subject = self._seconds(), self._subject(address)
        clear_at = max(now, self._clear_at.pop(subject, now)) + SECONDS_PER_FAILURE
        self._clear_at[subject] = min(clear_at, now + BURST * SECONDS_PER_FAILURE)

    def _subject(self, address: str) -> str:
        rows, now = self._clear_at, self._seconds()
        while rows and rows[oldest := next(iter(rows))] <= now:
            del rows[oldest]
        subject = _network_of(address)
        return subject if subject in rows or len(rows) < ADDRESSES_MAX else _OTHERS


def _network_of(address: str) -> str:
    parsed = parse_ip(address.partition("%")[0])
    if parsed is None:
        return address
    if isinstance(parsed, IPv6Address):
        return str(parsed.ipv4_mapped or ip_network((parsed, 64), strict=False))
    return str(parsed)
