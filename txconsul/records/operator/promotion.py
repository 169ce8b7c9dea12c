"""What C{txconsul operator datacenter check-promotion} collects, and its result."""

from __future__ import annotations

from txconsul.records.base import Record
from txconsul.records.operator.doctor import OptionalTime

#: The severities: the promotion would not work; data would be lost; something to know.
BLOCKER, LOSS, NOTE = "blocker", "loss", "note"


class PromotionCheckRequest(Record, frozen=True):
    """
    Check whether a datacenter can become the primary, with the permissions of a token.

    @ivar forwarded: a follower has sent it to its leader. It is not forwarded again.
    """

    datacenter: str = ""
    token: str = ""
    forwarded: bool = False


class PromotionFinding(Record, frozen=True):
    """
    One consequence of a promotion.

    @ivar problem: its kind, for programs, such as C{unreplicated-tokens}.
    @ivar severity: L{BLOCKER}, L{LOSS} or L{NOTE}.
    @ivar text: what it is, and what to do.
    """

    problem: str = ""
    severity: str = ""
    text: str = ""


class PromotionCheck(Record, frozen=True):
    """
    What would happen if a datacenter became the primary.

    @ivar primary_datacenter: the present one.
    @ivar primary_responds: one of its servers responds.
    @ivar ready: no finding is a blocker or a loss.
    @ivar limited: the token could not be checked, so there is only what needs no permission.
    @ivar last_replication: when the least recent kind of data was last equal to the primary's; None if unknown.
    @ivar findings: the most severe first.
    """

    datacenter: str = ""
    primary_datacenter: str = ""
    primary_responds: bool = False
    ready: bool = False
    limited: bool = False
    last_replication: OptionalTime = None
    findings: tuple[PromotionFinding, ...] = ()
    steps: tuple[str, ...] = ()
