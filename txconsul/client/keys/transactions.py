"""Transactions: their operations, and what the agent's response says about each one."""

from __future__ import annotations

import json
import typing
from base64 import b64encode
from collections import deque
from collections.abc import Mapping
from typing import NamedTuple, runtime_checkable

from msgspec.structs import replace

from txconsul.client.arguments import checked
from txconsul.client.errors import ClientError, FailedOperation, Refused, TransactionFailed
from txconsul.client.keys.entries import Entry, entry_of
from txconsul.client.reads import ResultList

PATH = "/v1/txn"
#: The status of a transaction that was rolled back.
CONFLICT = 409

#: What an operation gives; see the methods of L{Transaction}.
OperationResult = Entry | list[Entry] | None


@runtime_checkable
class HeldLock(typing.Protocol):
    """A lock or a semaphore."""

    def held_key(self) -> tuple[str, str]:
        """@return: the key that it holds, and the ID of its session."""


class _Operation(NamedTuple):
    """
    @ivar name: of the method that has added it.
    @ivar verb: as in Consul's API.
    """

    name: str
    verb: str
    key: str
    value: bytes = b""
    flags: int = 0
    modify_index: int = 0
    session: str = ""

    def __str__(self) -> str:
        return f"{self.name} {self.key!r}"

    def to_json(self) -> dict[str, object]:
        value = b64encode(self.value).decode()
        fields = {"Value": value, "Flags": self.flags, "Index": self.modify_index, "Session": self.session}
        return {"KV": {"Verb": self.verb, "Key": self.key, **{name: item for name, item in fields.items() if item}}}


class Transaction:
    """
    Operations on keys that are all applied, in their order, or none. Agents accept up to 128, unless
    C{limits.txn_max_ops} allows more.

    Each method adds an operation and returns this object. C{client.kv.transact} sends them, and returns a list with one
    result for each.
    """

    def __init__(self) -> None:
        self._operations: list[_Operation] = []

    def __len__(self) -> int:
        return len(self._operations)

    def __repr__(self) -> str:
        return f"<Transaction: {', '.join(map(str, self._operations))}>"

    @checked
    def get(self, key: str) -> Transaction:
        """Read a key. The result is its L{Entry}, or None if it does not exist."""
        return self._add(_Operation("get", "get-or-empty", key.removeprefix("/")))

    @checked
    def get_all(self, prefix: str) -> Transaction:
        """Read the keys with a prefix, which must not be empty. The result is a list of L{Entry}."""
        return self._add(_Operation("get_all", "get-tree", prefix.removeprefix("/")))

    @checked
    def put(self, key: str, value: str | bytes, *, flags: int = 0, cas: int | None = None) -> Transaction:
        """
        Write a key. The result is its new L{Entry}.

        @param cas: fail unless this is the key's C{modify_index}; with 0, if the key exists.
        @raise ValueError: an earlier L{get_all} has this key's prefix. Agents send all results as one list, in which
            these two could not be told apart.
        """
        key = key.removeprefix("/")
        for earlier in self._operations:
            if earlier.name == "get_all" and key.startswith(earlier.key):
                raise ValueError(f"put {key!r} must come before {earlier} in a transaction")
        data = value.encode() if isinstance(value, str) else bytes(value)
        verb = "set" if cas is None else "cas"
        return self._add(_Operation("put", verb, key, data, flags, cas or 0))

    @checked
    def delete(self, key: str, *, cas: int | None = None) -> Transaction:
        """
        Delete a key. The result is None.

        @param cas: fail if the key has another C{modify_index}.
        """
        verb = "delete" if cas is None else "delete-cas"
        return self._add(_Operation("delete", verb, key.removeprefix("/"), modify_index=cas or 0))

    @checked
    def delete_all(self, prefix: str) -> Transaction:
        """Delete the keys with a prefix. The result is None."""
        return self._add(_Operation("delete_all", "delete-tree", prefix.removeprefix("/")))

    @checked
    def check(self, key: str, modify_index: int) -> Transaction:
        """Fail unless this is the key's C{modify_index}; with 0, if the key exists. The result is None."""
        verb = "check-index" if modify_index else "check-not-exists"
        return self._add(_Operation("check", verb, key.removeprefix("/"), modify_index=modify_index))

    def check_lock(self, lock: HeldLock) -> Transaction:
        """
        Fail unless the present acquisition of a lock or semaphore still lasts. The result is None.

        The servers decide that, so a holder that was paused cannot write. For a semaphore they check the holder's own
        key, and do not notice that C{.lock} was deleted.

        @raise LockLost: it is not held now.
        """
        if not isinstance(lock, HeldLock):
            raise TypeError(f"Transaction.check_lock(): argument 'lock' must be Lock, not {type(lock).__name__}")
        key, session = lock.held_key()
        return self._add(_Operation("check_lock", "check-session", key, session=session))

    def _add(self, operation: _Operation) -> Transaction:
        self._operations.append(operation)
        return self


class TransactionRequest:
    """
    A transaction as it is sent. Later changes of the L{Transaction} do not affect it.

    @ivar body: for L{PATH}.
    @ivar only_reads: whether it changes nothing.
    @ivar checks_lock: whether it has a C{check_lock}.
    """

    def __init__(self, transaction: Transaction) -> None:
        self._operations = tuple(transaction._operations)
        self.only_reads = all(one.name.startswith(("get", "check")) for one in self._operations)
        self.checks_lock = any(one.name == "check_lock" for one in self._operations)
        self.body = json.dumps([operation.to_json() for operation in self._operations]).encode()

    def permission_check(self) -> TransactionRequest | None:
        """
        The reads to send beforehand, if any. Agents do not refuse a C{get} of a key that the token may not read: they
        leave out its result, and apply the rest. For the key of a write or a check, they do require the permission.
        """
        checked_keys = {op.key for op in self._operations if op.name not in ("get", "get_all", "delete_all")}
        read_transaction = Transaction()
        for op in self._operations:
            if op.name == "get" and op.key not in checked_keys:
                read_transaction.get(op.key)
        return TransactionRequest(read_transaction) if read_transaction and not self.only_reads else None

    def results(self, body: bytes) -> list[OperationResult]:
        """
        Decode the response.

        @raise TransactionFailed: nothing was applied.
        @raise Refused: the token may not read the key of a C{get}. Agents leave out its result, and apply the rest.
        """
        try:
            response = json.loads(body)
            failures = [self._failure(error) for error in response.get("Errors") or ()]
            entries = deque(entry_of(result["KV"]) for result in response.get("Results") or ())
        except (ValueError, TypeError, LookupError, AttributeError) as error:
            raise ClientError(f"the agent's response is not that of a transaction: {error!r}") from None
        if failures:
            raise TransactionFailed(failures)
        return [_take_result(operation, entries, has_written=not self.only_reads) for operation in self._operations]

    def _failure(self, error: Mapping[str, str]) -> FailedOperation:
        position = int(error["OpIndex"])
        operation = self._operations[position]
        return FailedOperation(position, operation.name, operation.key, error["What"])


def _take_result(operation: _Operation, entries: deque[Entry], *, has_written: bool) -> OperationResult:
    """Remove the entries that belong to an operation from the start of a response."""
    if operation.verb in ("delete", "delete-cas", "delete-tree", "check-not-exists"):
        return None
    if operation.name == "get_all":
        # The results are sorted. If a later operation gives an existing key with this prefix, that key is a repeat.
        prefix_entries: list[Entry] = ResultList()
        while entries and entries[0].modify_index and entries[0].key.startswith(operation.key):
            if prefix_entries and entries[0].key <= prefix_entries[-1].key:
                break
            prefix_entries.append(entries.popleft())
        return prefix_entries
    if not entries or entries[0].key != operation.key:
        applied = "the transaction was applied, but " if has_written else ""
        raise Refused(403, f"{applied}the token may not read the result of {operation}")
    entry = entries.popleft()
    if operation.name == "put":
        return replace(entry, value=operation.value)  # agents do not send it back
    return entry if operation.name == "get" and entry.modify_index else None
