"""How the reports on the use of tokens reach single servers."""

from __future__ import annotations

import typing

from txconsul.api.rpc.forwarder import Forwarder
from txconsul.rpc.router import Router


class ServerRoutes(typing.Protocol):
    """The part of L{Routing<txconsul.agent.routing.routing.Routing>} that knows the servers and calls them."""

    router: Router
    forwarder: Forwarder
