"""
The renewal of one leaf certificate.

Times are seconds on the driver's clock. A certificate is usable until it expires, and as long as the key that signed it
is the active one. An unusable one is replaced when it is next needed, otherwise at a scheduled time.

Source: Consul's documentation of leaf certificates. Consul renews them between three fifths and nine tenths of their
lifetime, and spreads the requests after a root change over half a minute.
"""

from __future__ import annotations

from random import Random

from msgspec import Struct

from txconsul.basics.backoff import Backoff

#: A certificate is renewed at a random time between these shares of its lifetime. So certificates that were issued
#: together are not renewed together.
EARLIEST_SHARE, LATEST_SHARE = 0.6, 0.9
#: The requests of all agents are spread over this many seconds when the root changes or the CA is busy.
SPREAD_SECONDS = 30.0
#: The pauses after failed requests.
RETRY = Backoff(1.0, 60.0, jitter=0.5)
#: After an outage, this many agents per second may ask for certificates; the CA signs 50 by default.
AGENTS_PER_SECOND = 25
#: Without a valid certificate, a request waits only for this share of that spread: one second for each 100 agents.
URGENT_SHARE = AGENTS_PER_SECOND / 100


def outage_spread(agents: int) -> float:
    """
    Return the seconds over which agents spread their requests after a failure. A small cluster needs none.

    >>> outage_spread(25), outage_spread(5000)
    (0.0, 199.0)
    """
    return max(agents / AGENTS_PER_SECOND - 1, 0.0)


class RequestLeaf(Struct, frozen=True):
    """Request a certificate, and report the result to L{Leaf.signed} or L{Leaf.failed}."""


class Leaf:
    """
    One certificate, which may not exist yet.

    @ivar came_expired: whether it had expired when the CA sent it, so that a clock is wrong.
    """

    def __init__(self, rng: Random) -> None:
        self.came_expired = False
        self._rng = rng
        self._signer = self._active = ""
        self._starts = self._ends = 0.0
        self._due: float | None = None
        self._asking = False
        #: Whether the CA's key was reported since the last certificate, so that the next one may be of the key before.
        self._has_new_root = False
        self._failures = 0
        self._output: list[RequestLeaf] = []

    def valid(self, now: float) -> bool:
        """Whether there is a certificate that has not expired."""
        return bool(self._signer) and now < self._ends

    def good(self, now: float) -> bool:
        """Whether there is a certificate that need not be replaced."""
        return self.valid(now) and self._active in ("", self._signer)

    def want(self, now: float) -> None:
        """Request a certificate, unless there is a usable one or a request is pending."""
        if not self.good(now) and not self._asking:
            self._request_certificate()

    def root(self, signer: str, now: float) -> None:
        """Record the CA's signing key. For a new one, renew after a random delay: all agents learn it at once."""
        self._active, self._has_new_root = signer, True
        if self._signer and signer != self._signer and not self._asking:
            soon = now + self._rng.random() * SPREAD_SECONDS
            self._due = soon if self._due is None else min(self._due, soon)

    def signed(self, signer: str, starts: float, ends: float, now: float) -> None:
        """
        Record a new certificate, which is signed with this key and valid from C{starts} to C{ends}.

        If the key is not the active one, the certificate is renewed early, but only once for each call of L{root}.
        After that, it is the agent's roots that are outdated.
        """
        is_new, self._asking = self._asking, False
        self.came_expired = is_new and now >= ends
        self._signer = signer
        self._starts, self._ends = starts, ends
        self._failures = 0
        latest = starts + (ends - starts) * LATEST_SHARE
        # If the new one is already old or expired, a clock is wrong, and an immediate request would not help.
        pause = min(max((ends - now) / 2, RETRY.first), RETRY.longest) if is_new else 0.0
        soonest = now + (pause if now < ends else RETRY.longest)
        earliest = max(starts + (ends - starts) * EARLIEST_SHARE, soonest)
        self._due = earliest + self._rng.random() * max(latest - earliest, 0.0)
        self._renew_if_early(now, RETRY.longest)
        self.root(self._active if self._has_new_root else signer, now)
        self._has_new_root = False

    def _renew_if_early(self, now: float, pause: float) -> None:
        """Replace the certificate after a pause if it is not valid by then, since a clock was wrong."""
        if self._due is not None and now + pause < self._starts:
            self._due = min(self._due, now + pause)

    def discard(self) -> None:
        """The certificate must not be used any more."""
        self._signer, self._due = "", None

    def moved(self, seconds: float, now: float) -> None:
        """The wall clock was changed: the certificate expires this much later, or earlier, on the driver's clock."""
        self._starts += seconds
        self._ends += seconds
        if self._due is not None and not self.came_expired:
            self._due += seconds
        if now < self._starts:
            self._renew_if_early(now, self._rng.random() * SPREAD_SECONDS)

    def failed(self, now: float, *, busy: bool = False) -> None:
        """
        The request failed. Without any certificate so far, it is only repeated when one is needed.

        @param busy: the CA refused it because of too many requests.
        """
        self._asking = False
        if busy:
            pause = self._rng.random() * SPREAD_SECONDS
        else:
            self._failures += 1
            pause = RETRY.pause(self._failures, self._rng)
            if self.valid(now):  # from then on, its users ask again by themselves
                pause = min(pause, max(self._ends - now, RETRY.first))
        self._due = now + pause if self._signer else None

    def wake(self, now: float) -> None:
        """Request the next certificate, if it is due."""
        if self._due is not None and self._due <= now and not self._asking:
            self._request_certificate()

    def next_deadline(self) -> float | None:
        """When the next certificate must be requested."""
        return self._due

    def take_output(self) -> list[RequestLeaf]:
        """Return the outputs since the last call."""
        output, self._output = self._output, []
        return output

    def _request_certificate(self) -> None:
        self._asking = True
        self._due = None
        self._output.append(RequestLeaf())
