"""
The timing and the protocol of the LAN and WAN pools, from an agent's configuration.

Source: Consul's documentation of the keys that configure its gossip.
"""

from __future__ import annotations

from msgspec.structs import replace

from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.sections.cluster import Gossip
from txconsul.serf.settings import Settings
from txconsul.swim.timing import LAN, WAN, GossipTiming

#: The Serf protocol version of Consul's agents.
SERF_PROTOCOL = 4
#: For this long, a failed member stays in the list and reconnecting is tried, unless C{reconnect_timeout} is set.
RECONNECT_SECONDS = 72 * 3600.0
#: Seconds between two attempts to contact a failed member. Serf's 30 s are too long for datacenters to find each other
#: within a minute after a cut, and a WAN pool has few members.
WAN_RECONNECT_INTERVAL = 5.0
#: Seconds that a leaving agent still gossips: its message then reaches 99.99 % of 100,000 members.
LEAVE_PROPAGATE_SECONDS = 3.0
#: Seconds after which a dead member's name may be used with another address.
RECLAIM_SECONDS = 30.0


def lan_settings(configuration: AgentConfiguration) -> Settings:
    """Return the settings of the LAN pool."""
    return _settings(configuration.gossip_lan, LAN, configuration.reconnect_timeout)


def wan_settings(configuration: AgentConfiguration) -> Settings:
    """Return the settings of the WAN pool."""
    settings = _settings(configuration.gossip_wan, WAN, configuration.reconnect_timeout_wan)
    return replace(settings, reconnect_interval=WAN_RECONNECT_INTERVAL)


def _settings(configured: Gossip, preset: GossipTiming, reconnect_timeout: float) -> Settings:
    """Return the settings of a pool. @param reconnect_timeout: in seconds; 0 for Consul's default."""
    return Settings(
        timing=replace(
            preset,
            gossip_interval=configured.gossip_interval,
            gossip_nodes=configured.gossip_nodes,
            probe_interval=configured.probe_interval,
            probe_timeout=configured.probe_timeout,
            suspicion_mult=configured.suspicion_mult,
            retransmit_mult=configured.retransmit_mult,
            dead_node_reclaim_time=RECLAIM_SECONDS,
        ),
        protocol=SERF_PROTOCOL,
        resolves_conflicts=False,
        reconnect_timeout=reconnect_timeout or RECONNECT_SECONDS,
        leave_propagate_delay=LEAVE_PROPAGATE_SECONDS,
    )
