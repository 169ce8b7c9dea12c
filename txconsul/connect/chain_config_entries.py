"""
Finds the config entries that affect a service's discovery chain.

Source: Consul's documentation of the discovery chain.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from txconsul.records.config_entry.base import ConfigEntry

#: Entries by kind and name, in the spelling of the references; None for missing ones, so that a watch also covers their
#: creation.
Entries = Mapping[tuple[str, str], ConfigEntry | None]
#: C{(kind, name) -> entry}.
Read = Callable[[str, str], ConfigEntry | None]

ROUTER, SPLITTER, RESOLVER = CHAIN_KINDS = ("service-router", "service-splitter", "service-resolver")
DEFAULTS = "service-defaults"
PROXY_DEFAULTS = ("proxy-defaults", "global")


def entries_of_chain(service: str, read: Read) -> Entries:
    """Read all config entries that may affect requests to a service. Of routers, only the service's own counts."""
    entries: dict[tuple[str, str], ConfigEntry | None] = {}

    def look(kind: str, name: str) -> tuple[str, ...]:
        """
        Read an entry.

        @return: the services to which it routes requests.
        """
        entry = entries[kind, name] = read(kind, name)
        return () if entry is None else entry.related_services

    look(*PROXY_DEFAULTS)
    services = dict.fromkeys([service, *look(ROUTER, service)])
    _add_reachable(services, lambda name: look(SPLITTER, name))
    _add_reachable(services, lambda name: look(RESOLVER, name))
    for name in services:
        look(DEFAULTS, name)
    return entries


def _add_reachable(names: dict[str, None], after: Callable[[str], tuple[str, ...]]) -> None:
    """Add all services to which these send requests, directly or not; C{after} returns the direct ones."""
    todo = [*names]
    for name in todo:
        new = [reached for reached in after(name) if reached not in names]
        names.update(dict.fromkeys(new))
        todo += dict.fromkeys(new)
