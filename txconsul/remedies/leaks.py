"""Remedies that replace the secrets of a secured cluster after a leak."""

from __future__ import annotations

from txconsul.remedies.wording import manual

REPLACE_SECRETS = "txconsul operator replace-secrets -delete-writers -output=new.token"
AFTER_A_LEAK = manual("secure.md", "After a leak")


def replace_secrets_again() -> str:
    """Return the step for a replacement that may have leaked its own secrets, or does not end."""
    return f"Run '{REPLACE_SECRETS}' again. See {AFTER_A_LEAK}."


def replace_old_tokens(datacenter: str) -> str:
    """Return the steps for a datacenter that still has tokens from before the last replacement."""
    command = f"txconsul acl token replace -datacenter={datacenter}"
    return (
        f"Run '{command}', and give the programs their new tokens. Then run '{command} -delete', and take the last"
        f" step of {AFTER_A_LEAK}."
    )


def drop_agent_token(kind: str) -> str:
    """Return the command that removes a token which was set at an agent."""
    return f"txconsul acl set-agent-token {kind} ''"
