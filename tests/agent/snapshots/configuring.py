"""Settings of the snapshot agent."""

from typing import Any

from txconsul.configuration import agent_flags, load
from txconsul.configuration.sections.snapshot_agent import SnapshotAgent


def settings(keys: dict[str, Any]) -> SnapshotAgent:
    """The settings of a file with these keys in C{snapshot_agent}."""
    return load(agent_flags(["-dev"]), defaults={"snapshot_agent": keys}).snapshot_agent
