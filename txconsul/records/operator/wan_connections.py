"""What a server tells the doctor about who can connect to whom between datacenters."""

from __future__ import annotations

from txconsul.records.base import Duration, Record


class ControlLink(Record, frozen=True):
    """
    The control connection that the reporting server has, or should have, with a server of another datacenter.

    @ivar age: for how long C{is_connected} has had its value.
    @ivar is_alive: whether WAN gossip shows the other server as alive.
    @ivar error: why the last attempt failed, or the last connection ended.
    @ivar copy_host: the address from which a second process has recently dialed with the other server's name.
    @ivar is_copy: the other server refuses the reporting one, because another process has its name there.
    @ivar own_copy_host: the address from which a second process dials the other server with the reporting one's name.
    @ivar is_host_shared: the accepted process dials from the same address as that second one, as behind NAT.
    """

    datacenter: str = ""
    node: str = ""
    is_connected: bool = False
    age: Duration = 0
    is_alive: bool = False
    error: str = ""
    copy_host: str = ""
    is_copy: bool = False
    own_copy_host: str = ""
    is_host_shared: bool = False


class DialOutReport(Record, frozen=True):
    """
    A server's part in a federation in which some datacenter only dials out.

    @ivar closed: the datacenters that only dial out.
    @ivar dials_out: whether the server's own datacenter is one of them.
    @ivar has_setting: whether the server itself has C{dial_out}. That of one server is enough for its datacenter.
    @ivar fixed_addresses: the entries of its C{retry_join_wan}, if it has C{dial_out} and all are IP addresses.
    """

    closed: tuple[str, ...] = ()
    dials_out: bool = False
    has_setting: bool = False
    links: tuple[ControlLink, ...] = ()
    fixed_addresses: tuple[str, ...] = ()


class WANDirections(Record, frozen=True):
    """
    The result of asking a server of another datacenter to call the reporting server's datacenter.

    @ivar is_reached: whether that server responds to the reporting one.
    @ivar error: why the call has failed; empty if it has worked in both directions.
    @ivar silence: after an error, the time since data last arrived on a connection that the other datacenter has opened
        to the reporting server; None if there is no such connection.
    """

    datacenter: str = ""
    is_reached: bool = False
    error: str = ""
    silence: Duration | None = None
