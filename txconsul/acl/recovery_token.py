"""The warning for a secret that is both an agent's recovery token and another token."""

from __future__ import annotations

from collections.abc import Mapping

RECOVERY = "agent_recovery"


def shared_secret_warning(other: str) -> str:
    """Return the warning for a recovery token that has the secret of another token, which C{other} describes."""
    return (
        f"The {RECOVERY} token has the same secret as {other}. At this agent, that secret has only the few permissions"
        f" of a recovery token, and loses all others. Give {RECOVERY} a secret of its own, such as a new UUID."
    )


def warning_about_recovery(tokens: Mapping[str, str]) -> str:
    """Return a warning if one of these tokens, by kind, has the secret of the recovery token; else an empty string."""
    secret = tokens.get(RECOVERY)
    kinds = sorted(kind for kind, token in tokens.items() if secret and token == secret and kind != RECOVERY)
    return shared_secret_warning(" and ".join(f"the {kind} token" for kind in kinds)) if kinds else ""
