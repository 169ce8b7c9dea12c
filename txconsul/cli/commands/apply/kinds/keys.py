"""Keys in a set."""

import re
from base64 import b64decode
from collections.abc import Iterable, Iterator
from dataclasses import replace
from secrets import token_hex

from txconsul.cli.command_call import Failed
from txconsul.cli.commands.apply.findings import ProblemKind, RunStopped
from txconsul.cli.commands.apply.marks import read_flags
from txconsul.cli.commands.apply.objects import (
    CHANGED_MEANWHILE,
    OF_THE_CLUSTER,
    SetChange,
    SetFile,
    SetKind,
    SetObject,
    SetScope,
)
from txconsul.cli.commands.apply.record_format import RECORDS, receipt_key
from txconsul.cli.kv_requests import OPERATIONS_MAX, KeyTransaction, key_operation
from txconsul.cli.objects.datacenter_client import ClusterClient, DatacenterClient, NeededPermission
from txconsul.records.codec.apipath import key_path

#: The names of the files that editors, merges and patches leave behind.
_LEFT_BEHIND = re.compile(r"(?i).+(~|\.orig|\.rej)|#.+#")
_LFS_POINTER = re.compile(rb"version https://git-lfs\.github\.com/spec/v1\r?\n(ext-.*\n)*oid sha256:")


class KeyKind(SetKind):
    """The content of a key is its value, which is the bytes of its file. Only the record says whose it is."""

    TYPE = "key"
    FOLDER = PLURAL = "keys"
    IS_CASE_SENSITIVE = True
    HAS_MARKS = False
    CHANGES_PER_REQUEST = OPERATIONS_MAX - 1  # the receipt is one more
    FILE_BYTES_MAX = 512 << 10

    def from_file(self, file: SetFile) -> SetObject:
        if not file.key_prefix:
            raise Failed("keys need a KeyPrefix in set.hcl")
        if not file.name.isprintable():
            raise Failed("the name has a character that cannot be printed, or is not UTF-8")
        if (name := file.key_prefix + file.name).startswith(RECORDS):
            raise Failed(f"the keys below {RECORDS} have the records of sets")
        return SetObject(self, self.TYPE, name, file.data, file.path)

    def to_file(self, stored: SetObject, key_prefix: str) -> tuple[str, bytes]:
        return stored.name.removeprefix(key_prefix), stored.content

    def list_stored(self, cluster: ClusterClient, scope: SetScope) -> Iterator[SetObject]:
        for stored in (scope.key_prefix and cluster.local.read(key_path(scope.key_prefix), recurse="")) or ():
            name, value = stored["Key"], b64decode(stored.pop("Value") or "")
            mark, reserved = read_flags(stored["Flags"], scope.owners, name, value), ""
            if name.startswith(RECORDS):
                reserved = OF_THE_CLUSTER
            elif stored.get("Session"):
                reserved = "a session has locked it"
            elif stored["Flags"] and not mark.owner:
                reserved = "it has the flags of another program, or of a set of 0.15.0. kv put clears them"
            yield SetObject(self, self.TYPE, name, value, "", stored, mark, reserved)

    def state_number(self, one: SetObject) -> int:
        return int(one.stored["ModifyIndex"])  # a checksum would let readers of the record guess the value

    def accident(self, change: SetChange) -> str:
        new, old = change.target, change.old
        if old is None and _LEFT_BEHIND.fullmatch(new.name.rpartition("/")[2]):
            return "its name is that of a file which an editor or a merge has left behind. Delete the file"
        if _LFS_POINTER.match(new.content) and not (old and _LFS_POINTER.match(old.content)):
            return 'its file is a pointer of Git LFS, not the value. Fetch that with "git lfs pull"'
        return ""

    def permissions(self, target: SetObject, access: str) -> Iterable[NeededPermission]:
        return [NeededPermission(access, "key", target.name)]

    def differences(self, old: SetObject | None, new: SetObject) -> Iterable[str]:
        return [f"value: {len(old.content) if old else 0} -> {len(new.content)} bytes"]

    def write(self, cluster: ClusterClient, owner: str, changes: list[SetChange]) -> Iterator[SetChange]:
        transactions = _Transactions(cluster.local, owner)
        for change in changes:
            index = change.old.stored["ModifyIndex"] if change.old else 0
            verb, value = ("delete-cas", b"") if change.is_deletion else ("cas", change.target.content)
            operation = key_operation(verb, change.target.name, value, Index=index)
            if transactions.next.add(change, operation):
                continue
            yield from transactions.commit()
            if not transactions.next.add(change, operation):
                written = _put(cluster.local, change, index)
                transactions.add_to_receipt(written.target.stored["ModifyIndex"])
                yield written
        yield from transactions.commit()


KEYS = KeyKind()


class _Transactions:
    """
    Collects the operations of a run's next transaction.

    Each transaction also sets the receipt, to the indexes of the earlier ones. So after a run was killed, the next one
    can tell its writes from those of others. A random word makes sure that the receipt changes, and gets a new index.
    """

    def __init__(self, datacenter: DatacenterClient, owner: str) -> None:
        self._datacenter = datacenter
        self._receipt_key, self._receipt = receipt_key(owner), token_hex(8)
        self._start()

    def _start(self) -> None:
        self.next = KeyTransaction[SetChange](key_operation("set", self._receipt_key, self._receipt.encode(), Index=0))

    def add_to_receipt(self, index: int) -> None:
        """Start the next transaction, whose receipt also has the index of the last write."""
        self._receipt += f" {index}"
        self._start()

    def commit(self) -> list[SetChange]:
        """Make the changes, and return them with their new indexes. @raise Failed: the transaction has failed."""
        if not (changes := self.next.subjects):
            return []
        answer = self._datacenter.request("PUT", "/v1/txn", self.next.body(), (200, 409)).fields()
        for error in answer.get("Errors") or ():
            key = [self._receipt_key, *(change.target.name for change in changes)][error["OpIndex"]]
            is_stale = "index is stale" in error["What"]
            raise RunStopped(
                ProblemKind.CONFLICT if is_stale else ProblemKind.ERROR,
                f"its transaction has failed at the key {key}: {CHANGED_MEANWHILE if is_stale else error['What']}",
            )
        indexes = {result["KV"]["Key"]: result["KV"]["ModifyIndex"] for result in answer["Results"]}
        self.add_to_receipt(indexes[self._receipt_key])
        return [_with_index(change, indexes.get(change.target.name, 0)) for change in changes]


def _put(datacenter: DatacenterClient, change: SetChange, index: int) -> SetChange:
    """Write a value that is too large for a transaction."""
    path, value = key_path(change.target.name), change.target.content
    if not datacenter.request("PUT", path, value, cas=str(index)).json():
        raise RunStopped(ProblemKind.CONFLICT, CHANGED_MEANWHILE)
    found = datacenter.read(path)  # the response lacks the new index
    return _with_index(change, found[0]["ModifyIndex"] if found and b64decode(found[0]["Value"] or "") == value else 0)


def _with_index(change: SetChange, index: int) -> SetChange:
    return change._replace(target=replace(change.target, stored={"ModifyIndex": index}))
