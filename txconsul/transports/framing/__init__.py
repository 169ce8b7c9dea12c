"""Gossip's packets and streams over the connections of one port, for transports that have no datagrams."""

from txconsul.transports.framing.network import FramedNetwork

__all__ = ["FramedNetwork"]
