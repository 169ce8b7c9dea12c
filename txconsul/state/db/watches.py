"""
Watches: callbacks for changes of exactly what a query depends on.

A I{watch key} names a piece of the state. It is a tuple C{(kind, name)}, created by the functions here. A write that
changes the piece I{touches} its watch key, which calls the watches of that key. Each callback is called at most once.

Keys of the KV (key-value) store can be watched one by one or by prefix. Prefix watches are grouped by the length of the
prefix, and a write looks up its key at each length. So its cost depends on the number of lengths, not of watches.
"""

from __future__ import annotations

import typing
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator
from itertools import batched, islice
from operator import itemgetter

from msgspec import Struct

from txconsul.basics.steps import Steps

Key = tuple[str, Hashable]

#: Touched when a policy or role to which a token or role links is created, renamed or deleted.
LINKED_NAMES: Key = ("acl", "linked-names")
#: Touched by each change of a token that is not local.
GLOBAL_TOKENS: Key = ("acl", "global-tokens")

_IMPORTED = "imported"
_KV = "kv"
_PREFIX = "kv-prefix"
_TREE = "kv-tree"
_kind_of = itemgetter(0)


class DeletedKeys(typing.Protocol):
    """Many keys of the KV store that were deleted together."""

    def __contains__(self, key: bytes) -> bool:
        """Return whether a key is one of the deleted keys."""

    def has(self, prefix: bytes) -> bool:
        """Whether any of the deleted keys has this prefix."""


def acl_token_key(accessor: str) -> Key:
    """Return the watch key of one ACL token, by its public identifier (the accessor ID), spelled as it is stored."""
    return ("acl-token", accessor)


def peer_key(peer: str, key: Key) -> Key:
    """
    Return the watch key for data that is imported from a peer, which is another cluster.

    @param peer: the peer's name in lower case.
    @param key: the watch key that the same data would have in the local catalog.
    """
    return (_IMPORTED, (peer, key))


def keys_of_peer(peer: str, keys: Iterable[Key]) -> list[Key]:
    """
    Return those of C{keys} that are for data imported from one peer (another cluster), with the wrapping of L{peer_key}
    removed. A wrapped key is C{("imported", (peer, inner key))}.
    """
    return [key[1][1] for key in keys if key[0] == _IMPORTED and key[1][0] == peer]  # type: ignore[index]


def kv_key(key: bytes) -> Key:
    """The watch key of one key of the KV store."""
    return (_KV, key)


def kv_prefix(prefix: bytes) -> Key:
    """The watch key of all keys of the KV store with a prefix."""
    return (_PREFIX, prefix)


def kv_tree(deleted: DeletedKeys) -> Key:
    """
    Return the watch key for the deletion of a large tree, which is all KV keys with a prefix.

    A write that deletes at least C{TREE_KEYS_MIN} keys (see C{state/schema/tables.py}) touches this one watch key
    instead of one for each deleted key. No query registers for it. When it is touched, L{Watches} compares every
    watched KV key and prefix with C{deleted}, and calls the watches that match.
    """
    return (_TREE, deleted)  # type: ignore[return-value]


def table(name: str) -> Key:
    """The watch key of a whole table: C{nodes}, C{services}, C{checks}, C{sessions}, C{kvs}, C{coordinates}, ..."""
    return ("table", name)


def metadata(key: str) -> Key:
    """
    Return the watch key of an entry of the system metadata, the servers' internal table of keys and values. If C{key}
    has at most three slashes, changes of the entries whose keys begin with C{key} and a slash touch it too.
    """
    return ("metadata", key)


def metadata_keys(key: str) -> list[Key]:
    """
    Return the watch keys that a change of an entry of the system metadata (the servers' internal table) touches.

    For C{a/b/c}, these are the watch keys of C{a}, C{a/b} and C{a/b/c}, so that one watch can cover a group of entries.
    Groups are at most four levels deep: a longer key touches its first four levels and itself.
    """
    parts = key.split("/", 4)
    return [metadata("/".join(parts[: count + 1])) for count in range(len(parts))]


def config_entry(kind: str, name: str) -> Key:
    """Return the watch key of one config entry, a stored piece of the service mesh's configuration."""
    return ("config-entry", (kind.lower(), name.lower()))


def instances_of_kind(kind: str) -> Key:
    """
    Return the watch key of all service instances of one kind, such as C{mesh-gateway} or C{connect-proxy}. It also
    covers their nodes and their checks.
    """
    return ("kind", kind)


def service_names() -> Key:
    """The watch key of the lists of service names: touched when an instance is added or removed."""
    return ("names", "services")


def virtual_ip(name: str, peer: str = "") -> Key:
    """
    Return the watch key of a service's virtual IP, the address that stands for the service in the mesh.

    @param peer: the cluster from which the service is imported; empty for a local service.
    """
    return ("virtual-ip", (peer.lower(), name.lower()))


def check(node: str, check_id: str) -> Key:
    """The watch key of one check."""
    return ("check", (node.lower(), check_id.lower()))


def prepared_query(key: str) -> Key:
    """Return the watch key of one prepared query (a stored search for a service), by its key in the table."""
    return ("query", key)


def _key_factory(kind: str) -> Callable[[str], Key]:
    """Return a function that makes the watch key of this kind for a name. The name's letter case does not matter."""
    return lambda name: (kind, name.lower())


#: All config entries of a kind.
config_entries = _key_factory("config-entries")
#: A node, its services and its checks.
node = _key_factory("node")
#: The instances of a service, their nodes and their checks.
service = _key_factory("service")
#: The instances through which a service is reachable in the mesh, their nodes and their checks.
mesh = _key_factory("mesh")
#: The network coordinates of a node.
coordinate = _key_factory("coordinate")
#: The sessions of a node.
node_sessions = _key_factory("node-sessions")
#: One session.
session = _key_factory("session")

# Narrower keys, for one kind of response each. The indexes of these responses cover more, so a check at the wrong
# moment would see a higher index without a change.

#: The instances of a service and their nodes.
instances = _key_factory("instances")
#: The instances through which a service is reachable in the mesh, and their nodes.
mesh_instances = _key_factory("mesh-instances")
#: A node and its services.
node_services = _key_factory("node-services")
#: The checks of a node and of its services.
node_checks = _key_factory("node-checks")
#: The checks of a service's instances.
service_checks = _key_factory("service-checks")
#: The checks with one status.
checks_in_state = _key_factory("status")

#: How many callbacks are called at once. Each runs a query again, which takes about 50 us.
WOKEN_AT_ONCE = 50


class Wait(Struct, eq=False):
    """
    A watch, to be kept for L{Watches.cancel}.

    @ivar keys: the watched keys; empty once the watch was called or cancelled.
    """

    keys: tuple[Key, ...]
    callback: Callable[[], object]


#: One watch, or several in order. Most keys have one, which then needs no container.
_Waiters = Wait | dict[Wait, None]


class Watches:
    """
    All watches of one store.

    A watch is I{due} when a write has touched one of its keys. It is then unregistered, and its callback is called.

    @ivar _by_key: the watches of each watch key, except those of prefixes.
    @ivar _by_prefix: the watches of KV prefixes, by the prefix's length and then by the prefix.
    """

    __slots__ = ("_by_key", "_by_prefix")

    def __init__(self) -> None:
        self._by_key: dict[Key, _Waiters] = {}
        self._by_prefix: dict[int, dict[bytes, _Waiters]] = {}

    def wait(self, keys: Iterable[Key], callback: Callable[[], object]) -> Wait:
        """
        Call C{callback} once, after the next write that changes what one of the watch keys stands for ("touches" it).

        @param callback: called in the turn of the write. It may add a new watch. It must not raise, because the
            exception would reach the writer.
        @return: the watch, for L{cancel}.
        """
        wait = Wait(tuple(keys), callback)
        for key in wait.keys:
            watches, name = self._place(key)  # _by_key or a dictionary in _by_prefix, and the key to use in it
            present = watches.get(name)
            if present is None:
                watches[name] = wait
            elif type(present) is dict:
                present[wait] = None
            elif present is not wait:  # a second watch, and not the same one with a repeated key
                watches[name] = {present: None, wait: None}  # type: ignore[dict-item]
        return wait

    def cancel(self, wait: Wait) -> None:
        """Cancel a watch. This has no effect if it has already been called or cancelled."""
        # Unregistering is not enough: the watch may already be in a list of watches that are about to be called.
        wait.callback = _do_nothing
        self._unregister(wait)

    def _unregister(self, wait: Wait) -> None:
        """
        Unregister a watch from all its keys, and empty C{wait.keys} to mark it as ended. A prefix length without
        watches is removed, since each write to the KV store looks up every length.
        """
        for key in wait.keys:
            kind, name = key
            if kind == _PREFIX:
                prefixes = self._by_prefix.get(len(name))  # type: ignore[arg-type]
                if prefixes is not None:
                    _remove_watch(prefixes, name, wait)
                    if not prefixes:
                        del self._by_prefix[len(name)]  # type: ignore[arg-type]
            else:
                _remove_watch(self._by_key, key, wait)
        wait.keys = ()

    def wake(self, touched: set[Key]) -> None:
        """Call the watches of the keys that a write has touched, and the watches of prefixes of the touched KV keys."""
        if due := self._due_watches(touched):
            self._unregister_and_call(due)

    def wake_in_steps(self, touched: set[Key]) -> Steps[None] | None:
        """
        Call the watches of the keys that a write has touched, but no more than L{WOKEN_AT_ONCE} of them now, so that
        thousands of watches do not block the reactor.

        @return: a generator, which the caller must run later to call the remaining watches; or None if none remain.
        """
        due = self._due_watches(touched)
        if not due:
            return None
        if len(due) <= WOKEN_AT_ONCE:
            self._unregister_and_call(due)
            return None
        remaining = iter(due)
        self._unregister_and_call([*islice(remaining, WOKEN_AT_ONCE)])
        return self._call_in_steps(remaining)

    def _due_watches(self, touched: set[Key]) -> dict[Wait, None]:
        """
        Return the watches that the touched keys trigger, as an ordered set: those of the keys themselves, of prefixes
        of touched KV keys, and of anything in a deleted tree.

        A tree is all KV keys with a prefix. The deletion of a large one touches a single watch key of the kind
        C{_TREE}, whose name is the collection of the deleted keys.
        """
        due: dict[Wait, None] = {}
        by_key, by_prefix = self._by_key, self._by_prefix
        if not by_key and not by_prefix:
            return due
        for key in by_key.keys() & touched:
            _add_watches(due, by_key[key])
        # The loop below is needed only if prefixes are watched, or a tree was deleted.
        if not by_prefix and _TREE not in map(_kind_of, touched):
            return due
        for kind, name in touched:
            if kind == _TREE:
                self._add_tree_watches(due, name)  # type: ignore[arg-type]
            elif kind == _KV and by_prefix:
                for length, prefixes in by_prefix.items():
                    if length <= len(name) and (waiters := prefixes.get(name[:length])) is not None:  # type: ignore[arg-type, index]
                        _add_watches(due, waiters)
        return due

    def _add_tree_watches(self, due: dict[Wait, None], deleted: DeletedKeys) -> None:
        """
        Add to the ordered set C{due} the watches that the deletion of a tree (all KV keys with a prefix) triggers:
        those of a deleted key, and those of a prefix with which a deleted key starts.
        """
        for (kind, name), waiters in self._by_key.items():
            if kind == _KV and name in deleted:  # type: ignore[operator]
                _add_watches(due, waiters)
        for prefixes in self._by_prefix.values():
            for prefix, waiters in prefixes.items():
                if deleted.has(prefix):
                    _add_watches(due, waiters)

    def wake_all(self) -> None:
        """Call all watches, because the whole state was replaced or the agent stops."""
        self._unregister_and_call(self._all_watches())

    def wake_all_in_steps(self) -> Steps[None]:
        """Return a generator that calls the watches that are registered now, a few in each step."""
        return self._call_in_steps(iter(self._all_watches()))

    def _call_in_steps(self, due: Iterator[Wait]) -> Steps[None]:
        """
        Call watches in groups, and yield after each group. Skip those that were called or cancelled in the meantime,
        which have no keys any more.
        """
        for some in batched(due, WOKEN_AT_ONCE, strict=False):
            self._unregister_and_call([wait for wait in some if wait.keys])
            yield

    def __bool__(self) -> bool:
        return bool(self._by_key or self._by_prefix)

    def __len__(self) -> int:
        return len(self._all_watches())

    def _all_watches(self) -> dict[Wait, None]:
        """Return all registered watches, as an ordered set."""
        due: dict[Wait, None] = {}
        for waiters in self._by_key.values():
            _add_watches(due, waiters)
        for prefixes in self._by_prefix.values():
            for waiters in prefixes.values():
                _add_watches(due, waiters)
        return due

    def _unregister_and_call(self, due: Collection[Wait]) -> None:
        """
        Unregister the given watches, and then call their callbacks. All are unregistered before the first callback
        runs, so nothing that a callback does can trigger one of them a second time.
        """
        for wait in due:
            self._unregister(wait)
        for wait in due:
            wait.callback()

    def _place(self, key: Key) -> tuple[dict[object, _Waiters], object]:
        """
        Return C{(dictionary, name)} such that C{dictionary[name]} is where the watches of a watch key are stored. The
        dictionary for a prefix's length is created if it is missing.
        """
        kind, name = key
        if kind == _PREFIX:
            return self._by_prefix.setdefault(len(name), {}), name  # type: ignore[arg-type, return-value]
        return self._by_key, key  # type: ignore[return-value]


def _do_nothing() -> None:
    """Replaces the callback of a cancelled watch."""


def _remove_watch(places: dict, name: object, wait: Wait) -> None:  # type: ignore[type-arg]
    """
    Remove a watch from C{places[name]}, which is a single watch or a dictionary of several. Delete that item if no
    other watch remains in it.
    """
    present = places.get(name)
    if present is wait:
        del places[name]
    elif type(present) is dict and wait in present:
        del present[wait]
        if not present:
            del places[name]


def _add_watches(due: dict[Wait, None], waiters: _Waiters) -> None:
    """Add the watches of one key, which are a single watch or a dictionary of several, to the ordered set C{due}."""
    if type(waiters) is dict:
        due.update(waiters)
    else:
        due[waiters] = None  # type: ignore[index]
