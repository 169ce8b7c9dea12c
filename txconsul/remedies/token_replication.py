"""The remedy for a secondary datacenter that needs its primary to check tokens."""

from __future__ import annotations


def replicate_tokens() -> str:
    """Return the steps for a secondary that cannot check tokens while its primary does not respond."""
    return (
        "Bring the primary datacenter back, or repair the link to it. New tokens do not help. Until then, do not "
        "restart the servers here: they would lose the tokens that they have cached. To prevent this in future, set "
        "acl.enable_token_replication = true at all servers here, which also need acl.tokens.replication. Restart "
        "them one at a time when the primary responds again."
    )
