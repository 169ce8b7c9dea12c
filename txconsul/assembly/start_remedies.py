"""Adds the remedy to an error about the data directory. The steps depend on the agent's settings."""

from __future__ import annotations

import os

from txconsul.configuration import AgentConfiguration
from txconsul.errors import Corrupt, EntryFailed
from txconsul.remedies.data_directory import AgentFacts, outlast_failed_entry, replace_unusable_data
from txconsul.storage.directory import RaftDataRefused
from txconsul.storage.file_system import FileDenied


def agent_facts(configuration: AgentConfiguration) -> AgentFacts:
    """Return what decides the steps of a remedy for this agent. This blocks."""
    keyring = os.path.join(configuration.data_dir, "serf", "local.keyring")
    return AgentFacts(
        name=configuration.node_name,
        is_server=configuration.server,
        is_secured=configuration.is_secured,
        bootstraps=configuration.bootstrap,
        has_gossip_key=bool(configuration.encrypt) or os.path.exists(keyring),
    )


def add_remedy(error: BaseException, agent: AgentFacts) -> None:
    """Add the remedy to C{error} as a note, if it is about data that cannot be used, and has no note yet."""
    if hasattr(error, "__notes__"):
        return
    if isinstance(error, EntryFailed):
        error.add_note(f"This is a bug, which may stop every server. {outlast_failed_entry()}")
    elif isinstance(error, Corrupt | RaftDataRefused) and not isinstance(error, FileDenied):
        error.add_note(replace_unusable_data(agent))
