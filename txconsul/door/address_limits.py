"""
The limits of a C{control-plane-request-limit} entry: how often one source address may call a server.

A request counts once, at the first server that gets it. Its address is that of the HTTP or gRPC client of this server,
or that of the client agent that has forwarded it.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable, Iterable

from txconsul.acl.shared_rate import BURST_SECONDS, TokenBucket
from txconsul.door.rate_limits import READ, WRITE, ServerRateLimits
from txconsul.errors import TxconsulError
from txconsul.language.ip_addresses import canonical_address
from txconsul.records.config_entry.rate_limits import RateLimitIPConfigEntry
from txconsul.records.query import Context, FromAddress, Relayed

#: The most buckets of one entry. The one that was used longest ago starts anew.
BUCKETS_MAX = 32768

#: The category of a method, by its name or its group. Other groups are their own category.
_CATEGORIES = {"KVS": "KV", "UI": "Internal", "Invitation": "Internal", "Peering.ExchangeSecret": "PeerStream"}


def source_host(context: Context) -> str:
    """
    The address from which a request came, without a port; empty for one of this agent itself.

    >>> source_host(Relayed(source="[::ffff:10.0.0.1]:4711")), source_host(FromAddress(address="fd00::1"))
    ('10.0.0.1', 'fd00::1')
    """
    if type(context) is FromAddress:
        return _without_port(context.address)
    return _without_port(context.source) if type(context) is Relayed else ""


def _without_port(address: str) -> str:
    if address.startswith("["):
        return canonical_address(address[1:].partition("]")[0])
    return address.partition(":")[0] if address.count(":") == 1 else canonical_address(address)


class ServerSources:
    """
    Recognizes the requests of other servers by their address.

    @param addresses: returns those of the other servers of all datacenters. It is called at most once a second.
    """

    def __init__(self, addresses: Callable[[], Iterable[str]], seconds: Callable[[], float]) -> None:
        self._addresses = addresses
        self._seconds = seconds
        self._hosts: frozenset[str] = frozenset()
        self._until = -math.inf

    def has_sent(self, context: Context) -> bool:
        """Whether another server has sent a request. An HTTP client on its machine does not count."""
        if not context.source:
            return False
        if (now := self._seconds()) >= self._until:
            self._hosts, self._until = frozenset(map(_without_port, self._addresses())), now + 1.0
        # Only a server's certificate is accepted through a mesh gateway; see NativeTLS.
        return source_host(context) in self._hosts or (type(context) is Relayed and " through " in context.source)


class AddressLimits:
    """
    A L{txconsul.door.rate_limits.RateLimit}.

    @param server: that of all addresses together, for the kinds of methods and for errors.
    @param is_from_server: whether another server has sent a request.
    @ivar refused_at: when it last refused a request.
    """

    def __init__(
        self,
        entry: RateLimitIPConfigEntry,
        server: ServerRateLimits,
        is_from_server: Callable[[Context], bool],
        seconds: Callable[[], float],
    ) -> None:
        self.entry = entry
        self.refused_at = -math.inf
        self._server = server
        self._is_from_server = is_from_server
        self._seconds = seconds
        self._buckets: OrderedDict[tuple[str, str, str], TokenBucket] = OrderedDict()
        rates = {
            (category, kind): rate
            for category, category_rates in entry.rates.items()
            for kind, rate in ((READ, category_rates.read_rate), (WRITE, category_rates.write_rate))
            if rate > 0
        }
        #: By method: the category, kind and rate of each limit that applies.
        self._limits: dict[str, list[tuple[str, str, float]]] = {}
        for method, kind in server.kinds.items():
            group = method.partition(".")[0]
            categories = (_CATEGORIES.get(method) or _CATEGORIES.get(group, group), "")
            if limits := [(one, kind, rates[one, kind]) for one in categories if (one, kind) in rates]:
                self._limits[method] = limits

    def __len__(self) -> int:
        """The number of buckets."""
        return len(self._buckets)

    @property
    def on(self) -> bool:
        return self.entry.mode != "disabled" and bool(self._limits)

    @property
    def enforced(self) -> bool:
        return self.entry.mode == "enforcing"

    def exceeded(self, method: str, accessor: str | None, importance: float, context: Context) -> str:
        """See L{txconsul.door.rate_limits.RateLimit}. A request that exceeds one limit does not count for the other."""
        limits = self._limits.get(method)
        if limits is None or not (host := source_host(context)) or self._is_from_server(context):
            return ""
        now, buckets = self._seconds(), []
        for category, kind, rate in limits:
            buckets.append(self._bucket((host, category, kind), rate, now))
            if not buckets[-1].has(1.0, now):
                return f"ip.{'category' if category else 'global'}/{kind}"
        for bucket in buckets:
            bucket.take(now)
        return ""

    def _bucket(self, key: tuple[str, str, str], rate: float, now: float) -> TokenBucket:
        bucket = self._buckets.get(key)
        if bucket is not None:
            self._buckets.move_to_end(key)
            return bucket
        if len(self._buckets) >= BUCKETS_MAX:
            self._buckets.popitem(last=False)
        bucket = self._buckets[key] = TokenBucket(rate, rate * BURST_SECONDS, now)
        return bucket

    def error(self, method: str, limit: str) -> TxconsulError:
        if self.enforced:
            self.refused_at = self._seconds()
        return self._server.error_in_mode(self.entry.mode, method, limit)
