"""What an agent can ask for on a control connection, and the two ways in which that fails."""

from __future__ import annotations

import msgspec

from txconsul.errors import Unavailable

#: Seconds in which a request must lead to a connection.
OPEN_SECONDS = 8.0
#: In a list of relayed datacenters: all others.
ALL = "*"


class LinkTarget(msgspec.Struct, frozen=True, order=True, omit_defaults=True):
    """
    An instance in the mesh or, without C{service_id}, a server's port. It is never an address.

    @ivar origin: the datacenter for which an open server asks for an instance, if that is not its own.
    """

    datacenter: str
    node: str
    service_id: str = ""
    origin: str = ""


class NoWay(Unavailable):
    """There is no connection by this way. Another server may have one."""


class TargetRefused(Unavailable):
    """The target itself cannot be connected to."""
