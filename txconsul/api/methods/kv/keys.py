"""
The methods C{KVS.*}, which read and write the key-value store.

A function with C{@read} returns C{(index, value)}. The index is the position in the Raft log at which the value last
changed. The decorator's lambda returns the I{watch keys}, which name the data whose change wakes a blocking query (a
long poll). A long read is a generator that works I{in steps}: at each C{yield}, the reactor may do other work.

A function with C{@write} runs on the leader, and changes nothing itself. It checks the request, and returns the
I{command} for the Raft log, or C{NoCommit(reply)} if there is nothing to write. A request's C{op}, also called its
I{verb}, names the operation, and C{dir_ent} is the key's entry. The C{authorizer} has the permissions of the caller's
token, and C{leader} has the leader's clock and its state outside the log. The decorator's C{after} turns the result of
the applied command into the reply, and C{refusal} is the start of the error message if the state refuses the command.

Source: Consul's documentation of the KV HTTP API.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from operator import attrgetter
from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.api.methods.mixed_servers import check_deleted_prefix
from txconsul.api.methods.unapplied_writes import may_begin_lock_delay
from txconsul.basics.caching.entry import CachedType
from txconsul.basics.steps import Steps
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import NoCommit, Rows, read, write
from txconsul.errors import BadRequest, InvalidRequest, NotYetUpgraded, Unavailable
from txconsul.language.duration import MILLISECOND
from txconsul.language.go.quote import quote
from txconsul.records.command import Command
from txconsul.records.kv.keys import (
    DirEntry,
    ExpiringWriteRequest,
    KeepExpiryRequest,
    KeyListRequest,
    KeyRequest,
    KVSRequest,
    TombstoneRequest,
)
from txconsul.state.db.watches import Key, kv_key, kv_prefix
from txconsul.state.kv.empty_prefix_watches import common_prefix_length, extra_watch_keys
from txconsul.state.kv.keys import Entries, KeyNames, cut

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.state.store import Store


_KEY = attrgetter("key")
#: Verbs that change a key, here and in transactions.
WRITE_VERBS = frozenset({"set", "delete", "delete-cas", "delete-tree", "cas", "lock", "unlock"})
#: Verbs that write the key.
STORING_VERBS = frozenset({"set", "cas", "lock"})
#: Verbs that set or remove its time of expiry.
_WITH_EXPIRY = STORING_VERBS | {"unlock"}
#: Verbs that only transactions have.
_READ_VERBS = frozenset({"get", "get-tree", "get-or-empty"})
_CHECK_VERBS = frozenset({"check-index", "check-session", "check-not-exists"})
#: Consul's servers would keep expired keys.
EXPIRY_CONDITION = "Keys can expire only while all servers of the datacenter run txconsul"
#: Only reads with C{?kept} use the agent cache.
_KEPT = CachedType("kept-keys")


@read(
    "KVS.Get", KeyRequest, lambda request: (kv_key(request.key),), absent=lambda entry: entry is None, cached_as=_KEPT
)
def get(store: Store, request: KeyRequest, authorizer: Authorizer) -> tuple[int, DirEntry | None]:
    """Return the index and the entry of one key. The entry is None if the key does not exist."""
    authorizer.require("read", "key", request.key)
    return store.kv.get(request.key)


def empty_prefix_keys(store: Store, prefix: bytes) -> Iterable[Key]:
    """
    Return the additional watch keys that a query for a prefix needs while no key has that prefix; otherwise none.

    Consul stores keys in a radix tree, and such a query watches the last node on the way to the prefix. So it also
    wakes for writes to keys that share only the beginning of the prefix. Clients rely on that.
    """
    return extra_watch_keys(store.tables.kv.ordered, prefix)


@read(
    "KVS.List",
    KeyRequest,
    lambda request: (kv_prefix(request.key),),
    watch_state=lambda store, request: empty_prefix_keys(store, request.key),
    reply=Rows("Entries", DirEntry),
    cached_as=_KEPT,
    fails_unchecked=True,
)
def list_(store: Store, request: KeyRequest, authorizer: Authorizer) -> long_reads.Rows[Entries]:
    """
    Return the index and the entries of all keys under a prefix that the token may read. This is a generator, so that a
    long read can run in steps.
    """
    authorizer.require_key_list(request.key)  # does nothing unless acl.enable_key_list_policy is set
    # The prefix's index is found from blocks of rows, each of which caches its highest index. The store is "settled" if
    # no write has invalidated such a cache. Otherwise recompute them in steps, so that the read below is quick.
    if not store.kv.is_settled:
        yield from store.kv.settle_in_steps()
    index, entries = store.kv.list(request.key)
    # If the token may read everything under the prefix, no key needs a check of its own.
    if authorizer.reads_keys(request.key):
        return index, entries
    return index, (yield from _readable(authorizer, entries, _KEY))


@read(
    "KVS.ListKeys",
    KeyListRequest,
    lambda request: (kv_prefix(request.prefix),),
    watch_state=lambda store, request: empty_prefix_keys(store, request.prefix),
    fails_unchecked=True,
)
def list_keys(store: Store, request: KeyListRequest, authorizer: Authorizer) -> long_reads.Rows[list[bytes] | KeyNames]:
    """
    Return the index and the names of the keys under a prefix that the token may read. If the request has a separator,
    each name is cut after the first separator that follows the prefix, as in a listing of directories.

    Permissions apply to whole names. So if the token may not read all of these keys, the names are checked first, and
    cut afterwards.
    """
    authorizer.require_key_list(request.prefix)  # does nothing unless acl.enable_key_list_policy is set
    # The prefix's index is found from blocks of rows, each of which caches its highest index. The store is "settled" if
    # no write has invalidated such a cache. Otherwise recompute them in steps, so that the read below is quick.
    if not store.kv.is_settled:
        yield from store.kv.settle_in_steps()
    if authorizer.reads_keys(request.prefix):  # the token may read every key under the prefix
        index, keys = store.kv.keys(request.prefix, request.seperator)  # the field has Consul's spelling
        if isinstance(keys, KeyNames):
            # A long list of names is a lazy KeyNames, whose len() is valid only after the names were counted.
            yield from keys.count_in_steps()
        return index, keys
    index, keys = store.kv.keys(request.prefix)
    names = yield from _readable(authorizer, keys, key_of=bytes)  # each row is its own key
    if request.seperator:
        names = yield from _cut_at_separator(names, len(request.prefix), request.seperator)
    return index, names


def _readable[R](authorizer: Authorizer, rows: Iterable[R], key_of: Callable[[R], bytes]) -> Steps[list[R]]:
    """
    Return the rows whose keys the token may read, working in steps.

    Each step checks one batch. The rows are sorted, so all keys of a batch have the prefix that its first and last key
    share. If the token may read that whole prefix, the batch's rows need no checks of their own.

    Only the last batch can be short. Its rows are checked one by one, and no C{yield} follows it, so a short list takes
    a single step.
    """
    readable: list[R] = []
    for batch in long_reads.in_steps(rows):
        first, is_full = key_of(batch[0]), len(batch) == long_reads.STEP_ROWS
        if is_full and authorizer.reads_keys(first[: common_prefix_length(first, key_of(batch[-1]))]):
            readable += batch
        else:
            readable += authorizer.filter_readable(batch, lambda _, row: authorizer.may("read", "key", key_of(row)))
        if is_full:
            yield
    return readable


def _cut_at_separator(names: list[bytes], length: int, separator: bytes) -> Steps[list[bytes]]:
    """
    Return the names cut after the first C{separator} that follows their first C{length} bytes, without duplicates. This
    works in steps.
    """
    unique: dict[bytes, None] = {}
    for batch in long_reads.in_steps(names):
        unique |= cut(batch, length, separator)
        yield
    return [*unique]


def check_verb(store: Store, op: str, entry: DirEntry, authorizer: Authorizer, leader: LeaderContext | None) -> bool:
    """
    Validate and authorize a KV operation before it is proposed, for single writes and for transactions.

    @param leader: None if nothing is written, as in a transaction that only reads.
    @return: False if the operation is a lock that a lock delay forbids, and otherwise True. A I{lock delay} is the time
        after a session's end in which its keys cannot be locked. It is measured by the leader's clock, so it is checked
        here and not when the log is applied.
    @raise InvalidRequest: no key, an unknown verb, or a prefix that Consul's servers would delete differently.
    @raise BadRequest: the key is to be written, and has C{.} or C{..} between its slashes.
    @raise PermissionDenied: the token may not do this.
    """
    if not entry.key and op != "delete-tree":
        raise InvalidRequest("Must provide key")
    if op == "delete-tree":
        authorizer.require("write-prefix", "key", entry.key)
        if leader is not None:
            # While a server runs Consul, refuse a prefix that ends with a zero byte: Consul would delete one more key.
            check_deleted_prefix(leader, entry.key)
    # As in Consul, check-not-exists needs the permission to write, although it changes nothing.
    elif op in WRITE_VERBS or op == "check-not-exists":
        authorizer.require("write", "key", entry.key)
        if op in STORING_VERBS and b"." in entry.key and leader is not None and not leader.disable_kv_key_validation:
            _refuse_dot_segments(entry.key)
    elif op in _CHECK_VERBS:
        authorizer.require("read", "key", entry.key)
    elif op == "get-tree":
        authorizer.require_key_list(entry.key)
    # The remaining reads need no permission here: the transaction leaves out results that the token may not read.
    elif op not in _READ_VERBS:
        raise InvalidRequest(f"unknown KV operation: {op}")
    if op != "lock" or leader is None:
        return True
    # A lock delay may also be about to begin: a write that is proposed, but not applied, may end the holder's session.
    return not (leader.lock_delays.holds(entry.key, leader.now) or may_begin_lock_delay(store, leader, entry))


def has_dot_segments(key: bytes) -> bool:
    """Whether C{.} or C{..} stands between the slashes of a key."""
    return not {b".", b".."}.isdisjoint(key.split(b"/"))


def _refuse_dot_segments(key: bytes) -> None:
    """
    Raise L{BadRequest} if a key has C{.} or C{..} between its slashes. A program that treats keys as paths could take
    C{a/../b} for the key C{b}. Consul refuses to write such keys since 1.22 (CVE-2025-11392). Existing ones can still
    be read and deleted.
    """
    if has_dot_segments(key):
        raise BadRequest(
            f"Invalid key name {quote(key)}: '.' and '..' may not stand between slashes."
            " See disable_kv_key_validation in the agent configuration."
        )


@write("KVS.Apply", KVSRequest, Command.KVS, refusal="raft apply failed", timer="kvs.apply")
def apply(store: Store, request: KVSRequest, authorizer: Authorizer, leader: LeaderContext) -> KVSRequest | NoCommit:
    """
    Validate and authorize a write or deletion of a key, and return the command to commit.

    If a lock delay forbids a lock, nothing is committed, and the reply is false. The request's ACL token is removed
    from the command, so that it is not stored in the Raft log.
    """
    if request.op not in WRITE_VERBS:
        raise InvalidRequest(f"unknown KV operation: {request.op}")
    if not check_verb(store, request.op, request.dir_ent, authorizer, leader):
        return NoCommit(False)
    return request if not request.token else replace(request, token="")


@write(
    "KVS.ApplyExpiring",
    ExpiringWriteRequest,
    Command.KVS,
    after=lambda request, result, leader: result is not False,
    refusal="raft apply failed",
    timer="kvs.apply",
    reply=bool,
)
def apply_expiring(
    store: Store, request: ExpiringWriteRequest, authorizer: Authorizer, leader: LeaderContext
) -> KVSRequest | NoCommit:
    """
    Return the command that writes a key with a time of expiry, at which the leader deletes the key.

    The time is computed here from the request's TTL and the leader's clock, so that all servers store the same. The
    reply is false if a C{cas}, C{lock} or C{unlock} does not succeed, and otherwise true.
    """
    if request.write.op not in _WITH_EXPIRY:
        raise InvalidRequest(f"a KV operation without expiry: {request.write.op}")
    if request.ttl <= 0:
        raise BadRequest("ttl: expected a duration of more than 0, such as 30s")
    prepared = apply(store, request.write, authorizer, leader)  # the checks and the command of an ordinary write
    if isinstance(prepared, NoCommit):  # a lock that is forbidden for now
        return prepared
    _require_expiry_support(leader)
    # The time of day and the TTL are in nanoseconds, and the time of expiry is in milliseconds.
    expires_at = -(-(leader.wall() + request.ttl) // MILLISECOND)  # rounded up: never early
    return replace(prepared, dir_ent=replace(prepared.dir_ent, expires_at=expires_at))


def _require_expiry_support(leader: LeaderContext) -> None:
    """Raise L{NotYetUpgraded} if a server of the datacenter does not support keys that expire."""
    unsupporting = leader.expiry.other_servers()
    if unsupporting:
        raise NotYetUpgraded(f"{EXPIRY_CONDITION}. These run Consul, or an early release: {', '.join(unsupporting)}")


@write(
    "KVS.ApplyKeepingExpiry",
    KeepExpiryRequest,
    Command.KVS,
    after=lambda request, result, leader: result is not False,
    refusal="raft apply failed",
    timer="kvs.apply",
    reply=bool,
)
def apply_keeping_expiry(
    store: Store, request: KeepExpiryRequest, authorizer: Authorizer, leader: LeaderContext
) -> KVSRequest | NoCommit:
    """
    Return the command for a check-and-set whose key is to expire at the same time as another key, C{request.source}.

    With the written key itself as the source, an expiring key can be edited without becoming permanent. A client cannot
    supply the time itself, because its copy may be outdated: a I{renewal}, a write that changes only the time of
    expiry, does not change the key's index, so the check-and-set would not notice it.

    The written key keeps its lock index, the count of how often it was locked. The reply is false if the comparison
    fails, or if the source does not exist.
    """
    if request.write.op != "cas":
        raise BadRequest("ttl_of needs cas")  # ttl_of is the HTTP parameter that names the source
    prepared = apply(store, request.write, authorizer, leader)  # the checks and the command of an ordinary write
    authorizer.require("read", "key", request.source)
    source, existing = store.kv.get(request.source)[1], store.kv.get(request.write.dir_ent.key)[1]
    if source is None or isinstance(prepared, NoCommit):
        return NoCommit(False)
    # The source's time once the proposed renewals are applied: 0 if it never expires, None if not known yet.
    expires_at = leader.expiry.after_renewals(source)
    if expires_at is None:
        raise Unavailable(f"Nothing was written: the time of expiry of {quote(source.key)} is being changed. Try again")
    if expires_at:
        _require_expiry_support(leader)
    entry = replace(prepared.dir_ent, expires_at=expires_at, lock_index=existing.lock_index if existing else 0)
    return replace(prepared, dir_ent=entry)


@write("Tombstone.Reap", TombstoneRequest, Command.TOMBSTONE, timer="leader.reapTombstones")
def reap(store: Store, request: TombstoneRequest, authorizer: Authorizer, leader: LeaderContext) -> TombstoneRequest:
    """
    Return the command that deletes old tombstones, the records of deleted keys.

    Only the leader's background work calls this method: no HTTP route or RPC offers it. A server's own calls have all
    permissions, so the check always passes for them. It could refuse only a call that was made with a client's token.
    """
    authorizer.require("write", "acl")
    return request
