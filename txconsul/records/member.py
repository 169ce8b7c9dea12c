"""
Members of a gossip pool, as the agent's API returns them.

Source: Consul's documentation of C{/v1/agent/members}.
"""

from __future__ import annotations

from txconsul.records.base import Record

#: The names of Serf's status numbers.
STATUS_WORDS = {0: "none", 1: "alive", 2: "leaving", 3: "left", 4: "failed"}


class AgentMember(Record, frozen=True):
    """
    A present or past member of the pool.

    @ivar addr: four or sixteen bytes.
    @ivar status: Serf's number: 1 is alive, 2 leaving, 3 left, 4 failed.
    """

    addr: bytes | None = None
    delegate_cur: int = 0
    delegate_max: int = 0
    delegate_min: int = 0
    name: str = ""
    port: int = 0
    protocol_cur: int = 0
    protocol_max: int = 0
    protocol_min: int = 0
    status: int = 0
    tags: dict[str, str] | None = None


class PoolMember(Record, frozen=True):
    """The main fields of a L{AgentMember}. @ivar addr: its IP address as text."""

    name: str = ""
    addr: str = ""
    port: int = 0
    status: int = 0
    tags: dict[str, str] | None = None


class PoolMembers(Record, frozen=True):
    """The members of a server's pool. @ivar filtered: some were left out, because the token may not read them."""

    members: tuple[PoolMember, ...] = ()
    filtered: bool = False


class JoinRequest(Record, frozen=True):
    """
    Let an agent join a pool.

    @ivar datacenter: always empty, because the request is for the receiving agent; likewise below.
    @ivar address: of a member: a host, with or without a port.
    @ivar wan: whether to join the WAN pool.
    """

    datacenter: str = ""
    address: str = ""
    wan: bool = False


class ForceLeaveRequest(Record, frozen=True):
    """
    Mark a failed member as left.

    @ivar wan: whether to do this only in the WAN pool.
    @ivar prune: whether to forget it at once.
    """

    datacenter: str = ""
    node: str = ""
    wan: bool = False
    prune: bool = False
