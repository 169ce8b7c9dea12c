"""The bounds of a server's pending writes and long reads. They apply to all entrances, and have no setting."""

from __future__ import annotations

from txconsul.acl.shared_rate import ORDINARY
from txconsul.door.authorizer import Authorizer
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import Read, Write
from txconsul.door.overload.importance import importance_of
from txconsul.errors import RetryLater
from txconsul.records.base import Record
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.kv.keys import KVSRequest
from txconsul.records.kv.sessions import SessionRequest
from txconsul.records.operator.entrances import RPC
from txconsul.records.query import ITSELF, Context
from txconsul.records.txn import TxnRequest
from txconsul.system.scheduling.time_slices import TimeSlicer

#: The bytes of the writes that a leader has accepted and not applied: 256 of the largest values.
WRITE_BYTES_MAX = 128 << 20
#: Small writes may use so many bytes more, and important ones twice as many.
RESERVE_BYTES = 16 << 20
#: The most bytes of a small write.
SMALL_BYTES = 1 << 14
#: What a pending write counts beside its command.
WRITE_OVERHEAD_BYTES = 2000
#: A long read is refused while so many others run, and each waits so many seconds for its next slice.
LONG_READS_MIN, SLICE_WAIT_SECONDS_MAX = 256, 2.0

_RELEASING = ("unlock", "delete")


def check_write(
    agent: DoorContext,
    method: Write,
    command: Record,
    context: Context,
    authorizer: Authorizer,
    size: int,
    excess: int,
) -> None:
    """
    Check that a write of C{size} bytes may use a reserve.

    @param excess: by how many bytes the pending writes exceed L{WRITE_BYTES_MAX}.
    @raise RetryLater: it may not.
    """
    is_important = not _is_bulk(command) or importance_of(agent, method.name, command, context) != ORDINARY
    reserve = 2 * RESERVE_BYTES if is_important else RESERVE_BYTES if size <= SMALL_BYTES else 0
    if excess > reserve and context is not ITSELF:
        _report(agent, "pending_writes", context, authorizer)
        raise RetryLater()


def _is_bulk(command: Record) -> bool:
    """Return whether a write adds the data of an application, and releases nothing."""
    if isinstance(command, TxnRequest):
        operations = [op.kv or op.node or op.service or op.check or op.session for op in command.ops or ()]
        return not all(op is not None and op.verb.startswith((*_RELEASING, "check", "get")) for op in operations)
    if isinstance(command, KVSRequest):
        return not command.op.startswith(_RELEASING)
    return isinstance(command, RegisterRequest) or (isinstance(command, SessionRequest) and command.op == "create")


def refuses_long_read(
    agent: DoorContext, method: Read, request: Record, context: Context, authorizer: Authorizer, slices: TimeSlicer
) -> bool:
    """Return whether a read that needs more than its first slice must be refused, and report it if so."""
    waiting, seconds = slices.backlog()
    if waiting < LONG_READS_MIN or seconds < SLICE_WAIT_SECONDS_MAX:
        return False
    if context is ITSELF or not method.group.rate_limited:
        return False
    if importance_of(agent, method.name, request, context) != ORDINARY:
        return False
    _report(agent, "long_reads", context, authorizer)
    return True


def _report(agent: DoorContext, reason: str, context: Context, authorizer: Authorizer) -> None:
    agent.load.report(RPC, reason, authorizer.accessor or context.source.rpartition(":")[0] or "local")
