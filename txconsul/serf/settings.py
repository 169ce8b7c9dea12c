"""
The settings of a Serf node.

Source: docs/internals/wire/gossip.md, sections 5 and 7; Serf's documentation for the meaning of the options.
"""

from __future__ import annotations

import msgspec

from txconsul.errors import InvalidRequest
from txconsul.swim.timing import GossipTiming


class MessageTooLarge(InvalidRequest):
    """An event, a query or a response is too long."""


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """
    Durations are in seconds, sizes in bytes.

    @ivar protocol: the announced version of Serf's protocol; Consul uses 4.
    @ivar coordinates: whether to compute network coordinates.
    @ivar resolves_conflicts: if two nodes have the same name, whether the pool votes on which one must stop.
    @ivar serves_key_queries: whether other members may list and change this node's keys.
    @ivar closed_because: why this node refuses all other members; empty if it accepts them.
    @ivar reconnect_timeout: how long a failed member is retried and kept.
    @ivar tombstone_timeout: how long a member that left is kept.
    @ivar leave_propagate_delay: how long a leaving node keeps running, so that its messages arrive.
    @ivar coalesce_period: the longest delay of member events for coalescing; C{quiescent_period} is the delay after the
        last event. Both 0 disable coalescing. C{user_coalesce_period} and C{user_quiescent_period} are the same for
        user events.
    @ivar queue_min: queues are pruned above this length, or above twice the number of members if that is more.
    """

    timing: GossipTiming
    protocol: int = 5
    coordinates: bool = True
    resolves_conflicts: bool = True
    serves_key_queries: bool = True
    closed_because: str = ""
    reap_interval: float = 15.0
    reconnect_interval: float = 30.0
    reconnect_timeout: float = 24 * 3600.0
    tombstone_timeout: float = 24 * 3600.0
    intent_timeout: float = 300.0
    broadcast_timeout: float = 5.0
    leave_propagate_delay: float = 1.0
    coalesce_period: float = 0.0
    quiescent_period: float = 0.0
    user_coalesce_period: float = 0.0
    user_quiescent_period: float = 0.0
    queue_check_interval: float = 30.0
    queue_min: int = 4096
    event_bytes_max: int = 512
    query_bytes_max: int = 1024
    answer_bytes_max: int = 1024
