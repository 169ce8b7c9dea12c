"""The part that gives an agent's callers a port for each instance that only servers can reach."""

from __future__ import annotations

from txconsul.agent.dial_out.connections import DialOut
from txconsul.agent.dial_out.local_ports import LocalPorts
from txconsul.agent.lifecycle.parts.basic import BasicParts


def add_local_ports(basic: BasicParts, dial_out: DialOut) -> LocalPorts:
    """Add the local ports to an agent."""
    local_ports = LocalPorts(dial_out, basic.network)
    local_ports.setServiceParent(basic.parent)
    return local_ports
