"""
What an agent needs from its role: a server replicates the state, a client has none.

All other parts of an agent (its ports, checks and gossip) are the same for both.
"""

from __future__ import annotations

import typing
from collections.abc import Iterator

from twisted.internet.defer import Deferred

from txconsul.agent.listeners.rate_limiters import RateLimiters
from txconsul.agent.reloadable import Part as ReloadedPart
from txconsul.door.dispatcher import Door
from txconsul.door.door_context import DoorContext
from txconsul.gossip.pool import GossipPool
from txconsul.metrics.metrics import Gauge
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.serf.outputs import Event


class Delegate(typing.Protocol):
    """
    Implemented by L{txconsul.agent.server.delegate.ServerDelegate} and
    L{txconsul.agent.client_delegate.ClientDelegate}.

    @ivar door: runs every request.
    @ivar rate_limiters: the rate limits in front of it, for all requests but the cluster's internal ones.
    @ivar context: the context that its requests run in.
    @ivar ready: fires when the servers of the datacenter can be called for the first time.
    """

    door: Door
    rate_limiters: RateLimiters
    context: DoorContext
    ready: Deferred[None]

    def on_event(self, pool: GossipPool, event: Event) -> None:
        """Handle a gossip event of one of the pools."""

    def register(self, registration: RegisterRequest) -> None:
        """Change the catalog registration of the agent's own node."""

    def reloadable(self) -> list[ReloadedPart]:
        """The parts that can be reloaded."""

    def gauges(self) -> Iterator[Gauge]:
        """Metrics that are read when they are reported."""

    async def hand_over(self) -> None:
        """The agent will stop: a server gives its leadership and its client agents to the others, if they can."""

    def hurry(self) -> None:
        """End or prevent the hand-over of client agents."""

    async def finish(self) -> None:
        """Refuse new requests of other agents, and wait a moment for the responses to earlier ones."""

    def stats(self) -> dict[str, dict[str, str]]:
        """Its part of C{/v1/agent/self} and C{consul info}, by section."""
