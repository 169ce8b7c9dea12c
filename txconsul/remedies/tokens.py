"""Remedies that create or replace a token."""

from __future__ import annotations


def replace_management_default(kind: str = "") -> str:
    """
    Return the steps for an agent that gives a management token to requests without a token.

    @param kind: "default" or "dns", if it is known which of the agent's tokens that is.
    """
    command = f"txconsul acl set-agent-token {kind or 'KIND'} SECRET_ID"
    where = "" if kind else " The log there says whether KIND is default or dns."
    return (
        f"Replace it with a token that has fewer permissions: {command}.{where} Put that token into acl.tokens of the "
        "agent's configuration too, so that a reload or restart does not bring the old one back."
    )
