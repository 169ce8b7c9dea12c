"""Remedies that change the primary datacenter, replication, or the members of the WAN pool."""

from __future__ import annotations

from txconsul.remedies.wording import manual, with_name

#: The command that ends the trust in a datacenter of a secured cluster. The name follows.
FORGET = "txconsul operator datacenter forget"


def forget_failed_datacenter(name: str) -> str:
    """Return the steps for a datacenter of a secured cluster that cannot be reached."""
    return (
        f"Ask an agent of {name} itself, and check the WAN link. If it is the primary and lost, see "
        f"{manual('datacenters.md', 'The primary is lost')}. A forgotten datacenter cannot rejoin without a new "
        f"invitation, so only if it is gone for good: {with_name(FORGET, name)}"
    )


def stop_copying_from_old_primary() -> str:
    """Return the steps for a promoted datacenter whose C{kv_replication} has the old primary as its source."""
    return (
        "If these keys are now written here, remove that kv_replication at all servers of this datacenter and restart "
        "them one by one, before the old primary returns."
    )
