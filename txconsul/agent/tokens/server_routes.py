"""How the reports on the use of tokens reach single servers."""

from __future__ import annotations

from typing import Protocol

from txconsul.rpc.router import Router
from txconsul.rpc_api.forwarder import Forwarder


class ServerRoutes(Protocol):
    """The part of L{Routing<txconsul.agent.requests.routing.Routing>} that knows the servers and calls them."""

    router: Router
    forwarder: Forwarder
