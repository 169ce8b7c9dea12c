"""C{txconsul snapshot restore}."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import BinaryIO

from txconsul.agent.snapshots.archive_names import ArchiveNames
from txconsul.cli.api_client import APIClient, APIResponse
from txconsul.cli.command_call import Call, Failed, command, failing_on_os_error
from txconsul.cli.commands.snapshot.file import GZIP_MAGIC, backups_before_empty_cluster, datacenter_of, file_argument
from txconsul.cli.commands.snapshot.object_problems import warnings_after_restore
from txconsul.cli.files import is_seekable, temporary_file
from txconsul.cli.go_error_messages import go_quoted
from txconsul.cli.http_flags import CLIENT_FLAGS, SERVER_WRITE_FLAGS
from txconsul.language.go.flags import BOOL, Flag
from txconsul.net.os_errors import system_error

#: Bytes of a snapshot to send at once.
_CHUNK_BYTES = 1 << 18


@command(
    Flag("force", BOOL, "Also restore the empty snapshot of a new cluster that had found a lost cluster's backup."),
    *CLIENT_FLAGS,
    *SERVER_WRITE_FLAGS,
    arguments=1,
)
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

      To get only some keys back, use 'txconsul kv restore'.
    """
    name = file_argument(call)
    client = call.client()
    warnings: list[str] = []
    copies_pipe = not call.flags["force"]
    with failing_on_os_error("Error opening snapshot file", name), _open(name, copies_pipe=copies_pipe) as file:
        headers = {"Content-Type": "application/octet-stream"}
        if is_seekable(file):  # a pipe is sent in chunks
            # Before the restore, so that a script can read the restored catalog before the agents change it.
            warnings = _check(call, client, file)
            headers["Content-Length"] = str(file.seek(0, os.SEEK_END))
            file.seek(0)
        error_prefix = "Error restoring snapshot"
        sent = client.call("PUT", "/v1/snapshot", body=_chunks(file), headers=headers, error_prefix=error_prefix)
        warnings[:0] = _notices(sent)
    call.print("Restored snapshot")
    for warning in warnings:
        call.print_error(warning)


def _notices(response: APIResponse) -> list[str]:
    """Return what the cluster has left out or kept. If there is nothing, the response is empty."""
    if response.headers.get("content-type") == "application/json":
        return [*map(str, response.fields().get("Notices") or ())]
    response.read()
    return []


@contextmanager
def _open(name: str, *, copies_pipe: bool) -> Iterator[BinaryIO]:
    """Open the archive. @param copies_pipe: whether to copy a pipe to a temporary file, so that it can be checked."""
    with open(os.fsencode(name), "rb") as file, ExitStack() as cleanup:
        if is_seekable(file) or not copies_pipe or not file.peek(1).startswith(GZIP_MAGIC[:1]):
            yield file
            return
        try:
            copy = cleanup.enter_context(temporary_file())
            copy.writelines(_chunks(file))
            copy.flush()
        except OSError as error:
            cause = system_error(error)
            raise Failed(f"Error copying the snapshot to check it: {cause}. -force restores it without that") from None
        yield copy


def _check(call: Call, client: APIClient, file: BinaryIO) -> list[str]:
    """Return the warnings for after the restore. @raise Failed: the archive is refused."""
    origin = datacenter_of(file)
    backups = [] if call.flags["force"] else backups_before_empty_cluster(file)
    settings = _agent_settings(client) if origin or backups else {}
    target = str(call.flags["datacenter"] or settings.get("Datacenter", ""))
    if backups:
        names = " or ".join(map(ArchiveNames(origin or target or "*").name, backups))
        raise Failed(
            "Error! This snapshot has no keys and no config entries. It is of a new cluster, which had found the"
            f" backups of an earlier one and had not restored them. You probably want {names} from the backup"
            " storage. To restore this one anyway, add -force."
        )
    _warn_if_foreign(call, origin, target)
    if sys.platform == "win32":  # a server's code does not run there
        return []
    return warnings_after_restore(call, file, target if settings.get("PrimaryDatacenter") == target else "")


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
