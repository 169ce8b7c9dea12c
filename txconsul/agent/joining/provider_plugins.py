"""Find the address providers: Twisted plugins, which are loaded when C{retry_join} needs one."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from twisted.internet.defer import Deferred

from txconsul.interfaces import IAddressProvider, INetwork
from txconsul.plugins import ADDRESS_PROVIDERS
from txconsul.storage.disk_thread import DiskThread


def find_provider(name: str, given: Iterable[object] = ()) -> IAddressProvider | None:
    """
    Return the provider with this name, or None.

    @param given: the plugins that a program gave to its agent.
    @raise PluginError: it is broken.
    """
    return ADDRESS_PROVIDERS.including(given).find(name)


def in_thread(network: INetwork, work: Callable[[], list[str]]) -> Deferred[list[str]]:
    """Do blocking work in a thread of its own. The process can end without waiting for it."""
    thread = DiskThread(network.clock, "discovery")
    addresses = thread.run(work)
    thread.close()
    return addresses
