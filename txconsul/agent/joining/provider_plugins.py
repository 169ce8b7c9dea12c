"""Find the address providers: Twisted plugins, which are loaded when C{retry_join} needs one."""

from __future__ import annotations

from collections.abc import Callable

from twisted.internet.defer import Deferred
from twisted.plugin import getPlugins

from txconsul.interfaces import IAddressProvider, INetwork
from txconsul.storage.disk_thread import DiskThread


def find_provider(name: str) -> IAddressProvider | None:
    """Return the provider with this name, or None."""
    return next((provider for provider in getPlugins(IAddressProvider) if provider.name == name), None)


def names() -> list[str]:
    """Return the names of all installed providers, sorted."""
    return sorted({provider.name for provider in getPlugins(IAddressProvider)})


def in_thread(network: INetwork, work: Callable[[], list[str]]) -> Deferred[list[str]]:
    """Do blocking work in a thread of its own. The process can end without waiting for it."""
    thread = DiskThread(network.clock, "discovery")
    addresses = thread.run(work)
    thread.close()
    return addresses
