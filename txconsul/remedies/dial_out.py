"""Remedies that make a datacenter dial out, or end that."""

from __future__ import annotations

from txconsul.remedies.wording import manual

_START = manual("dial-out.md", "A site that only dials out")


def start_dialing_out(datacenter: str) -> str:
    """Return the steps for a secondary datacenter that cannot accept connections."""
    return (
        f"If {datacenter} is to have no open port, restart its servers with --dial-out, and with a host name of the "
        f"primary's servers in --retry-join-wan. See {_START}."
    )


def end_dialing_out(datacenter: str) -> str:
    """Return the steps that let the other datacenters connect to one that has dialed out."""
    return (
        f"A primary needs ports that the other datacenters can reach. Once {datacenter} has them, restart each of its "
        "servers with --dial-out=false."
    )
