"""
A rate that is shared fairly among tokens, with constant work for each request.

The total is a token bucket. Shares are served in rounds, as in deficit round robin. Each request costs its share one
credit. When a share has none left and the bucket allows a request, a new round gives every share one more. So shares
that ask for too much get equal parts, and the others get all that they ask for.

The last part of the bucket is a reserve. The more credit a share has, the more of the reserve it may use. An important
request counts as having more credit, so it is refused later than the others of its share.

Source: Shreedhar and Varghese, "Efficient Fair Queuing Using Deficit Round Robin".
"""

from __future__ import annotations

import math
from collections import OrderedDict

#: The burst of a limit, in seconds of its rate, as in Consul.
BURST_SECONDS = 10
#: The most shares that are remembered. The one that was served longest ago starts anew.
SHARES_MAX = 16384

#: How important a request is: its extra credit, in parts of the reserve.
ORDINARY, MAINTENANCE, RENEWAL = 0.0, 0.75, 1.5


def reserve_of(burst: float) -> float:
    """
    The part of a burst that is kept for quiet shares and important requests.

    >>> reserve_of(1000.0), reserve_of(5.0), reserve_of(1.5), reserve_of(0.0)
    (200.0, 2.0, 0.5, 0.0)
    """
    return max(min(max(burst / 5, 2.0), burst - 1), 0.0)


class TokenBucket:
    """
    A rate with a burst.

    @ivar rate: tokens that are added each second; infinite for no limit.
    @ivar burst: the most tokens that it holds, and its first content.
    """

    __slots__ = ("_at", "_tokens", "burst", "rate")

    def __init__(self, rate: float, burst: float, now: float) -> None:
        self.rate = rate
        self.burst = burst
        self._tokens = burst
        self._at = now

    def has(self, count: float, now: float) -> bool:
        """Whether the bucket has so many tokens."""
        if self.rate == math.inf:
            return True
        self._tokens = min(self._tokens + (now - self._at) * self.rate, self.burst)
        self._at = now
        return self._tokens >= count

    def take(self, now: float, keep: float = 0.0) -> bool:
        """Take one token from the bucket; False if fewer than C{keep} would be left."""
        if not self.has(1.0 + keep, now):
            return False
        self._tokens -= 1.0
        return True


class _Share:
    """
    @ivar served: the round up to which its credit is used.
    @ivar own: its own limit; None for none.
    """

    __slots__ = ("own", "served")

    def __init__(self, own: TokenBucket | None) -> None:
        self.served = -math.inf
        self.own = own


class SharedRate:
    """
    Decides which requests fit into a rate.

    @param rate: requests a second of all shares together; infinite for no limit.
    @param burst: of all shares together.
    @param reserve: the part of the burst that a share without credit cannot use. It is also the most credit of a share.
    @param each: requests a second of one share, with a burst of L{BURST_SECONDS}; infinite for no limit.
    @ivar limits: the rate, the burst, and the rate of each share.
    """

    def __init__(self, rate: float, burst: float, reserve: float, now: float, each: float = math.inf) -> None:
        self.limits = (rate, burst, each)
        self._total = TokenBucket(rate, burst, now)
        self._reserve = 0.0 if rate == math.inf else reserve
        self._each = each
        self._own_reserve = reserve_of(each * BURST_SECONDS)
        self._round = 0.0
        self._shares: OrderedDict[str, _Share] = OrderedDict()

    def __len__(self) -> int:
        """The number of shares that are remembered."""
        return len(self._shares)

    @property
    def refuses_all(self) -> bool:
        """Whether no request fits, however long it waits."""
        _, burst, each = self.limits
        return min(burst, each * BURST_SECONDS) < 1.0

    def refusal(self, name: str, importance: float, now: float) -> str:
        """
        Count a request for the share C{name} if the rate limits allow it, or else return the limit that refuses it.

        @param importance: L{ORDINARY}, L{MAINTENANCE} or L{RENEWAL}.
        @return: empty if the request is allowed; C{global} for the total limit; C{token} for the share's own limit.
        """
        share = self._shares.get(name) or self._add_share(name, now)
        if share.own is not None and not share.own.has(1.0 + self._own_reserve * (1.0 - importance / RENEWAL), now):
            return "token"
        reserve = self._reserve
        credit = min(self._round - share.served, reserve)
        usable = credit + importance * reserve
        if not self._total.take(now, max(reserve - usable, 0.0)):
            return "global"
        if share.own is not None:
            share.own.take(now)
        share.served = self._round - credit + 1.0
        if usable < 1.0:
            self._round += 1.0 - usable
        self._shares.move_to_end(name)
        return ""

    def _add_share(self, name: str, now: float) -> _Share:
        if len(self._shares) >= SHARES_MAX:
            self._shares.popitem(last=False)
        each = self._each
        share = self._shares[name] = _Share(None if each == math.inf else TokenBucket(each, each * BURST_SECONDS, now))
        return share
