"""Remedies that switch on access control or encryption, whose settings must agree among agents."""

from __future__ import annotations

from collections.abc import Collection

from txconsul.records.operator.doctor import WAN_CALLS, WAN_GOSSIP
from txconsul.remedies.wording import manual

_ENCRYPTION = {
    WAN_CALLS: "For calls, give all agents of all datacenters certificates of one CA, and follow"
    f" {manual('tls.md', 'Switch TLS on in a running datacenter')}. Setting verify_incoming at the servers first would"
    " cut off their client agents and the other datacenters.",
    WAN_GOSSIP: "For gossip, all agents of all datacenters need one key from txconsul keygen: a key at the servers"
    " alone cuts off their client agents. Restart all agents one by one, in three rounds, and skip the rounds that are"
    " done. First set encrypt to the key, with encrypt_verify_incoming = false and encrypt_verify_outgoing = false."
    " Then set encrypt_verify_outgoing = true. Then set encrypt_verify_incoming = true.",
}


def enable_acls() -> str:
    """Return the steps for an agent without ACLs in a cluster whose servers have them."""
    return (
        "Set acl.enabled = true at such an agent, with the acl.default_policy of the servers: without that setting, it"
        " still allows everything. Put a token with its -node-identity into acl.tokens.agent, and restart it. Its"
        " services and clients then need tokens, and a secondary datacenter's servers a replication token; see"
        f" {manual('acl.md', 'Give each agent a token')}."
    )


def enable_configured_acls() -> str:
    """Return the steps for an agent whose C{acl} block suggests access control, but lacks C{acl.enabled}."""
    return (
        'Set acl.enabled = true and acl.default_policy = "deny" at every agent, and restart them. That locks out each'
        f" program without a token, so in a datacenter that is in use, follow {manual('acl.md', 'Switch it on')}."
        " If ACLs are meant to be off, as when you only want a default for intentions, acl.enabled = false ends this"
        " warning at the next reload."
    )


def deny_connections_by_default() -> str:
    """Return the steps for an agent whose proxies allow the connections that the servers deny by default."""
    return 'Set default_intention_policy = "deny" at such an agent, and restart it.'


def encrypt_wan_link(traffic: Collection[str]) -> str:
    """Return the steps that encrypt these kinds of traffic between datacenters."""
    return " ".join(steps for name, steps in _ENCRYPTION.items() if name in traffic)
