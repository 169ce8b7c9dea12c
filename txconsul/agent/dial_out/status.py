"""What a server knows about its control connections to the servers of other datacenters."""

from __future__ import annotations

from typing import NamedTuple


class ServerLink(NamedTuple):
    """
    The control connection with one server of another datacenter.

    @ivar is_dialed: whether this server opens the connection. Otherwise it waits for the other server.
    @ivar is_connected: whether the connection is open, and both sides have accepted it.
    @ivar seconds: for how long C{is_connected} has had its value, but at most since this server started.
    @ivar error: why the last attempt failed or the last connection ended; empty while it is connected.
    @ivar copy_host: the address from which a second process has recently dialed with that server's name; or empty.
    @ivar is_copy: whether that server refuses this one, because another process has this one's name there.
    @ivar own_copy_host: the address from which a second process dials that server with this one's name; or empty.
    @ivar is_host_shared: the accepted process dials from the same address as that second one, as behind NAT.
    """

    datacenter: str
    node: str
    is_dialed: bool
    is_connected: bool
    seconds: float
    error: str = ""
    copy_host: str = ""
    is_copy: bool = False
    own_copy_host: str = ""
    is_host_shared: bool = False


class LinkStatus(NamedTuple):
    """
    The state of all links at one moment. It is empty at a client agent, and in a cluster without a closed datacenter.

    @ivar closed: the datacenters that only dial out, possibly with this server's own.
    @ivar servers: each server with which this one has or should have a control connection, in the order of the names.
    """

    closed: frozenset[str] = frozenset()
    servers: tuple[ServerLink, ...] = ()
