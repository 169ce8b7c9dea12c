"""The block C{transports}, which only txconsul has."""

from __future__ import annotations

import shlex
from typing import NamedTuple

from txconsul.agent.configuration.setting_declaration import Section, setting


class TransportChoice(NamedTuple):
    """The name of a transport, and its options."""

    name: str
    options: dict[str, str]


class Transports(Section, frozen=True, kw_only=True):
    """C{transports}: for each link, C{NAME key=value ...}."""

    lan: str = setting("[Transport](transports.md) of LAN gossip.", default="direct")
    rpc: str = setting("Transport of the server port: Raft and calls inside the datacenter.", default="direct")
    wan: str = setting("Transport of WAN gossip and of calls to other datacenters.", default="direct")
    clients: str = setting("Transport of the listeners for HTTP, DNS and gRPC.", default="direct")

    def choice(self, link: str) -> TransportChoice:
        """The transport of a link."""
        name, *words = shlex.split(getattr(self, link))
        return TransportChoice(name, {key: value for key, _, value in (word.partition("=") for word in words)})
