"""The datacenters of a federation, as one of them sees them."""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import OMIT_JSON, OMIT_WIRE, TIME, Duration, Record, Time
from txconsul.records.raft.log import NO_TIME

#: The states of a datacenter. The last one means that no server could try it.
RESPONDS, LEADERLESS, UNREACHABLE, NOT_TRIED = "ok", "no-leader", "unreachable", "unknown"
#: The states of its replication. The last one is that of a primary.
COPIES, NOT_COPYING, COPYING_UNKNOWN, NOTHING_TO_COPY = "ok", "failing", "unknown", "none"


class ReplicationState(Record, frozen=True):
    """
    Whether a datacenter copies from its primary. It has no names of users' data, so it needs no permission.

    @ivar error: why it fails, or is not known.
    @ivar last_success: the earliest among the kinds of data. An idle replication succeeds every few minutes.
    @ivar since: when it began to fail.
    """

    state: str = ""
    error: str = ""
    last_success: Annotated[bytes | None, TIME, OMIT_JSON] = None
    since: Annotated[bytes | None, TIME, OMIT_JSON] = None


class DatacenterLink(Record, frozen=True):
    """
    One datacenter, and the link to it.

    @ivar local: it is the one that was asked.
    @ivar primary: the one that most of its servers have; empty if that is not known.
    @ivar error: why a read there has failed.
    @ivar round_trip: of a consistent read; None without a response, and for the local one.
    @ivar servers: how many gossip knows, and C{alive_servers} how many of them are alive.
    @ivar dials_out: it accepts no connections from other datacenters.
    """

    name: str = ""
    local: bool = False
    primary: str = ""
    is_primary: bool = False
    state: str = ""
    error: str = ""
    round_trip: Duration | None = None
    servers: int = 0
    alive_servers: int = 0
    dials_out: Annotated[bool, OMIT_JSON, OMIT_WIRE] = False
    replication: ReplicationState = ReplicationState()


class DatacenterLinks(Record, frozen=True):
    """
    All datacenters, the local one first.

    @ivar limited: as for a diagnosis. The list is empty then.
    """

    datacenter: str = ""
    primary: str = ""
    time: Time = NO_TIME
    datacenters: tuple[DatacenterLink, ...] = ()
    limited: bool = False
