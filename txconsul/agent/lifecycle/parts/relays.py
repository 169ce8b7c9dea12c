"""The part of a server that relays connections to and from datacenters that only dial out."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from txconsul.agent.dial_out.instances import OwnInstances
from txconsul.agent.dial_out.relays import Relays

if TYPE_CHECKING:
    from txconsul.agent.dial_out.connections import DialOut
    from txconsul.agent.lifecycle.parts.basic import BasicParts
    from txconsul.agent.server.delegate import ServerDelegate


def add_relays(basic: BasicParts, dial_out: DialOut, delegate: ServerDelegate) -> None:
    """Make a server accept control connections, and relay what they ask for."""
    datacenter = basic.configuration.datacenter
    random = Random(f"{basic.stores.node_id} relays")
    instances = OwnInstances(
        datacenter, basic.network, lambda: delegate.server.store, basic.environment.now_utc, random
    )
    relays = Relays(
        datacenter, basic.network, basic.metrics, instances, dial_out.connect, lambda name: name in dial_out.closed
    )
    relays.setServiceParent(basic.parent)
    dial_out.serve_at(delegate.port.port, relays)
