"""The core of an agent, as its features see it."""

from __future__ import annotations

from typing import NamedTuple

from txconsul.agent.lifecycle.parts.basic import BasicParts
from txconsul.agent.lifecycle.parts.cluster import ClusterParts
from txconsul.agent.lifecycle.parts.local import LocalParts
from txconsul.agent.lifecycle.parts.requests import RequestParts
from txconsul.agent.lifecycle.parts.serving import ServingParts
from txconsul.agent.reloadable import Part
from txconsul.system.scheduling.timers import ReportingMultiService


class AgentParts(NamedTuple):
    """
    The groups of parts, in the order in which they are built.

    A feature adds a service to C{basic.parent}, to C{with_servers}, or to the leader's C{requests.server.duties}. It
    gives the door's methods their implementation in C{requests.context.agent}, and adds to C{serving.grpc_services}.

    @ivar with_servers: these services run from the first contact with a server until the door closes.
    @ivar reloadable: the features' parts of a reload.
    """

    basic: BasicParts
    cluster: ClusterParts
    requests: RequestParts
    local: LocalParts
    serving: ServingParts
    with_servers: list[ReportingMultiService]
    reloadable: list[Part]
