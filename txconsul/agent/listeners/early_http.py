"""
Open the HTTP ports before the rest of the agent is loaded.

Loading takes about a second. Some programs start an agent and connect immediately, such as HashiCorp's test harness for
Go, and give up if the port is closed. With open ports, their connections wait until the agent accepts them.
"""

from __future__ import annotations

import socket
from contextlib import suppress

from txconsul.configuration.addresses import wildcard_last
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.net.listeners import open_listener


def open_early(configuration: AgentConfiguration) -> dict[str, socket.socket]:
    """
    Listen for HTTP.

    @return: the sockets by their endpoint strings, for L{DirectNetwork<txconsul.net.direct.DirectNetwork>}. A port that
        cannot be opened is left out: the agent reports the error later.
    """
    sockets: dict[str, socket.socket] = {}
    if configuration.tls.automatic:  # the agent first needs a certificate from the servers, which may take any time
        return sockets
    for address in wildcard_last(configuration.http_addresses):
        if not address.is_unix and not address.description:
            with suppress(OSError):
                sockets[address.endpoint()] = open_listener(address.host, address.port)
    return sockets
