"""C{txconsul operator autopilot}."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from txconsul.cli.api_client import APIClient
from txconsul.cli.command_call import FORMAT_FLAG, Call, command
from txconsul.cli.go_error_messages import go_quoted
from txconsul.cli.http_flags import CLIENT_FLAGS, SERVER_FLAGS, SERVER_WRITE_FLAGS
from txconsul.language.duration import format_duration
from txconsul.language.go.flags import OPTIONAL_BOOL, OPTIONAL_DURATION, OPTIONAL_STRING, OPTIONAL_UINT, Flag

_PATH = "/v1/operator/autopilot/configuration"
_ZONE_TAG = "RedundancyZoneTag"
_SETTINGS = (
    "CleanupDeadServers",
    "LastContactThreshold",
    "MaxTrailingLogs",
    "MinQuorum",
    "ServerStabilizationTime",
    "RedundancyZoneTag",
    "DisableUpgradeMigration",
    "UpgradeVersionTag",
)
#: Settings that are shown in quotes, since they may be empty.
_QUOTED = frozenset({"RedundancyZoneTag", "UpgradeVersionTag"})


def _fetch_config(client: APIClient) -> dict[str, object]:
    """
    Autopilot's settings, as in the API.

    @raise Failed: the request fails.
    """
    return client.call("GET", _PATH, error_prefix="Error querying Autopilot configuration").fields()


@command(FORMAT_FLAG, *CLIENT_FLAGS, *SERVER_FLAGS)
def get_config(call: Call) -> None:
    """
    Usage: txconsul operator autopilot get-config [options]

      Shows autopilot's settings: how the leader adds and removes servers.
    """
    config = _fetch_config(call.client("Error initializing client: "))
    if call.wants_json():
        call.print_json(config)
        return
    for name in _SETTINGS:
        value = config.get(name, "")
        if name in _QUOTED:
            value = go_quoted(str(value))
        call.print(f"{name} = {str(value).lower() if isinstance(value, bool) else value}")


_FIELDS = {
    "cleanup-dead-servers": "CleanupDeadServers",
    "max-trailing-logs": "MaxTrailingLogs",
    "min-quorum": "MinQuorum",
    "last-contact-threshold": "LastContactThreshold",
    "server-stabilization-time": "ServerStabilizationTime",
    "redundancy-zone-tag": "RedundancyZoneTag",
    "disable-upgrade-migration": "DisableUpgradeMigration",
    "upgrade-version-tag": "UpgradeVersionTag",
}
_DURATIONS = frozenset({"last-contact-threshold", "server-stabilization-time"})


@command(
    Flag("cleanup-dead-servers", OPTIONAL_BOOL, "Remove failed servers from the Raft configuration."),
    Flag("max-trailing-logs", OPTIONAL_UINT, "How many log entries a healthy server may be behind the leader."),
    Flag("min-quorum", OPTIONAL_UINT, "How many voters autopilot keeps, even if some of them have failed."),
    Flag("last-contact-threshold", OPTIONAL_DURATION, "How long ago a healthy server's last contact may be."),
    Flag("server-stabilization-time", OPTIONAL_DURATION, "How long a server must be healthy to become a voter."),
    Flag("redundancy-zone-tag", OPTIONAL_STRING, "The key of node_meta with a server's zone. Empty for no zones."),
    Flag("disable-upgrade-migration", OPTIONAL_BOOL, "Stored, but without effect. Only Consul Enterprise uses it."),
    Flag("upgrade-version-tag", OPTIONAL_STRING, "Stored, but without effect. Only Consul Enterprise uses it."),
    *CLIENT_FLAGS,
    *SERVER_WRITE_FLAGS,
)
def set_config(call: Call) -> int:
    """
    Usage: txconsul operator autopilot set-config [options]

      Changes autopilot's settings: how the leader adds and removes servers. The
      settings that no flag names stay. The command fails if another change happens
      at the same time.
    """
    client = call.client("Error initializing client: ")
    stored_config = _fetch_config(client)
    config = dict(stored_config)
    for flag, name in _FIELDS.items():
        value = call.flags[flag]
        if value is not None:
            config[name] = format_duration(value) if flag in _DURATIONS else value
    # A tag that an earlier release has stored is set again by a write that changes nothing else.
    keeps_zone_tag = bool(stored_config.get(_ZONE_TAG)) and config[_ZONE_TAG] == stored_config[_ZONE_TAG]
    if not keeps_zone_tag:
        is_written = _write_config(client, config)
    else:
        is_written = config == stored_config or _write_config(client, config)
        if is_written and call.flags["redundancy-zone-tag"]:
            is_written = _write_config(client, _fetch_config(client))
    if is_written:
        call.print("Configuration updated!")
        return 0
    call.print("Configuration could not be atomically updated, please try again")
    return 1


def _write_config(client: APIClient, config: Mapping[str, object]) -> bool:
    """Write the settings, unless they were changed since they were read."""
    params = {"cas": str(config.get("ModifyIndex", 0))}
    response = client.call("PUT", _PATH, params, body=config, error_prefix="Error setting Autopilot configuration")
    return response.read().strip() == b"true"


_GROUP = {
    "Healthy": "Healthy",
    "Failure Tolerance": "FailureTolerance",
    "Optimistic Failure Tolerance": "OptimisticFailureTolerance",
    "Leader": "Leader",
}
_SERVER = {
    "Name": "Name",
    "Address": "Address",
    "Version": "Version",
    "Status": "Status",
    "Node Type": "NodeType",
    "Node Status": "NodeStatus",
    "Healthy": "Healthy",
    "Last Contact": "LastContact",
    "Last Term": "LastTerm",
    "Last Index": "LastIndex",
}


@command(FORMAT_FLAG, *CLIENT_FLAGS, *SERVER_FLAGS)
def state(call: Call) -> None:
    """
    Usage: txconsul operator autopilot state [options]

      Shows the health of each server, and how many servers may fail.
    """
    client = call.client("Error initializing client: ")
    state = client.call("GET", "/v1/operator/autopilot/state", error_prefix="Error querying Autopilot state").fields()
    if call.wants_json():
        call.print_json(state)
    else:
        call.print("\n".join(_state_lines(state)) + "\n")


def _state_lines(state: Mapping[str, Any]) -> Iterator[str]:
    for title, name in _GROUP.items():
        yield f"{title + ':':<30}{_format_value(state.get(name))}"
    yield "Voters:"
    for id in state.get("Voters") or ():
        yield f"   {id}"
    if replicas := state.get("ReadReplicas"):
        yield "Read Replicas:"
        for id in replicas:
            yield f"   {id}"
    if zones := state.get("RedundancyZones"):
        yield "Redundancy Zones:"
        for name, zone in sorted(zones.items()):
            yield f"   {name}:"
            yield f"      Failure Tolerance: {zone.get('FailureTolerance')}"
            for title in ("Voters", "Servers"):
                yield f"      {title}:"
                yield from (f"         {id}" for id in zone.get(title) or ())
    yield "Servers:"
    for id, server in sorted((state.get("Servers") or {}).items()):
        yield f"   {id}"
        for title, name in _SERVER.items():
            yield f"      {title + ':':<17}{_format_value(server.get(name))}"
        if zone := server.get("RedundancyZone"):
            yield f"      Redundancy Zone: {zone}"
        if server.get("ReadReplica"):
            yield f"      {'Read Replica:':<17}true"
        meta = server.get("Meta") or {}
        if meta:
            yield "      Meta"
            for key, value in sorted(meta.items()):
                yield f"         {go_quoted(key)}: {go_quoted(value)}"


def _format_value(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
