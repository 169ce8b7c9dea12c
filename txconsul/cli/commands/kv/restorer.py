"""
Writes former keys back through the HTTP API.

Every write is a check-and-set against the key as it was listed, so nothing that is written meanwhile is lost.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable
from enum import Enum
from hashlib import blake2b
from typing import NamedTuple

from txconsul.cli import kv_requests
from txconsul.cli.api_client import APIClient, ApiError, StatusError
from txconsul.cli.command_call import Call, failing
from txconsul.cli.commands.progress import ProgressLines
from txconsul.cli.go_error_messages import go_quoted
from txconsul.cli.kv_requests import TRANSACTION_BYTES_MAX, KeyTransaction, key_operation
from txconsul.language.duration import MILLISECOND
from txconsul.records.kv.keys import DirEntry
from txconsul.records.kv.lock_flags import SEMAPHORE_FLAGS

#: How the error with status 500 begins if a key expires, and a server of the datacenter runs Consul.
_NO_EXPIRY = "Keys can expire only while"
#: Times of expiry count as equal within so many ms. A key is written with its remaining time, so it never gets exactly
#: its former one.
_EXPIRY_TOLERANCE_MS = 2000


class KeyResult(Enum):
    """What has happened to a key. The values are the words of the output."""

    RESTORED = "Restored"
    WOULD_RESTORE = "Would restore"
    DELETED = "Deleted"
    WOULD_DELETE = "Would delete"
    UNCHANGED = "Unchanged"
    DIFFERS = "Differs"
    LOCKED = "Locked"
    EXPIRED = "Expired"
    REFUSED = "Refused"


class PresentKey(NamedTuple):
    """A key as the cluster has it now. The default is a missing one."""

    digest: bytes = b""
    modify_index: int = 0
    is_locked: bool = False
    expires_at: int = 0

    @classmethod
    def of(cls, entry: DirEntry | kv_requests.KeyAndValue) -> PresentKey:
        """Return what is needed of a key, without its value."""
        return cls(_digest(entry.value or b"", entry.flags), entry.modify_index, _is_locked(entry), entry.expires_at)

    def is_as(self, entry: DirEntry) -> bool:
        """Return whether the key has the value, the flags and the time of expiry of an entry."""
        has_expiry = abs(self.expires_at - entry.expires_at) <= _EXPIRY_TOLERANCE_MS
        return has_expiry and self.digest == _digest(entry.value or b"", entry.flags)


def list_present(call: Call, client: APIClient, prefix: str) -> dict[str, PresentKey]:
    """List the cluster's keys with the prefix, without keeping their values."""
    present, show_progress = {}, ProgressLines(call).print
    with failing("Error querying Consul agent", ApiError):
        details = kv_requests.KeyDetails(call.client(), prefix)
        for entry in details.with_times(kv_requests.list_entries(client, prefix)):
            present[entry.key] = PresentKey.of(entry)
            show_progress(f"Listing the present keys: {len(present)}")
        if details.error:
            raise details.error
    return present


def read_present(client: APIClient, name: str) -> PresentKey:
    """Read one key of the cluster."""
    found = kv_requests.fetch(client, name)
    if found is None or (expires_at := kv_requests.read_expiry(client, name)) is None:
        return PresentKey()
    return PresentKey.of(found._replace(expires_at=expires_at))


def _digest(value: bytes, flags: int) -> bytes:
    return blake2b(b"%d %b" % (flags, value), digest_size=16).digest()


def _is_locked(entry: DirEntry | kv_requests.KeyAndValue) -> bool:
    """Whether a key is of a lock or a semaphore. A lock's flags say nothing: some clients give them to all keys."""
    return bool(entry.session) or entry.flags == SEMAPHORE_FLAGS


def name_of(entry: DirEntry) -> str:
    """Return a key's name as the requests take it."""
    return entry.key.decode("utf-8", "surrogateescape")


def _is_refusal(error: StatusError) -> bool:
    """Whether an error may be due to the keys of the request, so that others can still be written."""
    return (400 <= error.status < 500 and error.status != 429) or _NO_EXPIRY in str(error)


class KeyRestorer:
    """
    Decides about each former key, writes it, and prints the result.

    Its private methods raise L{ApiError} if the cluster fails for a reason that is not that of one key.
    """

    def __init__(self, call: Call, client: APIClient, present: dict[str, PresentKey], *, overwrites: bool) -> None:
        """
        Prepare a restore of keys.

        @param overwrites: whether a key is written that has another value, other flags or another expiry now.
        """
        self._call, self._client, self._present = call, client, present
        self._overwrites = overwrites
        self._counts = Counter[KeyResult]()
        #: Has each key with the index that it must have.
        self._next = KeyTransaction[tuple[DirEntry, int]]()

    def run(
        self, entries: Iterable[DirEntry], total: int, title: str, unwanted: Iterable[DirEntry] = ()
    ) -> Counter[KeyResult]:
        """
        Restore some keys and delete others. Print how many have each result, and return that.

        @param title: of the last line.
        """
        show_progress = ProgressLines(self._call).print
        try:
            with failing("Error! Not all keys are restored, so repeat the command", ApiError):
                for done, entry in enumerate(entries):
                    show_progress(f"Restoring: {done} of {total} keys")
                    self._restore(entry)
                self._flush()
                for entry in unwanted:
                    self._delete(entry)
        finally:
            shown = [f"{self._counts[result]} {result.value.lower()}" for result in KeyResult if self._counts[result]]
            self._call.print(f"{title}: {total}" + (f" ({', '.join(shown)})" if shown else ""))
        return self._counts

    def _restore(self, entry: DirEntry) -> None:
        """Write a key if it should be written, now or with the next transaction."""
        # JSON has this character for bytes that are not UTF-8, so a list cannot tell such names apart.
        is_ambiguous = "\ufffd" in entry.key.decode("utf-8", "replace")
        present = self._fetch(entry) if is_ambiguous else self._present.get(name_of(entry), PresentKey())
        if present is None:
            return
        ttl = entry.expires_at * MILLISECOND - time.time_ns() if entry.expires_at else 0
        if present.is_locked or _is_locked(entry):
            self._report(KeyResult.LOCKED, entry)
        elif present.is_as(entry):
            self._counts[KeyResult.UNCHANGED] += 1
        elif entry.expires_at and ttl <= 0:
            self._report(KeyResult.EXPIRED, entry, note="the present key stays" if present.digest else "")
        elif present.digest and not self._overwrites:
            self._report(KeyResult.DIFFERS, entry)
        elif self._call.flags["dry-run"]:
            self._report(KeyResult.WOULD_RESTORE, entry, note="differs now" if present.digest else "")
        elif ttl or is_ambiguous:
            self._write_alone(entry, present.modify_index, ttl)
        else:
            self._write_later(entry, present.modify_index)

    def _delete(self, entry: DirEntry) -> None:
        present = self._present[name_of(entry)]
        if present.is_locked:
            self._report(KeyResult.LOCKED, entry)
        elif self._call.flags["dry-run"]:
            self._report(KeyResult.WOULD_DELETE, entry)
        elif kv_requests.delete(self._client, name_of(entry), {"cas": str(present.modify_index)}):
            self._report(KeyResult.DELETED, entry)
        else:
            self._report(KeyResult.DIFFERS, entry, note="changed while this command ran")

    def _flush(self) -> None:
        """Write the waiting keys in one transaction. If that is refused, write them one by one."""
        transaction, self._next = self._next, KeyTransaction()
        if not (waiting := transaction.subjects):
            return
        try:
            transaction.send(self._client)
        except StatusError as error:
            if not _is_refusal(error):
                raise
            for entry, index in waiting:
                self._write_alone(entry, index)
        else:
            self._report(KeyResult.RESTORED, *(entry for entry, _ in waiting))

    def _fetch(self, entry: DirEntry) -> PresentKey | None:
        """Read one present key. Return None if that is refused."""
        try:
            return read_present(self._client, name_of(entry))
        except StatusError as error:
            self._report_refusal(entry, error)
            return None

    def _write_later(self, entry: DirEntry, index: int) -> None:
        operation = key_operation("cas", name_of(entry), entry.value, Flags=entry.flags, Index=index)
        if len(operation) > TRANSACTION_BYTES_MAX:
            self._write_alone(entry, index)
        elif not self._next.add((entry, index), operation):
            self._flush()
            self._next.add((entry, index), operation)

    def _write_alone(self, entry: DirEntry, index: int, ttl: int = 0) -> None:
        try:
            is_written = kv_requests.put(
                self._client, name_of(entry), entry.value or b"", {"cas": str(index)}, entry.flags, ttl
            )
        except StatusError as error:
            self._report_refusal(entry, error)
            return
        if is_written:
            self._report(KeyResult.RESTORED, entry)
        else:
            self._report(KeyResult.DIFFERS, entry, note="changed while this command ran")

    def _report_refusal(self, entry: DirEntry, error: StatusError) -> None:
        if not _is_refusal(error):
            raise error
        lacks_expiry = entry.expires_at and error.status == 404
        self._report(
            KeyResult.REFUSED, entry, note="it expires, which Consul cannot do" if lacks_expiry else str(error)
        )

    def _report(self, result: KeyResult, *entries: DirEntry, note: str = "") -> None:
        self._counts[result] += len(entries)
        names = (name if name.isprintable() else go_quoted(name) for name in map(name_of, entries))
        self._call.print_lines(f"{result.value}: {name}{note and ': '}{note}" for name in names)
