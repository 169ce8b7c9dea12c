"""The status of the Raft group."""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import HIDE_JSON, OMIT_JSON, OMIT_WIRE, Duration, Record, Uint

#: The origin of a state that is still empty.
NO_ORIGIN_YET = "new"


class RaftServer(Record, frozen=True):
    """One server of the group, for operators."""

    id: str = ""
    node: str = ""
    address: str = ""
    leader: bool = False
    protocol_version: str = ""
    voter: bool = False
    last_index: int = 0


class RaftConfigurationResponse(Record, frozen=True):
    """
    The servers of the group, and the index of the configuration entry.

    @ivar origin: of the data (L{txconsul.state.origin}), or L{NO_ORIGIN_YET}. Consul does not send this.
    @ivar descent: see L{txconsul.state.descent}. Consul does not send this.
    """

    servers: tuple[RaftServer, ...] = ()
    index: int = 0
    origin: Annotated[str, HIDE_JSON, OMIT_WIRE] = ""
    descent: Annotated[tuple[str, ...], HIDE_JSON, OMIT_WIRE] = ()


class ReadIndexRequest(Record, frozen=True):
    """
    A follower's request for a read index. Only txconsul has this.

    @ivar consistent: confirm the leadership by a round of heartbeats, even if the lease is valid.
    """

    datacenter: str = ""
    consistent: bool = False


class ReadIndex(Record, frozen=True):
    """A committed entry of the leader's term. No write after it was acknowledged before the request."""

    index: Uint = 0
    term: Uint = 0


class LoadRequest(Record, frozen=True):
    """
    An agent's request for the load of a server. Only txconsul has this.

    @ivar destination: the datacenter to which the server passes the agent's requests; empty for its own.
    """

    datacenter: str = ""
    destination: str = ""


class CPUShortage(Record, frozen=True):
    """
    The figures of a busy agent that gets too little CPU time.

    @ivar percent: the share of one core that it got.
    @ivar longest_wait: the longest time for which it had work, and did not run.
    """

    percent: int = 0
    longest_wait: Duration = 0


class ProcessLimits(Record, frozen=True):
    """
    The limits that the system sets for an agent; 0 for none.

    @ivar millicores: a CPU limit that has throttled it.
    @ivar memory_max, memory_used: in bytes.
    """

    millicores: int = 0
    memory_max: int = 0
    memory_used: int = 0


class LoadReport(Record, frozen=True):
    """Whether a server is busy, or one to which it passes requests. @ivar shortage: its own."""

    is_busy: bool = False
    shortage: Annotated[CPUShortage | None, OMIT_WIRE] = None


class ServerIdentity(Record, frozen=True):
    """
    What a server says about itself. Only txconsul has this.

    @ivar is_leaving: it waits to be removed from the group.
    """

    id: str = ""
    is_leaving: bool = False


class RaftStats(Record, frozen=True):
    """
    The progress of a server.

    @ivar last_contact: the time since its last contact with the leader, as a Go duration; C{0} for the leader itself,
        or C{never}.
    @ivar last_index: of the newest entry of its log, and C{last_term} its term.
    @ivar is_starting: it is still reading its data, so its log only seems to be empty. Consul does not send this.
    @ivar leader_id: of its leader, if it has one. Consul does not send this.
    @ivar group_id: of its Raft group, and C{servers} the IDs in it. Consul sends neither.
    @ivar is_frozen: it has stopped applying committed entries. They do not send this either.
    @ivar missing_in_gossip: those of C{servers} that are suspect or not alive in its LAN pool. Consul does not send
        this.
    """

    last_contact: str = ""
    last_index: Uint = 0
    last_term: Uint = 0
    is_starting: Annotated[bool, OMIT_JSON, OMIT_WIRE] = False
    leader_id: Annotated[str, OMIT_JSON, OMIT_WIRE] = ""
    group_id: Annotated[str, OMIT_JSON, OMIT_WIRE] = ""
    servers: Annotated[tuple[str, ...], OMIT_JSON, OMIT_WIRE] = ()
    is_frozen: Annotated[bool, OMIT_JSON, OMIT_WIRE] = False
    missing_in_gossip: Annotated[tuple[str, ...], OMIT_JSON, OMIT_WIRE] = ()
