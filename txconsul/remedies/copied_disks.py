"""The remedy for a second process with the name of a server that dials out."""

from __future__ import annotations

from txconsul.remedies.wording import with_name


def stop_copy_or_release_name(wan_name: str, open_datacenter: str) -> str:
    """
    Return what to do about a server that an open datacenter refuses as a copy.

    >>> stop_copy_or_release_name("till.shop", "dc1")
    'Stop the copy. If it replaces a server that is gone, run in dc1: txconsul force-leave -wan till.shop'
    """
    command = with_name("txconsul force-leave -wan", wan_name)
    return f"Stop the copy. If it replaces a server that is gone, run in {open_datacenter}: {command}"
