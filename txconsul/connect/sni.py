"""
The server names (SNI) by which gateways route TLS connections.

Source: Consul's documentation of mesh gateways and cluster peering.
"""

from __future__ import annotations


def internal_server_name(trust: str, datacenter: str, service: str, subset: str = "") -> str:
    """The TLS server name (SNI) of a service, or of a subset, in the same trust domain."""
    place = f"{service}.default.{datacenter}.internal.{trust}"
    return f"{subset}.{place}" if subset else place


def exported_name(trust: str, peer: str, service: str) -> str:
    """
    The TLS server name (SNI) of a service that is exported to a peer.

    @param trust: the trust domain of the exporting cluster.
    @param peer: the peer's name there.
    """
    return f"{service}.default.default.{peer}.external.{trust}"
