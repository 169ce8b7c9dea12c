"""The comparison of the servers' states: C{txconsul doctor -verify-state}."""

from __future__ import annotations

from txconsul.records.base import Record


class CompareStatesRequest(Record, frozen=True):
    """Compare the states of a datacenter's servers."""

    datacenter: str = ""
    token: str = ""


class StateDigestsRequest(Record, frozen=True):
    """
    Compute the digests of a server's tables.

    @ivar index: the log entry that began the comparison.
    """

    datacenter: str = ""
    token: str = ""
    index: int = 0


class TableDigest(Record, frozen=True):
    """The number of rows in a table, and a hash of them."""

    rows: int = 0
    digest: str = ""


class StateDigests(Record, frozen=True):
    """The digests of a server's tables that have rows, by their names."""

    tables: dict[str, TableDigest] | None = None


class TableVersion(Record, frozen=True):
    """The servers that have equal rows in a table, and the number of these rows."""

    servers: tuple[str, ...] = ()
    rows: int = 0


class TableDifference(Record, frozen=True):
    """
    A table that differs between servers.

    @ivar versions: the one that most servers have is first.
    """

    table: str = ""
    versions: tuple[TableVersion, ...] = ()


class UncomparedServer(Record, frozen=True):
    """A server that gave no digests, and why."""

    server: str = ""
    reason: str = ""


class StateComparison(Record, frozen=True):
    """
    The result of a comparison.

    @ivar index: the log entry at which the states were compared.
    @ivar compared: the names of the servers that gave digests.
    """

    index: int = 0
    compared: tuple[str, ...] = ()
    not_compared: tuple[UncomparedServer, ...] = ()
    differences: tuple[TableDifference, ...] = ()
