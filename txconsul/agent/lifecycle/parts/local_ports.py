"""The part that gives an agent's callers a port for each instance that only servers can reach."""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.agent.dial_out.local_ports import LocalPorts
from txconsul.agent.dial_out.relay_counts import RelayCounts
from txconsul.records.operator.entrances import LOCAL_PORTS

if TYPE_CHECKING:
    from txconsul.agent.dial_out.connections import DialOut
    from txconsul.agent.lifecycle.parts.basic import BasicParts


def add_local_ports(basic: BasicParts, dial_out: DialOut) -> LocalPorts:
    """Add the local ports to an agent."""
    entrance = basic.metrics.entrances[LOCAL_PORTS]
    counts = RelayCounts(basic.network, basic.metrics)
    files = basic.stores.named_files if basic.stores.keeps_files else None
    ports = LocalPorts(
        basic.configuration, basic.network, basic.local, dial_out.connect, entrance, counts, files, basic.stores.files
    )
    ports.setServiceParent(basic.parent)
    return ports
