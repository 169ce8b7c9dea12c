"""
Transactions: several operations that are all applied or none.

Source: Consul's documentation of transactions; Consul's types TxnRequest, TxnOp and TxnResponse.
"""

from __future__ import annotations

from typing import Annotated, Any

from txconsul.records.base import HIDE_JSON, OMIT_JSON, OMIT_WIRE, Record
from txconsul.records.catalog.nodes import Node
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import HealthCheck
from txconsul.records.kv.keys import DirEntry
from txconsul.records.kv.sessions import Session
from txconsul.records.query import QueryMeta, ReadRequest, WriteRequest

#: The default of C{limits.txn_max_ops}, which is Consul's fixed limit, and its highest value. A server applies a
#: transaction in one turn.
TXN_OPS, TXN_OPS_MAX = 128, 1024
#: Consul's limit for the data of one Raft command, which is the default limit of values and transactions.
DATA_BYTES = 512 * 1024


class TxnKVOp(Record, frozen=True):
    """
    @ivar verb: C{set}, C{delete}, C{delete-cas}, C{delete-tree}, C{cas}, C{lock}, C{unlock}, C{get}, C{get-tree},
        C{get-or-empty}, C{check-index}, C{check-session} or C{check-not-exists}.
    """

    dir_ent: DirEntry = DirEntry()
    verb: str = ""


class TxnNodeOp(Record, frozen=True):
    """
    @ivar compares_all_fields: as in L{RegisterRequest<txconsul.records.catalog.nodes.RegisterRequest>}.
    @ivar verb: C{get}, C{set}, C{cas}, C{delete} or C{delete-cas}.
    """

    compares_all_fields: Annotated[bool, OMIT_JSON, OMIT_WIRE] = False
    node: Node = Node()
    verb: str = ""


class TxnServiceOp(Record, frozen=True):
    """
    @ivar compares_all_fields: as in L{TxnNodeOp}.
    @ivar node: the name of the service's node.
    @ivar verb: C{get}, C{set}, C{cas}, C{delete} or C{delete-cas}.
    """

    compares_all_fields: Annotated[bool, OMIT_JSON, OMIT_WIRE] = False
    node: str = ""
    service: NodeService = NodeService()
    verb: str = ""


class TxnCheckOp(Record, frozen=True):
    """
    @ivar verb: C{get}, C{set}, C{cas}, C{delete} or C{delete-cas}.
    """

    check: HealthCheck = HealthCheck()
    verb: str = ""


class TxnSessionOp(Record, frozen=True):
    """
    @ivar verb: C{delete}.
    """

    session: Session = Session()
    verb: str = ""


class TxnOp(Record, frozen=True):
    """
    One operation: exactly one of the fields.

    @ivar intention: from logs older than Consul 1.9; kept but not supported.
    """

    check: TxnCheckOp | None = None
    intention: Any = None
    kv: TxnKVOp | None = None
    node: TxnNodeOp | None = None
    service: TxnServiceOp | None = None
    session: TxnSessionOp | None = None


class TxnRequest(WriteRequest, frozen=True):
    """
    Operations, including writes.

    @ivar checker: the name of the agent that sends these results of external checks. It only matters for rate limits.
        The HTTP API never sets it, and it is not written to the log.
    """

    ops: tuple[TxnOp, ...] | None = None
    checker: Annotated[str, HIDE_JSON, OMIT_WIRE] = ""


class TxnReadRequest(ReadRequest, frozen=True):
    """Read-only operations."""

    ops: tuple[TxnOp, ...] | None = None


class TxnError(Record, frozen=True):
    """
    Why an operation failed.

    @ivar op_index: its position among the operations, from 0.
    """

    op_index: int = 0
    what: str = ""


class TxnResult(Record, frozen=True):
    """The result of one operation: exactly one of the fields."""

    check: Annotated[HealthCheck | None, OMIT_JSON] = None
    kv: Annotated[DirEntry | None, OMIT_JSON] = None
    node: Annotated[Node | None, OMIT_JSON] = None
    service: Annotated[NodeService | None, OMIT_JSON] = None


class TxnResponse(Record, frozen=True):
    """Either results, or errors (then nothing was written); the other field is None."""

    errors: tuple[TxnError, ...] | None = None
    results: tuple[TxnResult, ...] | None = None


class TxnReadResponse(QueryMeta, frozen=True):
    """The results of read-only operations, with the metadata of the response."""

    errors: tuple[TxnError, ...] | None = None
    results: tuple[TxnResult, ...] | None = None
