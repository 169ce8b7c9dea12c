"""
Requests of operators about the Raft group, and the responses.

Source: the Operator methods in docs/internals/wire/rpc.md; Consul's documentation of the operator HTTP API.
"""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import OMIT_JSON, DurationText, Record, Time, Uint
from txconsul.records.query import WriteRequest
from txconsul.records.raft.log import NO_TIME

#: The intended roles of servers, see L{AutopilotServer}.
VOTER, READ_REPLICA = "voter", "read-replica"
ZONE_VOTER, ZONE_EXTRA_VOTER, ZONE_STANDBY = "zone-voter", "zone-extra-voter", "zone-standby"


class RaftRemovePeerRequest(WriteRequest, frozen=True):
    """
    Remove a server from the Raft group.

    @ivar address: or C{id}, depending on the method.
    """

    address: str = ""
    id: str = ""


class TransferLeaderRequest(WriteRequest, frozen=True):
    """
    Transfer leadership to another server.

    @ivar id: its id; empty for any server that is up to date.
    """

    id: str = ""


class TransferLeaderResponse(Record, frozen=True):
    """@ivar success: whether the transfer was started; otherwise there is an error."""

    success: bool = False


class OperatorServerHealth(Record, frozen=True):
    """
    The health of one server, as the HTTP API returns it.

    @ivar serf_status: Serf's name.
    """

    id: str = ""
    name: str = ""
    address: str = ""
    serf_status: str = ""
    version: str = ""
    leader: bool = False
    last_contact: DurationText = 0
    last_term: Uint = 0
    last_index: Uint = 0
    healthy: bool = False
    voter: bool = False
    stable_since: Time = NO_TIME


class AutopilotServerHealth(OperatorServerHealth, frozen=True):
    """
    The health of one server, as servers send it to each other.

    @ivar serf_status: Serf's number; 0 if unknown.
    """

    serf_status: int = 0  # type: ignore[assignment]


class AutopilotHealthReply(Record, frozen=True):
    """The group's health, between servers."""

    failure_tolerance: int = 0
    healthy: bool = False
    servers: tuple[AutopilotServerHealth, ...] | None = None


class OperatorHealthReply(Record, frozen=True):
    """The group's health, as the HTTP API returns it."""

    healthy: bool = False
    failure_tolerance: int = 0
    servers: tuple[OperatorServerHealth, ...] | None = None


class AutopilotServer(Record, frozen=True):
    """
    One server of L{AutopilotState}.

    @ivar node_status: its status in gossip: C{alive}, C{failed}, C{left} or C{unknown}.
    @ivar status: its role: C{leader}, C{voter}, C{non-voter} or C{staging}.
    @ivar node_type: its intended role; C{voter}, C{read-replica}, or one of those in a redundancy zone.
    """

    id: str = ""
    name: str = ""
    address: str = ""
    node_status: str = ""
    version: str = ""
    last_contact: DurationText = 0
    last_term: Uint = 0
    last_index: Uint = 0
    healthy: bool = False
    stable_since: Time = NO_TIME
    redundancy_zone: Annotated[str, OMIT_JSON] = ""
    read_replica: bool = False
    status: str = ""
    meta: dict[str, str] | None = None
    node_type: str = VOTER


class AutopilotZone(Record, frozen=True):
    """
    One redundancy zone of L{AutopilotState}, with the IDs of its servers.

    @ivar failure_tolerance: how many of them may fail before the zone is lost.
    """

    servers: tuple[str, ...] = ()
    voters: tuple[str, ...] = ()
    failure_tolerance: int = 0


class AutopilotState(Record, frozen=True):
    """
    The complete state of Autopilot.

    @ivar servers: by id.
    """

    healthy: bool = False
    failure_tolerance: int = 0
    optimistic_failure_tolerance: int = 0
    servers: dict[str, AutopilotServer] = {}
    leader: str = ""
    voters: tuple[str, ...] = ()
    read_replicas: Annotated[tuple[str, ...], OMIT_JSON] = ()
    redundancy_zones: Annotated[dict[str, AutopilotZone], OMIT_JSON] = {}
