"""The table of the Raft servers, for C{operator raft list-peers} and C{debug}."""

from __future__ import annotations

from collections.abc import Mapping

from txconsul.cli.tables import table

_COLUMNS = ("Node", "ID", "Address", "State", "Voter", "RaftProtocol", "Commit Index", "Trails Leader By")


def peers_table(configuration: Mapping[str, object]) -> str:
    """
    A table of the Raft servers, and how far each is behind the leader.

    @param configuration: the response of C{/v1/operator/raft/configuration}.
    """
    rows = configuration.get("Servers")
    servers = [server for server in rows if isinstance(server, dict)] if isinstance(rows, list) else []
    leader_index = next((_last_index(server) for server in servers if server.get("Leader")), None)
    return table([_COLUMNS, *(_server_row(server, leader_index) for server in servers)])


def _last_index(server: Mapping[str, object]) -> int:
    index = server.get("LastIndex")
    return index if isinstance(index, int) else 0


def _server_row(server: Mapping[str, object], last: int | None) -> list[str]:
    return [
        *(str(server.get(name, "")) for name in ("Node", "ID", "Address")),
        "leader" if server.get("Leader") else "follower",
        str(bool(server.get("Voter"))).lower(),
        str(server.get("ProtocolVersion") or "<=1"),
        str(_last_index(server)),
        "-" if server.get("Leader") else _lag(_last_index(server), last),
    ]


def _lag(index: int, leader_index: int | None) -> str:
    """Say how far a follower trails. Its index can be above the leader's, because they are read at different times."""
    if leader_index is None:
        return "no leader"
    behind = max(leader_index - index, 0)
    return f"{behind} commit{'' if behind == 1 else 's'}"
