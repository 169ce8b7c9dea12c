"""The part of a server that relays connections to and from datacenters that only dial out."""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.agent.dial_out.instances import OwnInstances
from txconsul.agent.dial_out.relays import Relays

if TYPE_CHECKING:
    from txconsul.agent.dial_out.connections import DialOut
    from txconsul.agent.lifecycle.parts.basic import BasicParts
    from txconsul.agent.server.delegate import ServerDelegate


def add_relays(basic: BasicParts, dial_out: DialOut, delegate: ServerDelegate) -> None:
    """Make a server accept control connections, and relay what they ask for."""
    instances = OwnInstances(basic.network, lambda: delegate.server.store, basic.environment.now_utc)
    dial_out.serve_at(delegate.port.port, Relays(basic.configuration.datacenter, instances, dial_out.connect))
