"""Checks that nothing runs, for the doctor and the UI. Consul has no such records."""

from __future__ import annotations

from txconsul.records.base import Record


class CheckNotRun(Record, frozen=True):
    """A check that nothing runs. @ivar is_fault: its node and its definition ask for it to be run."""

    node: str = ""
    check_id: str = ""
    service_id: str = ""
    service_name: str = ""
    status: str = ""
    reason: str = ""
    is_fault: bool = False


class ChecksNotRun(Record, frozen=True):
    """@ivar total: their number without the limit."""

    checks: tuple[CheckNotRun, ...] = ()
    total: int = 0
