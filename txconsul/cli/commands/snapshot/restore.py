"""C{txconsul snapshot restore}."""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Iterator
from typing import BinaryIO

from txconsul.cli.api_client import APIClient, APIResponse
from txconsul.cli.command_call import Call, Failed, command
from txconsul.cli.commands.snapshot.file import datacenter_of, file_argument
from txconsul.cli.commands.snapshot.object_problems import warnings_after_restore
from txconsul.cli.go_error_messages import go_quoted
from txconsul.cli.http_flags import CLIENT_FLAGS, SERVER_WRITE_FLAGS
from txconsul.net.os_errors import file_error

#: Bytes of a snapshot to send at once.
_CHUNK_BYTES = 1 << 18


@command(*CLIENT_FLAGS, *SERVER_WRITE_FLAGS, arguments=1)
def run(call: Call) -> None:
    """
    Usage: txconsul snapshot restore [options] FILE

      Replaces the servers' whole state with a snapshot. All later writes are lost,
      and sessions and locks are those of the snapshot.

      Use it for new servers after a disaster. No server should fail while it runs.
      Where ACLs are enabled the token needs management rights. Afterwards it warns
      of restored objects that do not work: see 'txconsul migrate check'.

      A secured cluster does not go back to a deleted management token or a replaced
      key of the mesh. The output names what it has left out or kept.

          $ txconsul snapshot restore monday.snap
    """
    name = file_argument(call)
    client = call.client()
    warnings: list[str] = []
    try:
        with open(os.fsencode(name), "rb") as file:
            headers = {"Content-Type": "application/octet-stream"}
            status = os.fstat(file.fileno())
            if stat.S_ISREG(status.st_mode):  # a pipe is sent in chunks
                headers["Content-Length"] = str(status.st_size)
                settings = _agent_settings(client) if (snapshot_datacenter := datacenter_of(name)) else {}
                target = str(call.flags["datacenter"] or settings.get("Datacenter", ""))
                _warn_if_foreign(call, snapshot_datacenter, target)
                # Before the restore, so that a script can read the restored catalog before the agents change it.
                if sys.platform != "win32":  # a server's code does not run there
                    is_primary = settings.get("PrimaryDatacenter") == target
                    warnings = warnings_after_restore(call, name, target if is_primary else "")
            error_prefix = "Error restoring snapshot"
            sent = client.call("PUT", "/v1/snapshot", body=_chunks(file), headers=headers, error_prefix=error_prefix)
            warnings[:0] = _notices(sent)
    except OSError as error:
        raise Failed(f"Error opening snapshot file: {file_error(error, name)}") from None
    call.print("Restored snapshot")
    for warning in warnings:
        call.print_error(warning)


def _notices(response: APIResponse) -> list[str]:
    """Return what a secured cluster has left out or kept. Otherwise the response is empty."""
    if response.headers.get("content-type") == "application/json":
        return [*map(str, response.fields().get("Notices") or ())]
    response.read()
    return []


def _agent_settings(client: APIClient) -> dict[str, object]:
    try:
        settings = client.call("GET", "/v1/agent/self").fields().get("Config")
    except Failed:  # the token may lack agent:read
        return {}
    return settings if isinstance(settings, dict) else {}


def _warn_if_foreign(call: Call, origin: str, target: str) -> None:
    """Warn if the snapshot is from another datacenter. The leader also logs that."""
    if origin and target and target.lower() != origin.lower():
        call.print_error(
            f"Warning: this snapshot is from datacenter {go_quoted(origin)}, not from {go_quoted(target)}."
            " It brings the nodes, services, keys and certificate authority of that datacenter."
        )


def _chunks(file: BinaryIO) -> Iterator[bytes]:
    while piece := file.read(_CHUNK_BYTES):
        yield piece
