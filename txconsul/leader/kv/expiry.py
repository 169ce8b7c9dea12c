"""
Deletes expired keys.

The log has ordinary commands for that, which delete a key if its index is unchanged. But a write that only renews the
time of expiry keeps the index (L{txconsul.state.kv.keys}). So no deletion is proposed while such a write is under way.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from twisted.internet.defer import DeferredList
from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure

from txconsul.door.server_context import CurrentTerm
from txconsul.errors import Unavailable, error_text
from txconsul.language.duration import MILLISECOND
from txconsul.leader.state_watcher import StateWatcher
from txconsul.metrics.jobs import Job
from txconsul.raft.runner import Consensus
from txconsul.records.command import Command
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.txn import TxnRequest
from txconsul.state.schema.expiring_keys import NEXT_EXPIRY
from txconsul.state.store import Store

#: Keys deleted in one turn: about 5 ms of work.
BATCH = 100
#: The longest time between two checks, in seconds, because the time of day may jump.
CHECK_SECONDS = 0.5
#: Seconds until a key is checked again that is being written, or could not be deleted.
RETRY_SECONDS = 0.1
#: Seconds for which the list of Consul's servers is cached.
KNOWN_SECONDS = 1.0


class KeyExpiry(StateWatcher):
    """While leading: delete keys when they expire."""

    name = "key-expiry"

    def __init__(
        self,
        store: Store,
        consensus: Consensus,
        releases: Callable[[], Mapping[str, tuple[int, int, int]]],
        wall_ns: Callable[[], int],
        clock: IReactorTime,
        term: CurrentTerm,
    ) -> None:
        """
        @param releases: see L{txconsul.leader.autopilot.ServerPool}.
        @param wall_ns: the time of day, in ns since 1970.
        """
        super().__init__(store, clock)
        self._consensus = consensus
        self._term = term
        self._releases = releases
        self._wall_ns = wall_ns
        self._deleting = False
        self._others: list[str] = []
        self._known_until = float("-inf")
        self._job = Job("key_expiry", clock.seconds)
        self.jobs = [self._job]

    def startService(self) -> None:
        """Leadership was gained."""
        self._deleting = False
        super().startService()

    def other_servers(self) -> list[str]:
        now = self._clock.seconds()
        if now >= self._known_until:
            known, servers = self._releases(), self._consensus.configuration.servers
            # A server that is down may be unknown to gossip. That is no reason to refuse writes.
            self._others = [server.address for server in servers if known.get(server.id) == (0, 0, 0)]
            self._known_until = now + KNOWN_SECONDS
        return self._others

    def after_renewals(self, entry: DirEntry) -> int | None:
        proposed = self._consensus.unapplied()
        if proposed is None:
            return None
        expires_at: int | None = entry.expires_at
        for record in proposed:
            for op, written in _operations(record):
                if written.key != entry.key or not _may_renew(entry, op, written):
                    continue
                if op == "cas" and written.modify_index != entry.modify_index:
                    continue
                if isinstance(record, KVSRequest):
                    expires_at = written.expires_at
                elif written.expires_at != expires_at:
                    expires_at = None  # another operation of the transaction may fail
        return expires_at

    def _check(self) -> None:
        """Delete what has expired, then wait for the next key."""
        self._unwatch()
        if self._deleting:
            return
        keys, now = self._store.tables.expiring_keys, self._wall_ns() // MILLISECOND
        first = keys.first()
        if 0 < first <= now:
            self._delete(now)
        else:
            self._job.idle()
            if first:
                self._check_in(min(CHECK_SECONDS, (first - now) / 1000))
        self._watch_keys(NEXT_EXPIRY)

    def _delete(self, now: int) -> None:
        proposed = self._consensus.unapplied()
        if proposed is None:
            self._check_in(RETRY_SECONDS)
            return
        writes = _writes(proposed)
        deletions = []
        for key in self._store.tables.expiring_keys.until(now):
            entry = self._store.tables.kv.get(key)
            if entry is None or not 0 < entry.expires_at <= now:
                continue  # its tree was deleted a moment ago
            if not any(_may_renew(entry, *write) for write in writes.get(key, ())):
                expired = DirEntry(key=key, modify_index=entry.modify_index, expires_at=entry.expires_at)
                request = KVSRequest(op="delete-cas", dir_ent=expired)
                deletions.append(self._term().propose(Command.KVS, request))
                if len(deletions) == BATCH:
                    break
        if not deletions:
            self._check_in(RETRY_SECONDS)
            return
        self._deleting = True
        self._job.started()
        DeferredList(deletions, consumeErrors=True).addCallback(self._deletions_done)

    def _deletions_done(self, results: Sequence[tuple[bool, object]]) -> None:
        self._deleting = False
        failure = next((result for _, result in results if isinstance(result, Failure)), None)
        if failure is None:
            self._job.succeeded()
        else:
            self._job.failed(error_text(failure))
        if failure is not None and self.running and not failure.check(Unavailable):
            self._log.error("Cannot delete expired keys: {error}", error=error_text(failure))
        self._check_in(0 if failure is None else RETRY_SECONDS)


def _writes(proposed: list[object]) -> dict[bytes, list[tuple[str, DirEntry]]]:
    """The operations on each key in commands that are not applied yet."""
    by_key: dict[bytes, list[tuple[str, DirEntry]]] = {}
    for record in proposed:
        for op, written in _operations(record):
            by_key.setdefault(written.key, []).append((op, written))
    return by_key


def _operations(record: object) -> list[tuple[str, DirEntry]]:
    """The operations on keys in a command."""
    if isinstance(record, KVSRequest):
        return [(record.op, record.dir_ent)]
    if isinstance(record, TxnRequest):
        return [(op.kv.verb, op.kv.dir_ent) for op in record.ops or () if op.kv is not None]
    return []


def _may_renew(entry: DirEntry, op: str, written: DirEntry) -> bool:
    """
    Return whether a write may change a key's time of expiry while keeping its index. Other writes are no danger to the
    deletion: they change the index, or fail.
    """
    if op not in ("set", "cas") and not (op == "lock" and written.session == entry.session):
        return False
    return (written.value or b"") == (entry.value or b"") and written.flags == entry.flags
