"""How the reports on the use of tokens reach single servers."""

from __future__ import annotations

import typing

from txconsul.rpc.router import Router
from txconsul.rpc_api.forwarder import Forwarder


class ServerRoutes(typing.Protocol):
    """The part of L{Routing<txconsul.agent.requests.routing.Routing>} that knows the servers and calls them."""

    router: Router
    forwarder: Forwarder
