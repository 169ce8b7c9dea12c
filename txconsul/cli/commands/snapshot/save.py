"""C{txconsul snapshot save}."""

from __future__ import annotations

import os

from txconsul.cli.api_client import APIClient
from txconsul.cli.command_call import Call, command, failing_on_os_error
from txconsul.cli.commands.snapshot.file import file_argument, verify_snapshot
from txconsul.cli.files import output_file
from txconsul.cli.go_error_messages import go_quoted
from txconsul.cli.http_flags import CLIENT_FLAGS, SERVER_FLAGS
from txconsul.language.go.flags import OPTIONAL_STRING, Flag
from txconsul.system.special_files import is_special

#: Bytes of a snapshot to read and write at once.
_CHUNK_BYTES = 1 << 18


@command(
    *CLIENT_FLAGS,
    *SERVER_FLAGS,
    Flag(
        "append-filename",
        OPTIONAL_STRING,
        "Put words into the file's name before its extension; any of version, dc, node and status, with commas "
        "between them: the leader's version, the snapshot's datacenter, the agent's name, whether it is the leader.",
    ),
    arguments=1,
)
def save(call: Call) -> None:
    """
    Usage: txconsul snapshot save [options] FILE

      Writes a snapshot of the servers' state to a file: keys, sessions, catalog,
      prepared queries, tokens and policies. The file gets its name after a check.
      A pipe, such as /dev/stdout, gets the snapshot after that check.

      Where ACLs are enabled the token needs management rights.

          $ txconsul snapshot save monday.snap

      Take the state from any server, if there is no leader. It may be older:

          $ txconsul snapshot save -stale monday.snap
    """
    file = file_argument(call)
    client = call.client()
    words = (call.flags["append-filename"] or "").split(",")
    if unknown := [word for word in words if word not in ("", "version", "dc", "node", "status")]:
        call.print_error(
            f"Warning: -append-filename ignores {go_quoted(unknown[0])}. It knows version, dc, node and status."
        )
    if is_special(file):
        call.warn_ignored("for a pipe or device", "append-filename")
        words = []
    name = _file_name(client, file, words, call.flags["datacenter"])
    with failing_on_os_error("Error writing snapshot file", name), output_file(call, name) as archive:
        response = client.call("GET", "/v1/snapshot", error_prefix="Error saving snapshot")
        while piece := response.read(_CHUNK_BYTES):
            archive.write(piece)
        archive.flush()
        expiring = verify_snapshot(archive.name)
    call.print(f"Saved and verified snapshot to index {response.index}")
    if expiring:
        call.print_error(f"Warning: {expiring} keys in this snapshot expire. A server of Consul would keep them.")


def _file_name(client: APIClient, name: str, words: list[str], datacenter: str | None) -> str:
    """
    The file's name with the words of C{-append-filename}.

    @param datacenter: that of the snapshot; None for the agent's.
    @raise Failed: a request fails.
    """
    stem, extension = os.path.splitext(name)
    if "version" in words:
        error_prefix = "Error fetching version of Consul agent Leader"
        health = client.call(
            "GET", "/v1/operator/autopilot/health", allowed=(200, 429), error_prefix=error_prefix
        ).json()
        versions = [server.get("Version", "") for server in _list_field(health, "Servers") if server.get("Leader")]
        stem += f"-{versions[0] if versions else ''}"
    if not {"dc", "node", "status"}.intersection(words):
        return stem + extension
    error_prefix = "Error connecting to Consul agent and fetching datacenter/version"
    agent = client.call("GET", "/v1/agent/self", error_prefix=error_prefix).json()
    is_leader = _object_field(_object_field(agent, "Stats"), "consul").get("leader") == "true"
    values = {
        "dc": datacenter or _object_field(agent, "Config").get("Datacenter", ""),
        "node": _object_field(agent, "Config").get("NodeName", ""),
        "status": "leader" if is_leader else "follower",
    }
    return "-".join([stem, *(str(values[word]) for word in values if word in words)]) + extension


def _object_field(value: object, key: str) -> dict[str, object]:
    item = value.get(key) if isinstance(value, dict) else None
    return item if isinstance(item, dict) else {}


def _list_field(value: object, key: str) -> list[dict[str, object]]:
    items = value.get(key) if isinstance(value, dict) else None
    return [item for item in items if isinstance(item, dict)] if isinstance(items, list) else []
