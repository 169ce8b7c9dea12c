"""
Sessions, which hold the locks of keys.

Source: Consul's documentation of sessions; Consul's types Session and SessionRequest.
"""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import OMIT_JSON, Duration, Record, Uint
from txconsul.records.query import ReadRequest, WriteRequest

#: The maximum lock delay, in ns: Consul's documented limit of one minute.
LOCK_DELAY_MAX = 60_000_000_000


class ServiceCheck(Record, frozen=True):
    """A service check on which a session depends."""

    id: str = ""
    namespace: str = ""


class Session(Record, frozen=True):
    """
    One session.

    @ivar lock_delay: how long its keys cannot be locked after it was invalidated, in ns.
    @ivar behavior: C{release} or C{delete} its keys when it ends.
    @ivar ttl: a Go duration; empty for none.
    @ivar node_checks: ids of checks of its node. If one becomes critical, the session is invalidated.
    @ivar checks: the same, from Consul before 1.7.
    """

    behavior: str = ""
    checks: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    create_index: Uint = 0
    id: str = ""
    lock_delay: Duration = 0
    modify_index: Uint = 0
    name: str = ""
    node: str = ""
    node_checks: tuple[str, ...] | None = None
    service_checks: tuple[ServiceCheck, ...] | None = None
    ttl: str = ""


def session_check_ids(session: Session) -> list[str]:
    """Return the IDs of all checks of a session, from the old and the new field, without duplicates."""
    ids = dict.fromkeys(session.checks or ())
    ids |= dict.fromkeys(session.node_checks or ())
    ids |= dict.fromkeys([check.id for check in session.service_checks or ()])
    return list(ids)


class SessionRequest(WriteRequest, frozen=True):
    """
    Create or destroy a session.

    @ivar op: C{create} or C{destroy}.
    """

    op: str = ""
    session: Session = Session()


class SessionSpecificRequest(ReadRequest, frozen=True):
    """
    Read or renew one session.

    @ivar session: its id, from Consul before 1.7; C{session_id} has priority.
    """

    session_id: str = ""
    session: str = ""
