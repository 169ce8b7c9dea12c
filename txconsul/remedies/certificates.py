"""Remedies that replace a certificate authority of agents. The command C{txconsul reload} follows each text."""

from __future__ import annotations


def replace_agents_authority() -> str:
    """Return the steps that replace the CA with which agents trust each other."""
    return (
        "Add a new CA to ca_file of all agents in all datacenters, then give them certificates of that one, and then "
        "remove the old CA. After each step, run at each agent"
    )


def replace_listener_authority(protocol: str) -> str:
    """Return the steps that replace the CA of the certificates for HTTPS or gRPC."""
    section = f"tls.{protocol.lower()} or tls.defaults"
    return (
        f"Add a new CA to the clients and to ca_file in {section}, then give the agents and the clients certificates "
        "of that one, and then remove the old CA. After each step, run at each such agent"
    )
