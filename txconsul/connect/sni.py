"""
The server names (SNI) by which gateways route TLS connections.

Source: Consul's documentation of mesh gateways and cluster peering.
"""

from __future__ import annotations

import re

_SERVER_NAME = re.compile(r"(.+)\.default\.(?:[^.]+\.internal|default\.[^.]+\.external)\..+")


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


def service_in(server_name: str) -> str | None:
    """Return the service in a server name of these forms, after its subset if it has one; None for another form."""
    match = _SERVER_NAME.fullmatch(server_name)
    return match and match[1]
