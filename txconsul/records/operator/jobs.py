"""The status of a background job, as the doctor, the UI and the metrics see it."""

from __future__ import annotations

from txconsul.records.base import Record

#: The job has no result yet: it has not run, or there was nothing to do.
WAITING = "waiting"
#: Its last attempt succeeded.
OK = "ok"
#: Its last attempt failed, but so recently that this may pass, as after an election.
RETRYING = "retrying"
#: It keeps failing, or its result is overdue. An operator should act.
FAILING = "failing"

#: The areas, by which jobs are grouped.
BACKUPS, REPLICATION, PEERS, CERTIFICATES = "backups", "replication", "peers", "certificates"
CATALOG, CLUSTER, EXPIRY, AGENT = "catalog", "cluster", "expiry", "agent"


class JobStatus(Record, frozen=True):
    """
    One background job of one agent. Times are in seconds since 1970, and 0 if there is none or it is not known.

    @ivar name: its kind, such as C{backup}.
    @ivar subject: which one of its kind, such as a peer's name or a prefix; empty if there is only one.
    @ivar title: its kind in words.
    @ivar area: such as L{BACKUPS}.
    @ivar action: what to do if it fails.
    @ivar state: L{WAITING}, L{OK}, L{RETRYING} or L{FAILING}.
    @ivar last_error: it stays after a success. Of an overdue job, it says that.
    @ivar failing_since: the first of the failures in a row, or when the result became overdue.
    @ivar failures: in a row.
    @ivar overdue: an attempt hangs, or did not start in time.
    """

    name: str = ""
    subject: str = ""
    title: str = ""
    area: str = ""
    action: str = ""
    state: str = WAITING
    last_success: int = 0
    last_error: str = ""
    last_error_time: int = 0
    failing_since: int = 0
    failures: int = 0
    overdue: bool = False

    @property
    def is_failing(self) -> bool:
        """Whether the doctor reports it, and its metric is 1."""
        return self.state == FAILING
