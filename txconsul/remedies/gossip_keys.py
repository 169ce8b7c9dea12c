"""Remedies for an agent whose gossip keys differ from those of the others."""

from __future__ import annotations

from txconsul.remedies.wording import RemedySteps

_LIST = "txconsul keyring -list"


def correct_gossip_key() -> str:
    """Return the steps for an agent with a wrong gossip key. Those of a secured cluster fetch their keys instead."""
    return (
        "Stop the agent, delete serf/*.keyring in its data directory, set encrypt to the key that the servers use, and "
        f"start it. {_LIST} at a server shows that key; its encrypt may be outdated. With auto_config, leave out "
        "encrypt: the agent fetches the key if its intro token is valid."
    )


def spread_gossip_key() -> RemedySteps:
    """Return the steps for a key that only some members have."""
    install = "txconsul keyring -install KEY"
    return RemedySteps(
        f"Find the key that not all members have with {_LIST}. Then remove it, or install it on all: {install}",
        (_LIST, install),
    )


def replace_keyring_file() -> str:
    """Return the steps for a damaged keyring file. Each datacenter may have its own keys."""
    return (
        "Copy this file from another agent of this datacenter; or move it away, and set encrypt to the key that is in "
        "use now"
    )
