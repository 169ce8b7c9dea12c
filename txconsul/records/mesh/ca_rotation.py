"""The requests and replies with which an operator locks out the certificates of the mesh's old roots."""

from __future__ import annotations

from txconsul.records.base import Record, Uint
from txconsul.records.query import WriteRequest


class CARotationRequest(WriteRequest, frozen=True):
    """Asks for a new key of the mesh's certificate authority, or for the progress of one datacenter after it."""


class DistrustRequest(WriteRequest, frozen=True):
    """
    Drops all roots of one datacenter but the active one.

    @ivar root_id: the ID that the active root must have.
    @ivar closing_mark: the lowest new number for the root's name, usually the seconds since 1970. Proxies close their
        connections when that number rises.
    """

    root_id: str = ""
    closing_mark: Uint = 0


class CARotationProgress(Record, frozen=True):
    """
    How far the agents and proxies of one datacenter have followed its roots.

    @ivar old_roots: the number of trusted roots that are not active.
    @ivar obstacle: why the old roots cannot be dropped; empty if they can.
    @ivar agents: the number of those that are alive; C{ready_agents}: of those that have confirmed the roots.
    @ivar late: the first of the C{num_late} agents and proxies that are awaited, each with the reason.
    @ivar unconfirmed: the first of the C{num_unconfirmed} ones that cannot be asked, such as agents that are down.
    @ivar other_datacenters: only the primary datacenter names them.
    @ivar older_servers: those of all datacenters that cannot drop roots.
    """

    datacenter: str = ""
    primary_datacenter: str = ""
    trust_domain: str = ""
    active_root_id: str = ""
    old_roots: int = 0
    obstacle: str = ""
    agents: int = 0
    ready_agents: int = 0
    num_late: int = 0
    late: tuple[str, ...] = ()
    num_unconfirmed: int = 0
    unconfirmed: tuple[str, ...] = ()
    other_datacenters: tuple[str, ...] = ()
    older_servers: tuple[str, ...] = ()


class ConnectedProxies(Record, frozen=True):
    """@ivar names: the proxies without an agent that have a stream at one server, as C{node/ID}."""

    names: tuple[str, ...] = ()
