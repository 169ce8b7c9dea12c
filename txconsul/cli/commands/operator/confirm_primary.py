"""C{txconsul operator datacenter confirm-primary}."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from txconsul.cli.command_call import Call, Failed, command
from txconsul.cli.go_error_messages import go_quoted
from txconsul.cli.http_flags import CLIENT_FLAGS, SERVER_WRITE_FLAGS
from txconsul.language.go.flags import BOOL, STRING, Flag
from txconsul.remedies.datacenters import (
    accept_new_primary,
    keep_writes_since_promotion,
    restore_or_accept_source,
    stay_primary,
)


@command(
    Flag("source", STRING, "The source datacenter of kv_replication, if it is not the primary."),
    Flag("yes", BOOL, "Confirm the new cluster. Without this flag, nothing is changed."),
    *CLIENT_FLAGS,
    *SERVER_WRITE_FLAGS,
    arguments=0,
)
def run(call: Call) -> None:
    """
    Usage: txconsul operator datacenter confirm-primary [options]

      Replication pauses when the primary datacenter is another cluster than
      before, for example after it has lost its disks. It continues by itself
      when the primary is restored from its snapshot.

      If there is no snapshot, run this command in each secondary datacenter. It
      lists the copies that the new cluster lacks. With -yes, replication
      continues, and deletes them. Save a snapshot of the secondary before.

      The token needs operator:write and acl:write. With token replication, use one
      of the former primary; without, the management token of the new one.

      Replication also pauses when a datacenter that was its own primary would
      lose data by following another. Copy that data to the primary first. Then
      run this command in the paused datacenter, with one of its own tokens.
    """
    confirms, source = call.flags["yes"], call.flags["source"]
    params = {**({"source": source} if source else {}), **({} if confirms else {"dry-run": ""})}
    path, error_prefix = "/v1/txconsul/datacenter/confirm-primary", "Error confirming the datacenter"
    response: Any = call.client().call("PUT", path, params, error_prefix=error_prefix).fields()
    source = response.get("Source")
    if not response.get("Paused"):
        call.print(f"Replication from {source} is not paused: it is the same cluster as before.")
        return
    if losses := response.get("OwnLosses"):
        reason = f"This datacenter was its own primary. By following {source}, it loses {losses}."
        advice = accept_new_primary(stay_primary("", is_secured=None), is_repeat=True)
    elif response.get("UndoesWrites"):
        reason = f"Datacenter {source} lacks writes of keys that were made here since the promotion."
        advice = keep_writes_since_promotion(source, is_repeat=True)
    else:
        reason = f"Datacenter {source} is another cluster than before."
        advice = restore_or_accept_source(is_repeat=True)
    call.print(f"{reason} Replication from {source} deletes here:")
    for pending in response.get("Deletions") or ():
        call.print(f"  {pending['Subject']}: {_describe(pending)}")
        if overwritten := pending.get("Overwritten"):
            call.print(f"    It overwrites at least: {', '.join(map(go_quoted, overwritten))}")
    if response.get("ReplacesRoots"):
        call.print("The mesh gets another trust domain, and all its certificates are replaced.")
    if not confirms:
        raise Failed(f"Nothing was changed. {advice}")
    token = "" if response.get("UndoesWrites") else "; acl.tokens.replication must be a token of the new cluster"
    call.print(f"Confirmed. Replication continues{token}.")


def _describe(pending: Mapping[str, Any]) -> str:
    if pending["Error"]:
        return f"possibly all, since they cannot be compared: {pending['Error']}"
    names = [go_quoted(name) for name in pending["Names"] or ()]
    if pending["Deleted"] > len(names):
        names.append("...")
    return f"{pending['Deleted']} of {pending['Stored']}" + (f" ({', '.join(names)})" if names else "")
