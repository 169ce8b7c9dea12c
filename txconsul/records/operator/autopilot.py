"""
Autopilot's settings, and the system metadata.

Source: Consul's documentation of Autopilot; Consul's types AutopilotConfig and SystemMetadataEntry.
"""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import OMIT_JSON, OMIT_WIRE, Duration, DurationText, Record, Uint
from txconsul.records.operator.metadata_keys import SECRET_KEYS
from txconsul.records.query import WriteRequest


class AutopilotConfig(Record, frozen=True):
    """
    The operator's settings; durations in ns.

    @ivar zones_enabled: C{redundancy_zone_tag} takes effect. Consul and earlier releases store the tag without this.
    """

    cleanup_dead_servers: bool = False
    create_index: Uint = 0
    disable_upgrade_migration: bool = False
    last_contact_threshold: Duration = 0
    max_trailing_logs: Uint = 0
    min_quorum: Uint = 0
    modify_index: Uint = 0
    redundancy_zone_tag: str = ""
    server_stabilization_time: Duration = 0
    upgrade_version_tag: str = ""
    zones_enabled: Annotated[bool, OMIT_JSON, OMIT_WIRE] = False

    @property
    def zone_tag(self) -> str:
        """The key of the node metadata that names a server's redundancy zone; empty without zones."""
        return self.redundancy_zone_tag if self.zones_enabled else ""


#: The defaults for a new group.
DEFAULT_AUTOPILOT = AutopilotConfig(
    cleanup_dead_servers=True,
    last_contact_threshold=200_000_000,
    max_trailing_logs=250,
    server_stabilization_time=10_000_000_000,
)


class AutopilotConfiguration(Record, frozen=True):
    """The settings in the HTTP API. Missing ones have Consul's defaults."""

    cleanup_dead_servers: bool = True
    last_contact_threshold: DurationText = DEFAULT_AUTOPILOT.last_contact_threshold
    max_trailing_logs: Uint = DEFAULT_AUTOPILOT.max_trailing_logs
    min_quorum: Uint = 0
    server_stabilization_time: DurationText = DEFAULT_AUTOPILOT.server_stabilization_time
    redundancy_zone_tag: str = ""
    disable_upgrade_migration: bool = False
    upgrade_version_tag: str = ""
    create_index: Uint = 0
    modify_index: Uint = 0


class AutopilotSetConfigRequest(WriteRequest, frozen=True):
    """@ivar cas: whether to write only if C{config.modify_index} is that of the present settings."""

    cas: bool = False
    config: AutopilotConfig = AutopilotConfig()


class SystemMetadataEntry(Record, frozen=True):
    """One key with its value."""

    create_index: Uint = 0
    key: str = ""
    modify_index: Uint = 0
    value: Annotated[str, OMIT_JSON] = ""

    def __repr__(self) -> str:
        value = "<hidden>" if self.key.startswith(SECRET_KEYS) else self.value
        return f"SystemMetadataEntry({self.key!r}, {value!r}, {self.create_index}, {self.modify_index})"


class SystemMetadataRequest(WriteRequest, frozen=True):
    """
    @ivar op: C{upsert} or C{delete}.
    """

    entry: SystemMetadataEntry | None = None
    op: str = ""


def metadata_request(op: str, key: str, value: str = "", datacenter: str = "") -> SystemMetadataRequest:
    """Return the request to C{upsert} or to C{delete} one key."""
    return SystemMetadataRequest(datacenter=datacenter, op=op, entry=SystemMetadataEntry(key=key, value=value))
