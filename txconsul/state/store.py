"""
The replicated state: its tables, the parts that read and change them, and the watches.

Rule 1: it changes only through committed commands (L{txconsul.state.commands}) or when it is replaced by another store.
Rule 2: no time, I/O or randomness here: equal commands give equal states on all servers.
"""

from __future__ import annotations

import typing
from collections.abc import Callable, Iterable, Iterator

from txconsul.records.txn import TxnOp, TxnResponse
from txconsul.state.acl.auth_methods import ACLLogins
from txconsul.state.acl.policies import ACLPolicies
from txconsul.state.acl.tokens import ACLTokens
from txconsul.state.catalog.check_history import CheckHistory
from txconsul.state.catalog.coordinates import Coordinates
from txconsul.state.catalog.failure_times import FailureTimes
from txconsul.state.catalog.list_cache import Listings
from txconsul.state.catalog.reads import Catalog
from txconsul.state.catalog.registrations import CatalogWriter
from txconsul.state.catalog.virtual_ips import VirtualIPs
from txconsul.state.db.memory_release import clear_in_steps
from txconsul.state.db.watches import Key, Watches, keys_of_peer
from txconsul.state.kv.keys import KVStore
from txconsul.state.kv.sessions import SessionStore
from txconsul.state.mesh.ca import ConnectCA
from txconsul.state.mesh.config_entries import ConfigEntries
from txconsul.state.mesh.intentions import Intentions
from txconsul.state.peerings import Peerings
from txconsul.state.prepared_queries import PreparedQueries
from txconsul.state.schema.tables import Tables
from txconsul.state.txn import transact

#: After a restore, unfinished responses from the old state fail after this many seconds.
FREED_AFTER_SECONDS = 30.0
#: So many deleted peerings keep their empty catalogs. Without its indexes, a blocking query could miss the deletion.
DELETED_PEERS_KEPT = 4


class DerivedCache(typing.Protocol):
    """Data that was made from the state, in so many parts that they cannot all be dropped in one turn."""

    def __len__(self) -> int:
        """The number of parts."""

    def invalidate(self, touched: set[Key] | None) -> list[Iterator[None]]:
        """
        Stop using what depends on these watch keys; everything for None.

        @return: cleanup work, each in steps.
        """


class Store:
    """
    One server's copy of the state. Its parts are replaced when another store is adopted, so look them up for each use.

    @ivar tables: the rows.
    @ivar kv: keys and values.
    @ivar prepared_queries: prepared queries.
    @ivar sessions: sessions.
    @ivar catalog: reads nodes, services and checks.
    @ivar registrations: writes them.
    @ivar virtual_ips: virtual addresses of services in the mesh.
    @ivar listings: cached lists of all nodes and of all services.
    @ivar failure_times: since when checks are not passing. The server fills it; it is not replicated.
    @ivar check_history: the last changes of checks, likewise.
    @ivar config_entries: config entries.
    @ivar intentions: intentions.
    @ivar connect_ca: the mesh's certificate authority.
    @ivar acl_policies: ACL policies and roles.
    @ivar acl_tokens: ACL tokens.
    @ivar acl_logins: auth methods and binding rules.
    @ivar coordinates: network coordinates of the nodes.
    @ivar peerings: cluster peerings.
    @ivar watches: the watches; they survive a restore.
    @ivar derived: data derived from the state. It is updated before the watches are called, so that these never see
        outdated data.
    @ivar caches: they are invalidated before the watches are called, too.
    @ivar listeners: each gets the watch keys that a batch of commands has touched, but is not called for a restore.
    @ivar kept_index: the last snapshot has undone no write up to this index, as far as this server can tell. It is 0 if
        the state has gone back or has another origin. Otherwise it is the snapshot's L{index}, since this server may
        have missed later writes.
    """

    def __init__(self) -> None:
        self.watches = Watches()
        self.derived = Watches()
        self.caches: list[DerivedCache] = []
        self.listeners: list[Callable[[set[Key]], object]] = []
        self.kept_index = 0
        self._leftovers: list[Iterator[None]] = []
        self._unknown_peer: Store | None = None
        self._use_tables(Tables())

    def of_peer(self, name: str) -> Store:
        """The store of the data imported from a peer. Only its catalog is used."""
        key = name.lower()
        if not key:
            return self
        store = self._peers.get(key)
        if store is None:
            store = self._peers[key] = self.with_tables(self.tables.imported.setdefault(key, Tables(self.tables, key)))
        return store

    def of_peer_for_reading(self, name: str) -> Store:
        """A peer's store, for reading. All unknown names share an empty one, because requests can have any name."""
        key = name.lower()
        if not key or key in self.tables.imported:
            return self.of_peer(name)
        if self._unknown_peer is None:
            self._unknown_peer = self.with_tables(Tables(self.tables, key))
        return self._unknown_peer

    def delete_peering(self, index: int, name: str) -> None:
        """Delete a peering, and drop the empty catalogs of earlier ones except for L{DELETED_PEERS_KEPT}."""
        self.peerings.delete(index, name)
        imported = self.tables.imported
        unused_catalogs = [
            (max(tables.indexes.rows.values(), default=0), key)
            for key, tables in imported.items()
            if not tables.nodes.rows and self.peerings.by_name(key) is None
        ]
        for _, key in sorted(unused_catalogs)[:-DELETED_PEERS_KEPT]:
            parts: list[object] = [imported.pop(key), self._peers.pop(key, None)]
            self._leftovers.append(clear_in_steps(parts, shared=[self.virtual_ips]))

    def with_tables(self, tables: Tables) -> Store:
        """A store with the same watches and other tables, such as those of imported data."""
        store = Store.__new__(Store)
        store.watches, store.derived = self.watches, self.derived
        store._use_tables(tables, self.virtual_ips)
        return store

    def _use_tables(self, tables: Tables, virtual_ips: VirtualIPs | None = None) -> None:
        self._peers: dict[str, Store] = {}
        self._unknown_peer = None
        self.tables = tables
        self.kv = KVStore(tables)
        self.prepared_queries = PreparedQueries(tables)
        self.sessions = SessionStore(tables, self.kv, self.prepared_queries)
        self.virtual_ips = virtual_ips or VirtualIPs(tables)
        self.registrations = CatalogWriter(tables, self.sessions, self.virtual_ips)
        self.catalog = Catalog(tables)
        self.listings = Listings(tables, self.catalog)
        self.check_history = CheckHistory()
        self.failure_times = FailureTimes(tables, self.check_history)
        self.coordinates = Coordinates(tables)
        self.config_entries = ConfigEntries(tables, self.virtual_ips, self.registrations)
        self.intentions = Intentions(tables, self.config_entries)
        self.connect_ca = ConnectCA(tables)
        self.acl_policies = ACLPolicies(tables)
        self.acl_tokens = ACLTokens(tables)
        self.acl_logins = ACLLogins(tables, self.acl_tokens)
        self.peerings = Peerings(tables)

    @property
    def index(self) -> int:
        """The highest index of any table; 0 before the first write."""
        parts = (self.tables, *self.tables.imported.values())
        return max(max(part.indexes.rows.values(), default=0) for part in parts)

    def read_txn(self, operations: Iterable[TxnOp]) -> TxnResponse:
        """
        Run a read-only transaction.

        @return: results, or errors. Its index is L{index}.
        """
        return transact(self, 0, operations)

    def applied(self) -> None:
        """End a batch of commands: invalidate the caches and call the watches of the keys that it changed."""
        journal = self.tables.journal
        has_observers = self.watches or self.derived or self.listeners or any(self.caches) or self.listings
        if has_observers or any(peer_store.listings for peer_store in self._peers.values()):
            touched = self.tables.touched_keys()
            journal.clear()
            if touched:
                self._leftovers += self.listings.invalidate(touched)
                for peer_name, peer_store in self._peers.items():
                    if peer_store.listings:
                        self._leftovers += peer_store.listings.invalidate(keys_of_peer(peer_name, touched))
                for cache in self.caches:
                    self._leftovers += cache.invalidate(touched)
                for listener in self.listeners:
                    listener(touched)
                self.derived.wake(touched)
                wake_steps = self.watches.wake_in_steps(touched)
                if wake_steps is not None:
                    self._leftovers.append(wake_steps)
        else:
            journal.clear()
        self.tables.noted.clear()

    def take_leftovers(self) -> list[Iterator[None]]:
        """Remove and return pending cleanup work, each in steps."""
        tables = self.tables
        queues = (self._leftovers, tables.kv.leftovers, tables.tombstones.leftovers)
        taken = [steps for queue in queues for steps in queue]
        for queue in queues if taken else ():
            queue.clear()
        return taken

    def take_lock_delays(self) -> list[tuple[bytes, int]]:
        """
        Remove and return the keys whose session was invalidated, each with its lock delay in ns. Lock delays are not
        replicated; the leader keeps them.
        """
        delays = self.tables.lock_delays
        taken = delays[:]
        delays.clear()
        return taken

    def adopt(self, other: Store) -> list[tuple[Iterator[None], float]]:
        """
        Replace this state with that of C{other}, which must not be used any more.

        @return: remaining work, in steps, each with the seconds after which it may start: calling all watches, and
            freeing the old state. Unfinished responses from the old state have that time to end.
        """
        old_parts, recent_check_changes = [*vars(self).values()], self.check_history.recent
        self._use_tables(other.tables)
        for unused in (other.sessions, other.listings):  # they are in reference cycles
            vars(unused).clear()
        self.check_history.recent += recent_check_changes  # the timeline keeps what happened before
        freeing = [(steps, 0.0) for cache in self.caches if cache for steps in cache.invalidate(None)]
        self.derived.wake_all()
        return [(self.watches.wake_all_in_steps(), 0.0), *freeing, (clear_in_steps(old_parts), FREED_AFTER_SECONDS)]
