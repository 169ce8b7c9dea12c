"""Which transports the data directory records, and which of them an agent has lost."""

from __future__ import annotations

from collections.abc import Mapping

from txconsul.agent.links import transports_in_use
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.sections.transports import DEFAULT_TRANSPORT, FEDERATION_TRANSPORT


def given_transports(configuration: AgentConfiguration) -> dict[str, str]:
    """Return the transports between agents that the block C{transports} names, by link, without the default one."""
    implied = DEFAULT_TRANSPORT, FEDERATION_TRANSPORT
    chosen = transports_in_use(configuration)
    return {link: name for link, name in chosen.items() if link != "clients" and name not in implied}


def missing_transports(configuration: AgentConfiguration, recorded: Mapping[str, str]) -> dict[str, str]:
    """Return the recorded transports whose link has no setting. Any value, also the default, is a planned change."""
    chosen = transports_in_use(configuration)
    return {
        link: name
        for link, name in recorded.items()
        if chosen.get(link) == DEFAULT_TRANSPORT and f"transports.{link}" not in configuration.origins
    }
