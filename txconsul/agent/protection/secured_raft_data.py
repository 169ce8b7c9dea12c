"""Recognizes the Raft data of a secured server that has lost all other signs, as one of 0.3.0 does with C{secure/}."""

from __future__ import annotations

from pathlib import Path

from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.own_files import PROTECTION_FILE
from txconsul.configuration.secured import lost_agent_file
from txconsul.errors import ConfigurationError, Corrupt
from txconsul.storage.directory import load_node_id
from txconsul.system.paths import exists, is_file

_CHUNK_BYTES = 1 << 20


def refuse_secured_raft_data(configuration: AgentConfiguration) -> None:
    """
    Refuse to open a server whose own Raft data says that a secured cluster has admitted it.

    The servers' record of an agent is JSON in log and snapshots, so a search for its bytes needs no replay. Only a
    start without the file C{protection} searches. A snapshot that is restored into a new directory has other node IDs.

    @raise ConfigurationError: the data has such a record.
    """
    directory, acl = Path(configuration.data_dir), configuration.acl
    is_closed = configuration.is_secured or (acl.enabled and acl.default_policy == "deny")
    if is_closed or not configuration.server or not configuration.data_dir:
        return
    try:
        if exists(directory / PROTECTION_FILE):
            return
        node_id = configuration.node_id.lower() or load_node_id(directory / "node-id")
    except Corrupt, OSError:  # the start reports that
        return
    record = f'"NodeID":"{node_id}","Role":"server"'.encode()
    if node_id and any(_contains(path, record) for path in (directory / "raft").rglob("*") if is_file(path)):
        raise ConfigurationError(lost_agent_file(configuration.data_dir, ["this server's record in raft/"]))


def _contains(path: Path, wanted: bytes) -> bool:
    with path.open("rb") as file:
        tail = b""
        while chunk := file.read(_CHUNK_BYTES):
            if wanted in tail + chunk:
                return True
            tail = chunk[-len(wanted) :]
    return False
