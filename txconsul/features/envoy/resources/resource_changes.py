"""
Applies prepared extensions to resources. Messages are shared, so each change makes a copy of what contains it.

Source: Consul's documentation of Envoy extensions.
"""

from __future__ import annotations

import typing
from collections.abc import Callable

from txconsul.connect.proxies.envoy_protobuf import CLUSTER, LISTENER, SECRET, URLS, Message
from txconsul.connect.proxies.errors import BadSetting
from txconsul.features.envoy.resources.resource import OptionalLog
from txconsul.records.base import Record

INBOUND, OUTBOUND = "inbound", "outbound"
HTTP_MANAGER, TCP_PROXY = URLS["HttpConnectionManager"], URLS["TcpProxy"]


class CannotApply(BadSetting):
    """An extension cannot be applied. The message says why."""


class ProblemLog(typing.Protocol):
    """See L{txconsul.features.envoy.resources.output.Output}."""

    def closed(self, listener: str, why: str) -> None: ...

    def missing(self, setting: str) -> None: ...


class Extension(Record, frozen=True):
    """An extension whose arguments were read. By default it changes nothing."""

    name: str

    def restricts(self, direction: str) -> bool:
        """Return whether it adds a filter that can refuse traffic in a direction."""
        return False

    def access_log(self) -> tuple[OptionalLog, bool] | None:
        """Return the access log that it adds, and whether that is required."""
        return None

    def change_resource(self, type_url: str, direction: str, message: Message) -> Message:
        """Return the changed resource."""
        return message

    def change_chain(self, direction: str, chain: Message) -> Message | None:
        """
        Return the changed filter chain; None if the extension is for another protocol.

        @raise CannotApply: the chain must not accept connections.
        """
        return chain


class FailedExtension(Extension, frozen=True):
    """Stands for an extension without which no traffic may pass in some directions."""

    directions: tuple[str, ...]
    why: str

    def change_chain(self, direction: str, chain: Message) -> Message:
        if direction in self.directions:
            raise CannotApply(self.why)
        return chain


class Extensions(Record, frozen=True):
    """
    The extensions of a proxy, in their order.

    @ivar local_cluster: the name of a sidecar's inbound cluster; empty for a gateway, where everything is outbound.
    """

    ordered: tuple[Extension, ...]
    local_cluster: str = ""

    @property
    def restrict_outbound(self) -> bool:
        """Whether any of them can refuse outbound traffic."""
        return any(extension.restricts(OUTBOUND) for extension in self.ordered)

    def optional_logs(self, listener: bytes) -> tuple[OptionalLog, ...]:
        """Return the logs in an encoded listener that no required extension has added."""
        added = [found for extension in self.ordered if (found := extension.access_log())]
        required = {log.data for log, is_required in added if is_required}
        return (*dict.fromkeys(log for log, _ in added if log.data not in required and log.data in listener),)

    def apply(self, log: ProblemLog, type_url: str, message: Message, authorizes: bool) -> Message | None:
        """Return the changed resource; None for a listener that stays closed."""
        if type_url == SECRET:
            return message
        if type_url != LISTENER:
            is_local = type_url == CLUSTER and message["name"] == self.local_cluster
            for extension in self.ordered:
                message = extension.change_resource(type_url, INBOUND if is_local else OUTBOUND, message)
            return message
        direction = INBOUND if self.local_cluster and authorizes else OUTBOUND
        name = message["name"]
        is_exposed_path = name.startswith("exposed_path_") and message.get("traffic_direction") == "INBOUND"
        if self.local_cluster and is_exposed_path and not authorizes:
            return message
        for extension in self.ordered:
            message = extension.change_resource(type_url, direction, message)
        chains = [self._change_chain(log, name, direction, chain) for chain in message.get("filter_chains") or ()]
        default = message.get("default_filter_chain")
        default = default and self._change_chain(log, name, direction, default)
        if not any(chain and chain.get("filters") for chain in (*chains, default)) and _has_filters(message):
            return None
        return {**message, "filter_chains": chains, "default_filter_chain": default}

    def _change_chain(self, log: ProblemLog, listener: str, direction: str, chain: Message) -> Message:
        """Apply all extensions to a filter chain. If one fails, empty the chain, so that no other gets its traffic."""
        for extension in self.ordered:
            try:
                changed = extension.change_chain(direction, chain)
            except CannotApply as error:
                log.closed(listener, f"extension {extension.name}: {error}")
                return {**chain, "filters": []}
            if changed is not None:
                chain = changed
            elif direction == INBOUND:
                log.missing(f"extension {extension.name} does not apply to the protocol of {listener}")
        return chain


def _has_filters(listener: Message) -> bool:
    chains = (*(listener.get("filter_chains") or ()), listener.get("default_filter_chain") or {})
    return any(chain.get("filters") for chain in chains)


def config_of(chain: Message, type_url: str) -> Message | None:
    """The typed config of a chain's last filter, if it has this type."""
    filters = chain.get("filters") or [{}]
    config: Message = filters[-1].get("typed_config") or {}
    return config if config.get("@type") == type_url else None


def with_config(chain: Message, config: Message) -> Message:
    """A chain whose last filter has another typed config."""
    *others, last = chain["filters"]
    return {**chain, "filters": [*others, {**last, "typed_config": config}]}


def with_http_filters(manager: Message, change: Callable[[list[Message]], list[Message]]) -> Message:
    """An HTTP connection manager with changed filters. An upgrade with filters of its own does not use the others."""
    upgrades = [
        {**upgrade, "filters": change(upgrade["filters"])} if upgrade.get("filters") else upgrade
        for upgrade in manager.get("upgrade_configs") or ()
    ]
    return {**manager, "http_filters": change(manager.get("http_filters") or []), "upgrade_configs": upgrades}
