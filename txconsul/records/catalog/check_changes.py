"""
The last changes of checks. Consul has no such records.

These records are the response of C{/v1/txconsul/health/changes}, which shows what the token may read. A change has the
first 100 characters of a failure's output. Servers keep the changes of 25,000 checks in memory. After a restart, the
changes go back to the server's last snapshot. A check that is deregistered loses its changes.
"""

from __future__ import annotations

from txconsul.records.base import Record, Time
from txconsul.records.operator.doctor import OptionalTime
from txconsul.records.raft.log import NO_TIME


class StatusChange(Record, frozen=True):
    """A check got another status. @ivar output: its start; empty for C{passing}."""

    time: Time = NO_TIME
    status: str = ""
    output: str = ""


class ChangedCheck(Record, frozen=True):
    """A check, and its last changes. @ivar changes: the newest first."""

    node: str = ""
    check_id: str = ""
    name: str = ""
    service_id: str = ""
    service_name: str = ""
    status: str = ""
    flapping: bool = False
    changes: tuple[StatusChange, ...] = ()


class ChangedChecks(Record, frozen=True):
    """
    Checks that have changed: the flapping ones first, then by their last change.

    @ivar since: earlier changes are not known.
    @ivar total: their number without the limit.
    """

    checks: tuple[ChangedCheck, ...] = ()
    total: int = 0
    since: OptionalTime = None
