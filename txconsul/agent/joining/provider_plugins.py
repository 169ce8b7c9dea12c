"""Find the address providers: Twisted plugins, which are loaded when C{retry_join} needs one."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.interfaces import IAddressProvider, INetwork
from txconsul.storage.disk_thread import DiskThread
from txconsul.system.process.plugin_loading import ADDRESS_PROVIDERS

#: The callers that wait for each running thread, by their agent's network and the settings of the lookup.
_running: dict[tuple[INetwork, frozenset[tuple[str, str]]], list[Deferred[list[str]]]] = {}


def find_provider(name: str, given: Iterable[object] = ()) -> IAddressProvider | None:
    """
    Return the provider with this name, or None.

    @param given: the plugins that a program gave to its agent.
    @raise PluginError: it is broken.
    """
    return ADDRESS_PROVIDERS.including(given).find(name)


def in_thread(network: INetwork, settings: Mapping[str, str], work: Callable[[], list[str]]) -> Deferred[list[str]]:
    """
    Do a blocking lookup in a thread of its own. The process can end without waiting for it.

    A cancelled lookup keeps its thread until it returns. Until then, lookups with the same settings wait for its
    result, so that a provider that hangs holds only one thread.
    """
    lookup_key = network, frozenset(settings.items())
    is_new, waiting = lookup_key not in _running, _running.setdefault(lookup_key, [])
    addresses: Deferred[list[str]] = Deferred(waiting.remove)
    waiting.append(addresses)

    def on_end(outcome: list[str] | Failure) -> None:
        del _running[lookup_key]
        while waiting:
            waiting.pop(0).callback(outcome)  # type: ignore[arg-type]  # it takes a Failure too

    if is_new:
        thread = DiskThread(network.clock, "discovery")
        thread.run(work).addBoth(on_end)
        thread.close()
    return addresses
