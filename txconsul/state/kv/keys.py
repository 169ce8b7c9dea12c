"""
The key-value store.

Indexes: an index is a position in the Raft log, and the argument C{index} of a write is that of its log entry. A read
reports the index at which its data last changed, and a blocking query (a long poll) waits for a higher one. A
I{tombstone} records the index at which a key was deleted. An entry has its own index. A prefix has the highest index of
its entries and of the tombstones below it, so writes elsewhere do not change it. Only a prefix with neither has the
index of the whole store. A write that changes nothing keeps the index and wakes no blocking query.

Locks: a client locks a key with its I{session}. An entry's C{session} is the holder's ID, and its C{lock_index} counts
how often the lock was acquired.

Expiry: a write sets or removes the time at which the leader deletes the key. That alone does not change the index,
because Consul's servers, which do not know this time, must compute the same indexes from the same log.

Difference from Consul: the deletion of a tree (all keys with a prefix) creates one tombstone, which also counts for
prefixes within the tree. In Consul it does not: there their index decreases, and blocking queries for them do not
return. (A tombstone does not record whether it is for a tree, so the deletion of one key also counts for prefixes that
start with this key.)

Source: Consul's documentation of the KV store, of blocking queries and of sessions.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.basics.steps import Steps
from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.records.kv.keys import DirEntry
from txconsul.state.db.sorted_rows import Range, after
from txconsul.state.kv.empty_prefix_watches import common_prefix_length

if TYPE_CHECKING:
    from txconsul.state.schema.tables import Tables

# Defined here, because inside the class C{list} is a method.
Entries = list[DirEntry] | Range[DirEntry]
Keys = list[bytes]

#: Up to this many rows are returned as a list; more are read lazily.
LIST_ROWS_MAX = 500
#: The most bytes of replaced or deleted values that a long list may keep in memory while it is read.
REPLACED_BYTES_MAX = 256 << 20
#: A request can set the lock index. After the highest number that a snapshot can store, it starts again, as in Consul.
_LOCK_INDEX_MAX = 2**64 - 1


class KeyNames:
    """
    The names of many keys, computed lazily.

    @param entries: the entries whose keys are listed.
    @param length: the length of the prefix that the keys share.
    @param separator: names are cut after its first occurrence after the prefix; empty for whole names.
    @ivar _count: the number of names; -1 until they are counted. Cut names must be counted, since equal ones are
        merged.
    """

    __slots__ = ("_count", "_length", "_separator", "entries")

    def __init__(self, entries: Range[DirEntry], length: int, separator: bytes) -> None:
        self.entries = entries
        self._length = length
        self._separator = separator
        self._count = -1 if separator else len(entries)

    def count_in_steps(self) -> Steps[None]:
        """
        Count the names for C{len}, unless their number is known. This generator yields after every few hundred names,
        so that the caller can let other work run.
        """
        count = 0
        if self._count < 0:
            for _ in self:
                count += 1
                if count % LIST_ROWS_MAX == 0:
                    yield
            self._count = count

    def __len__(self) -> int:
        """Return the number of names. With a separator, that is known only after L{count_in_steps} has run."""
        return self._count

    def __bool__(self) -> bool:
        return bool(self.entries)

    def __iter__(self) -> Iterator[bytes]:
        """Iterate over the names in sorted order. With a separator, they are cut, and each is returned once."""
        return self.entries.folders(self._length, self._separator) if self._separator else self.entries.keys()


def cut(names: Iterable[bytes], length: int, separator: bytes) -> dict[bytes, None]:
    """
    Return the names, each cut after the first C{separator} that follows its first C{length} bytes. A name without one
    stays whole. The results are the keys of a dict, which keeps their order and removes duplicates.
    """
    places = [(name, name.find(separator, length)) for name in names]
    return dict.fromkeys([name if at < 0 else name[: at + len(separator)] for name, at in places])


class KVStore:
    """
    Reads and writes keys.

    @ivar _tables: the tables of the state. C{kv} has the entries by key, C{tombstones} the index of each deletion by
        key, and C{indexes} the index of each table's last change. A table's C{ordered} has its rows sorted by key.
        Tombstones with an index of at most C{reaped} have expired.
    @ivar _find: returns the entry of a key, or None.
    """

    __slots__ = ("_find", "_tables")

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._find = tables.kv.get

    # ---- reading ----

    @property
    def index(self) -> int:
        """The index of the whole key-value store; never 0."""
        return self._tables.index("kvs", "tombstones") or 1

    def get(self, key: bytes) -> tuple[int, DirEntry | None]:
        """
        Return the entry of one key, and the index for blocking queries.

        @return: C{(index, entry)}: the entry's own index, or the store's if there is none.
        """
        entry = self._find(key)
        if entry is None:
            return self.index, None
        return entry.modify_index, entry

    @property
    def is_settled(self) -> bool:
        """
        Whether the index of any prefix can be read without long work.

        The sorted rows are kept in blocks, each of which caches its highest index. A write can invalidate that value,
        and L{settle_in_steps} computes it again.
        """
        return self._tables.kv.ordered.is_settled and self._tables.tombstones.ordered.is_settled

    def settle_in_steps(self) -> Steps[None]:
        """
        Prepare the tables so that the index of any prefix can be read quickly. This generator yields often.

        The sorted rows are kept in blocks, each of which caches its highest index. This recomputes the cached values
        that writes have invalidated.
        """
        yield from self._tables.kv.ordered.settle_in_steps()
        yield from self._tables.tombstones.ordered.settle_in_steps()

    def list(self, prefix: bytes) -> tuple[int, Entries]:
        """
        Return all entries whose keys start with a prefix, sorted by key.

        @return: C{(index, entries)}. Many entries are returned as a lazy L{Range}, which later writes do not change.
        """
        entries = self._range(prefix)
        return self._index(prefix, entries), entries.rows() if len(entries) <= LIST_ROWS_MAX else entries

    def keys(self, prefix: bytes, separator: bytes = b"") -> tuple[int, Keys | KeyNames]:
        """
        Return the sorted names of all keys with a prefix. Each name is cut after the first C{separator} that follows
        the prefix, as in a listing of directories.

        @return: C{(index of the prefix, names)}. Many names are returned as a lazy L{KeyNames}, and not as a list.
        """
        entries = self._range(prefix)
        if len(entries) <= LIST_ROWS_MAX:
            whole = entries.names()
            return self._index(prefix, entries), [*cut(whole, len(prefix), separator)] if separator else whole
        # Cutting can merge many keys into few names. So compute the first names, and return a list if those are all.
        names = KeyNames(entries, len(prefix), separator)
        first_names = [*islice(names, LIST_ROWS_MAX + 1)]
        return self._index(prefix, entries), first_names if len(first_names) <= LIST_ROWS_MAX else names

    def under(self, prefix: bytes) -> tuple[int, Range[DirEntry]]:
        """
        Return the index of a prefix and its entries, without copying them. Use the entries at once: a later write may
        change them.
        """
        entries = self.between(prefix, after(prefix))  # up to the first key that sorts after all with the prefix
        return self._index(prefix, entries), entries

    def between(self, lowest: bytes, above: bytes | None) -> Range[DirEntry]:
        """
        Return the entries from the key C{lowest} up to, but not including, C{above} (None for no limit). They are not
        copied, so use them at once: a later write may change them.
        """
        return self._tables.kv.ordered.between(lowest, above, keep=False)

    def count(self, spans: Iterable[tuple[bytes, bytes | None]]) -> int:
        """The number of keys in some ranges, each from one key up to, but not including, another one."""
        return self._tables.kv.ordered.count(spans)

    def held_by(self, session_id: str) -> Keys:
        """The keys locked by a session, sorted."""
        return self._tables.kv_by_session.keys(session_id.lower())

    def _range(self, prefix: bytes) -> Range[DirEntry]:
        """
        Return the entries with a prefix as they are now. Later writes do not change the result, so it keeps replaced
        values in memory. Reading it fails once those exceed L{REPLACED_BYTES_MAX}.
        """
        entries = self._tables.kv.ordered.range(prefix)
        entries.bytes_replaced_max = REPLACED_BYTES_MAX
        return entries

    def _index(self, prefix: bytes, entries: Range[DirEntry]) -> int:
        """
        Return the index that a read of a prefix reports: the highest index of the keys and tombstones with that prefix
        or, if there are none, the index of the whole store.

        A tombstone records the index of a deletion, so that deleting a key raises the index of its prefixes. The
        tombstone of a shorter key counts too, because it may stand for a deleted tree that contained the prefix.
        Tombstones up to the index C{reaped} have expired, and do not count. A range's C{newest()} is the highest index
        of its rows, or 0.

        @param entries: the entries with this prefix.
        """
        if not prefix:  # the empty prefix is the whole store
            return self.index
        tombstones = self._tables.tombstones
        if not tombstones:
            return entries.newest() or self.index
        newest_tombstone, reaped = tombstones.ordered.range(prefix).newest(), self._tables.reaped
        if not entries and newest_tombstone <= reaped:  # the prefix has no key, and no tombstone that counts
            return self.index
        deleted_at = max(newest_tombstone, self._newest_tombstone_of_shorter_key(prefix))
        return max(entries.newest(), deleted_at if deleted_at > reaped else 0)

    def _newest_tombstone_of_shorter_key(self, prefix: bytes) -> int:
        """
        Return the highest index of a tombstone whose key is a proper prefix of C{prefix}, or 0. Such a tombstone may
        stand for a deleted tree that contained C{prefix}.

        Looking up C{prefix[:length]} for every length would take quadratic time. So each round finds the first
        tombstone that sorts at or after C{prefix[:length]}. If its key shares its first n bytes with C{prefix}, no
        other tombstone can be a prefix of C{length} to n bytes, since that one would have sorted earlier. So the next
        round tries the length n + 1.
        """
        tombstones, newest, length = self._tables.tombstones, 0, 0
        while (key := tombstones.ordered.next(prefix[:length])) is not None and key < prefix:
            if prefix.startswith(key):
                newest = max(newest, tombstones.get(key) or 0)
            length += common_prefix_length(prefix[length:], key[length:]) + 1
        return newest

    # ---- writing ----

    def set(self, index: int, entry: DirEntry, *, update_session: bool = False) -> DirEntry:
        """
        Create or replace an entry, with its flags, value, time of expiry and lock index.

        @param index: the Raft index of the write.
        @param update_session: whether to store C{entry.session} too. Otherwise the key keeps the session that has
            locked it.
        @return: the stored entry; with its old index if nothing changed.
        """
        key = entry.key
        existing = self._find(key)
        if existing is None:
            created = index
            session = entry.session if update_session else ""
        else:
            created = existing.create_index
            session = entry.session if update_session else existing.session
            if (
                (existing.value or b"") == (entry.value or b"")
                and existing.flags == entry.flags
                and existing.session == session
                and existing.lock_index == entry.lock_index
            ):
                # A new time of expiry is stored, but does not count as a change: the indexes stay.
                if existing.expires_at != entry.expires_at:
                    existing = replace(existing, expires_at=entry.expires_at)
                    self._tables.kv.put(key, existing)
                return existing
        entry = DirEntry(
            create_index=created,
            flags=entry.flags,
            key=key,
            lock_index=entry.lock_index,
            modify_index=index,
            session=session,
            value=entry.value or None,
            expires_at=entry.expires_at,
        )
        tables = self._tables
        tables.kv.put(key, entry)
        tables.indexes.put("kvs", index)
        return entry

    def cas(self, index: int, entry: DirEntry) -> DirEntry | None:
        """
        Write an entry by check-and-set: only if C{entry.modify_index} equals the stored entry's, or is 0 and the key
        does not exist.

        @return: the stored entry, or None if the comparison failed.
        """
        existing = self._find(entry.key)
        # 0 means "only create", so it never matches an existing key, even one whose stored index is 0.
        if entry.modify_index != (0 if existing is None else existing.modify_index) or (
            existing is not None and entry.modify_index == 0
        ):
            return None
        return self.set(index, entry)

    def lock(self, index: int, entry: DirEntry) -> DirEntry | None:
        """
        Write an entry and acquire its lock for C{entry.session}.

        @return: the stored entry, or None if another session has the lock.
        @raise InvalidRequest: the session is missing or does not exist.
        """
        holder = entry.session
        if not holder:
            raise InvalidRequest("missing session")
        if holder.lower() not in self._tables.sessions.rows:  # that table's keys are the IDs in lower case
            raise InvalidRequest(f"invalid session {quote(holder)}")
        existing = self._find(entry.key)
        # The lock index rises only when the lock gets a new holder, and wraps around at its limit.
        if existing is None:
            lock_index = 1
        elif existing.session == holder:
            lock_index = existing.lock_index
        elif existing.session:
            return None
        else:
            lock_index = 0 if existing.lock_index == _LOCK_INDEX_MAX else existing.lock_index + 1
        return self.set(index, replace(entry, lock_index=lock_index, session=holder), update_session=True)

    def unlock(self, index: int, entry: DirEntry) -> DirEntry | None:
        """
        Write an entry and release its lock.

        @return: the stored entry, or None if C{entry.session} does not have the lock.
        @raise InvalidRequest: the session is missing.
        """
        if not entry.session:
            raise InvalidRequest("missing session")
        existing = self._find(entry.key)
        if existing is None or existing.session != entry.session:
            return None
        return self.set(index, replace(entry, lock_index=existing.lock_index, session=""), update_session=True)

    def release(self, index: int, keys: Keys) -> None:
        """
        Release the locks on keys, whichever session holds them. One session may hold thousands, so this writes the rows
        directly instead of calling L{set}. An empty value is stored as None, as in every write.
        """
        find, put = self._find, self._tables.kv.put
        for key in keys:
            existing = find(key)
            assert existing is not None
            put(key, replace(existing, session="", modify_index=index, value=existing.value or None))
        if keys:
            self._tables.indexes.put("kvs", index)

    def delete(self, index: int, key: bytes) -> None:
        """
        Delete one key, if it exists. A tombstone records the deletion's index, so that the index of the key's prefixes
        rises and their blocking queries return.
        """
        if self._find(key) is not None:
            tables = self._tables
            tables.tombstones.put(key, index)
            tables.indexes.put("tombstones", index)
            tables.kv.remove(key)
            tables.indexes.put("kvs", index)

    def delete_cas(self, index: int, compared: int, key: bytes) -> bool:
        """
        Delete one key by check-and-set: only if its C{modify_index} equals C{compared}.

        @return: False if the comparison failed. True if the key was deleted, or did not exist.
        """
        existing = self._find(key)
        if existing is None:
            return True
        if existing.modify_index != compared:
            return False
        self.delete(index, key)
        return True

    def delete_tree(self, index: int, prefix: bytes) -> None:
        """Delete all keys with a prefix. One tombstone for the prefix represents them."""
        tables = self._tables
        if not tables.kv.remove_prefix(prefix):  # no key had the prefix, so nothing has changed
            return
        if prefix:
            tables.tombstones.put(prefix, index)
            tables.indexes.put("tombstones", index)
        else:
            # The whole store was deleted. Consul cannot load a snapshot that has a tombstone with an empty key, so
            # remove all tombstones instead. Every prefix then reports the store's index, which is raised next.
            tables.tombstones.remove_prefix(b"")
        tables.indexes.put("kvs", index)

    def reap(self, up_to: int) -> None:
        """
        Expire the tombstones with an index of at most C{up_to}. They stop counting for the indexes of prefixes at once,
        and are removed from memory later, in steps.
        """
        tables = self._tables
        # Go no further than the newest tombstone. A higher limit would also expire the tombstones of future deletions.
        up_to = min(up_to, tables.index("tombstones"))
        if up_to > tables.reaped:
            tables.reaped = up_to
            # The generators in leftovers are run later, in the background.
            tables.tombstones.leftovers.append(self._remove_tombstones_in_steps(up_to))

    def _remove_tombstones_in_steps(self, up_to: int) -> Steps[None]:
        """
        Remove the tombstones with an index of at most C{up_to} from memory, and yield after each part of the table.
        """
        tombstones = self._tables.tombstones
        for keys, indexes in tombstones.ordered.range().parts():
            for key in [key for key, index in zip(keys, indexes, strict=True) if index <= up_to]:
                # The range shows the table as it was before the first step. Skip a tombstone that is gone by now, or
                # that has a newer index because its key was deleted again.
                if (tombstones.get(key) or up_to + 1) <= up_to:
                    tombstones.drop(key)
            yield
