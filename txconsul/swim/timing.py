"""
The timing of a pool, and the formulas that adapt it to the pool's size.

Durations are in seconds. Source: docs/internals/wire/gossip.md, section 4, with test vectors for each formula.
"""

from __future__ import annotations

from math import ceil, floor, log2, log10

import msgspec

#: In larger pools, push/pulls become rarer as the pool grows.
_PUSH_PULL_SCALE_FROM = 32


class GossipTiming(msgspec.Struct, frozen=True, kw_only=True):
    """
    The settings of C{gossip_lan} and C{gossip_wan}, and memberlist's fixed values.

    @ivar stream_timeout: for an exchange over a stream (memberlist's TCPTimeout).
    @ivar indirect_checks: how many members send indirect pings if a direct one fails.
    @ivar retransmit_mult: transmissions of a broadcast, times the logarithm of the pool's size.
    @ivar suspicion_mult: the shortest suspicion, times that logarithm and the probe interval.
    @ivar suspicion_max_timeout_mult: the longest suspicion, times the shortest.
    @ivar push_pull_interval: between push/pulls, in a pool of up to 32; 0 disables them.
    @ivar probe_interval: between probes; 0 disables them.
    @ivar probe_timeout: for the response to a direct ping.
    @ivar disable_tcp_pings: do not ping over a stream if packets are lost.
    @ivar awareness_max_multiplier: the maximum of Lifeguard's local health multiplier; 1 disables it.
    @ivar gossip_interval: between packets of broadcasts.
    @ivar gossip_nodes: how many members receive them each time.
    @ivar gossip_to_the_dead_time: how long dead members still receive them. After that they are forgotten.
    @ivar dead_node_reclaim_time: after this time, another address may use a dead member's name; 0 for never.
    @ivar packet_bytes: the largest packet, all layers included.
    """

    stream_timeout: float = 10.0
    indirect_checks: int = 3
    retransmit_mult: int = 4
    suspicion_mult: int = 4
    suspicion_max_timeout_mult: int = 6
    push_pull_interval: float = 30.0
    probe_interval: float = 1.0
    probe_timeout: float = 0.5
    disable_tcp_pings: bool = False
    awareness_max_multiplier: int = 8
    gossip_interval: float = 0.2
    gossip_nodes: int = 3
    gossip_to_the_dead_time: float = 30.0
    dead_node_reclaim_time: float = 0.0
    packet_bytes: int = 1400


LAN = GossipTiming()
WAN = GossipTiming(
    stream_timeout=30.0,
    suspicion_mult=6,
    push_pull_interval=60.0,
    probe_timeout=3.0,
    probe_interval=5.0,
    gossip_nodes=4,
    gossip_interval=0.5,
    gossip_to_the_dead_time=60.0,
)
LOCAL = GossipTiming(
    stream_timeout=1.0,
    indirect_checks=1,
    retransmit_mult=2,
    suspicion_mult=3,
    push_pull_interval=15.0,
    probe_timeout=0.2,
    gossip_interval=0.1,
    gossip_to_the_dead_time=15.0,
)


def suspicion_minimum(multiplier: int, members: int, probe_interval: float) -> float:
    """The shortest suspicion timeout, reached with enough confirmations. In whole milliseconds, as in memberlist."""
    scale = max(1.0, log10(max(1.0, members)))
    return floor(scale * 1000.0) * multiplier * probe_interval / 1000.0


def transmit_limit(multiplier: int, members: int) -> int:
    """The number of transmissions of each broadcast."""
    return multiplier * ceil(log10(members + 1))


def push_pull_interval(interval: float, members: int) -> float:
    """The time between push/pulls in a pool of this size."""
    if members <= _PUSH_PULL_SCALE_FROM:
        return interval
    return interval * (ceil(log2(members) - log2(_PUSH_PULL_SCALE_FROM)) + 1)
