"""The remedy for a setting that only some agents have."""

from __future__ import annotations

from txconsul.remedies.wording import manual


def align_setting(key: str) -> str:
    """Return the steps that end a difference in the setting C{key}. They leave open which agents are right."""
    choice = f"Decide whether you want {key}. Then give these agents the same setting, one agent at a time"
    if key.startswith("tls."):
        return (
            f"{choice}, and reload each. A server that verifies too early cuts off agents without TLS. So to add it, "
            f"follow {manual('tls.md', 'Switch TLS on in a running datacenter')}. To remove it, undo those steps from "
            "the last to the first."
        )
    if key.startswith("encrypt_"):
        return (
            f"{choice}, and restart each. An agent that skips a round of restarts is cut off from gossip. So to add "
            f"it, follow {manual('tls.md', 'Gossip keys')}. To remove it, undo those rounds from the last to the first."
        )
    if key == "acl.default_policy":
        return (
            f'{choice}, and restart each. With "deny", programs without a token are locked out; see '
            f"{manual('acl.md', 'Switch it on')}."
        )
    return f"{choice}, and {'reload' if key == 'audit.enabled' else 'restart'} each."
