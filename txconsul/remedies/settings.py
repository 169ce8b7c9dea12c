"""Remedies that change a setting which must agree among agents."""

from __future__ import annotations

from txconsul.remedies.wording import manual


def enable_acls() -> str:
    """Return the steps for an agent without ACLs in a cluster whose servers have them."""
    return (
        "Set acl.enabled = true at that agent, with the acl.default_policy of the servers: without that setting, it "
        "still allows everything. Give it a token with its -node-identity in acl.tokens.agent, and restart it. "
        f"Its services and DNS then need tokens too; see {manual('acl.md', 'Tokens of an agent')}."
    )
