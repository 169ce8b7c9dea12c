"""Finds the optional libraries and address providers that a configuration needs, and that are not installed."""

from __future__ import annotations

from collections.abc import Iterator
from importlib import import_module

from txconsul.agent.joining.auto_join_settings import BadAutoJoinSettings, parse
from txconsul.configuration import AgentConfiguration
from txconsul.system.process.plugin_loading import ADDRESS_PROVIDERS, PluginError

#: The module that the agent imports for each extra. The address providers have the names of their extras.
_MODULES = {"aws": "botocore.session", "k8s": "kubernetes.client"}
#: C{contrib/install} looks for this start of a line.
_LACKS = "this installation lacks"


def missing_libraries(configuration: AgentConfiguration) -> Iterator[str]:
    """Yield a warning for each library or plugin that a setting needs and that is missing. The imports block."""
    entries = {"retry_join": configuration.retry_join}
    if configuration.auto_config.enabled:
        entries["auto_config.server_addresses"] = configuration.auto_config.server_addresses
    if configuration.server:
        entries |= {"retry_join_wan": configuration.retry_join_wan, "primary_gateways": configuration.primary_gateways}
        if configuration.snapshot_agent.interval and configuration.snapshot_agent.buckets:
            yield from _missing_extra("aws", "snapshot_agent")
    for key, texts in entries.items():
        for name in sorted(set(map(_provider_name, texts)) - {""}):
            if name in _MODULES:
                yield from _missing_extra(name, key)
            try:
                ADDRESS_PROVIDERS.including(configuration.plugins).get(name)
            except PluginError as error:
                yield f"{_LACKS} a plugin, which {key} needs: {error}"


def _provider_name(entry: str) -> str:
    """Return the provider of an entry like those of C{retry_join}, or an empty text if it has none."""
    try:
        return "" if entry.startswith("exec=") else parse(entry).get("provider", "")
    except BadAutoJoinSettings:
        return ""


def _missing_extra(extra: str, key: str) -> Iterator[str]:
    """Yield a warning if the library of an extra cannot be imported."""
    module = _MODULES[extra]
    try:
        import_module(module)
    except ImportError as error:
        yield f"{_LACKS} the library {module.partition('.')[0]} of the extra {extra}, which {key} needs: {error}"
