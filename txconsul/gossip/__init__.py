"""
Members of gossip pools on a network: UDP, TCP and files around the pure cores of L{txconsul.serf} and L{txconsul.swim}.
"""

from __future__ import annotations

from txconsul.gossip.pool import GossipPool

__all__ = ["GossipPool"]
