"""
All tables of a store, with their keys, indexes and watch keys.

Names of nodes, services and checks are case-insensitive, as in Consul, so the keys of those tables are in lower case.
C{indexes} is Consul's own table of table indexes, the source of C{X-Consul-Index}.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator
from functools import partial
from operator import attrgetter
from typing import Any

from txconsul.language.ip_addresses import canonical_address
from txconsul.records.catalog.coordinates import Coordinate
from txconsul.records.catalog.nodes import Node
from txconsul.records.catalog.prepared_queries import PreparedQuery
from txconsul.records.catalog.services import NodeService
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry
from txconsul.records.health import HealthCheck
from txconsul.records.kv.keys import DirEntry
from txconsul.records.kv.sessions import Session, session_check_ids
from txconsul.records.mesh.ca import CAConfiguration, CAConsulProviderState, CARoot
from txconsul.records.mesh.federation import FederationState
from txconsul.records.mesh.virtual_ip import FreeVirtualIP, ServiceVirtualIP
from txconsul.records.operator.autopilot import AutopilotConfig, SystemMetadataEntry
from txconsul.records.peering import Peering, PeeringSecrets, PeeringTrustBundle
from txconsul.state.db.ordered_table import OrderedTable, Tree
from txconsul.state.db.sorted_rows import OrderedRows
from txconsul.state.db.table import Index, Journal, Table, with_indexes
from txconsul.state.db.uuid_keys import digits
from txconsul.state.db.watches import Key, kv_tree, metadata_keys, peer_key
from txconsul.state.schema import catalog_order
from txconsul.state.schema.acl_tables import ACLTables
from txconsul.state.schema.chain_summaries import ChainSummaries
from txconsul.state.schema.chunked_commands import Chunks
from txconsul.state.schema.expiring_keys import ExpiringKeys
from txconsul.state.schema.gateway_kinds import ANY, TERMINATING, linked_services, routed_services
from txconsul.state.schema.gateways import Gateways
from txconsul.state.schema.names import PEER, SESSION_CHECK, mesh_name, reaches_all, upstream_names
from txconsul.state.schema.old_intentions import OldIntentions
from txconsul.state.schema.service_tags import ServiceTags
from txconsul.state.schema.upstream_names import UpstreamNames
from txconsul.state.schema.usage import Usage

#: The error for a check without a node or an id.
NAMELESS_CHECK = "index error: object is missing a value for this index"

#: For a deleted tree with fewer keys, each key is looked up among the watches; for a larger one, each watch is compared
#: with the tree.
TREE_KEYS_MIN = 10_000

_DNS_NAME_MAX = 255

#: C{(node, id)} of a service or a check, in lower case.
Pair = tuple[str, str]


class Tables:
    """
    @ivar acl: the tables of the ACL system.
    @ivar journal: the changes since the last batch ended.
    @ivar noted: touched watch keys that cannot be determined any more at the end of the batch.
    @ivar lock_delays: C{(key, ns)} for the keys of invalidated sessions.
    @ivar chunks: the pieces of incomplete commands.
    @ivar gateways: the services of gateways.
    @ivar peer: the peer, in lower case, from which this data was imported; empty for the cluster's own data.
    @ivar imported: the tables of imported data, by peer: a separate catalog for each.
    @ivar preserved: unsupported snapshot records, unchanged: type byte -> values.
    @ivar old_intentions: the intentions among them, converted.
    @ivar tokens_with_old_rules: the accessor IDs of restored tokens that had rules of their own, which are dropped.
    @ivar old_addresses_index: the index of the restored snapshot, if its virtual addresses had an old form and were
        dropped; otherwise 0.
    """

    def __init__(self, around: Tables | None = None, peer: str = "") -> None:
        """@param around: the cluster's own tables, if these are for imported data."""
        self.journal: Journal = [] if around is None else around.journal
        journal = self.journal
        self.noted: list[Key] = [] if around is None else around.noted
        self.lock_delays: list[tuple[bytes, int]] = [] if around is None else around.lock_delays
        self.peer = peer
        self.imported: dict[str, Tables] = {}
        self.chunks = Chunks()
        self.preserved: dict[int, list[object]] = {}
        self.old_intentions = OldIntentions(self.note)
        self.tokens_with_old_rules: list[str] = []
        self.old_addresses_index = 0
        #: During L{touched_keys}: each C{(node, service id)} of a check whose services have given their keys.
        self._collected: set[Pair] | None = None

        #: Consul's index table: name of a table, or of a part of one, in lower case -> index of its last change.
        self.indexes: Table[str, int] = Table("index", journal)

        self.kv_by_session: Index[bytes, DirEntry] = Index(_lock_holder)
        self.kv: OrderedTable[DirEntry] = OrderedTable(
            "kvs",
            journal,
            OrderedRows(attrgetter("modify_index"), lambda entry: len(entry.value or b"")),
            indexes=(self.kv_by_session,),
            touches=_kv_watch_keys,
            tree_touches=_kv_tree_watch_keys,
        )
        self.expiring_keys = ExpiringKeys(self.note)
        self.kv.follow(self.expiring_keys)
        #: Tombstones with an index up to this one no longer count.
        self.reaped = 0
        #: A deleted key, or the prefix of a deleted tree -> index of the deletion.
        self.tombstones: OrderedTable[int] = OrderedTable("tombstones", journal, OrderedRows(int))

        self.sessions_by_node: Index[str, Session] = Index(lambda key, session: (session.node.lower(),))
        self.sessions_by_check: Index[str, Session] = Index(_checks_of_session)
        self.sessions: Table[str, Session] = Table(
            "sessions", journal, indexes=(self.sessions_by_node, self.sessions_by_check), touches=_session_watch_keys
        )

        self.nodes_by_id: Index[str, Node] = Index(lambda key, node: (node.id.lower(),) if node.id else ())
        self.nodes_by_address: Index[str, Node] = Index(lambda key, node: (canonical_address(node.address),))
        self.nodes_by_suffix: Index[str, Node] = Index(lambda key, node: _parent_domains(key))
        #: By each C{(name, value)} of their metadata.
        self.nodes_by_meta: Index[str, Node] = Index(lambda key, node: (*node.meta.items(),) if node.meta else ())
        self.nodes: Table[str, Node] = Table(
            "nodes",
            journal,
            indexes=(self.nodes_by_id, self.nodes_by_address, self.nodes_by_suffix, self.nodes_by_meta),
            touches=self._node_watch_keys,
        )
        self.nodes_in_order = catalog_order.NodesFollower()
        self.nodes.follow(self.nodes_in_order)
        self.services_by_node: Index[Pair, NodeService] = Index(lambda key, service: (key[0],))
        self.services_by_name: Index[Pair, NodeService] = Index(lambda key, service: (service.service.lower(),))
        #: Proxies by their destination service, and services that support the mesh natively.
        self.services_by_mesh_name: Index[Pair, NodeService] = Index(_mesh_names)
        #: Transparent proxies and native instances, which can connect to any service, by their mesh names.
        self.services_reaching_all: Index[Pair, NodeService] = Index(
            lambda key, service: _mesh_names(key, service) if reaches_all(service) else ()
        )
        #: Proxies by the names of their upstreams.
        self.services_by_upstream: Index[Pair, NodeService] = Index(lambda key, service: upstream_names(service))
        #: By C{(kind, name)}; services in the mesh also by C{("connect-enabled", name)}.
        self.services_by_kind_and_name: Index[Pair, NodeService] = Index(lambda key, service: kinds_and_names(service))
        #: Proxies and gateways by their kind.
        self.services_by_kind: Index[Pair, NodeService] = Index(lambda key, row: (row.kind,) if row.kind else ())
        #: By their own and their tagged addresses, as these are written.
        self.services_by_address: Index[Pair, NodeService] = Index(_service_addresses)
        self.services: Table[Pair, NodeService] = Table(
            "services",
            journal,
            indexes=(
                self.services_by_node,
                self.services_by_name,
                self.services_by_mesh_name,
                self.services_reaching_all,
                self.services_by_upstream,
                self.services_by_kind_and_name,
                self.services_by_kind,
                self.services_by_address,
            ),
            touches=self._service_watch_keys,
        )
        self.services_in_order = catalog_order.ServicesFollower()
        self.services.follow(self.services_in_order)
        self.service_tags = ServiceTags(self.services_in_order)
        self.services.follow(self.service_tags)
        self.usage = Usage()
        self.services.follow(self.usage)
        self.checks_by_node: Index[Pair, HealthCheck] = Index(lambda key, check: (key[0],))
        #: By C{(node, service id)}; the checks of the node itself have an empty service id.
        self.checks_by_instance: Index[Pair, HealthCheck] = Index(lambda key, c: ((key[0], c.service_id.lower()),))
        self.checks_by_service: Index[Pair, HealthCheck] = Index(
            lambda key, check: (check.service_name.lower(),) if check.service_name else ()
        )
        self.checks_by_status: Index[Pair, HealthCheck] = Index(lambda key, check: (check.status.lower(),))
        #: Checks of the type session, by C{(node, name of the session)}.
        self.checks_by_session_name: Index[Pair, HealthCheck] = Index(
            lambda key, check: ((key[0], check.definition.session_name),) if check.type == SESSION_CHECK else ()
        )
        self.checks: Table[Pair, HealthCheck] = Table(
            "checks",
            journal,
            indexes=(
                self.checks_by_node,
                self.checks_by_instance,
                self.checks_by_service,
                self.checks_by_status,
                self.checks_by_session_name,
            ),
            touches=self._check_watch_keys,
        )
        self.checks_in_order = catalog_order.Checks()
        self.checks.follow(self.checks_in_order)
        self.coordinates_by_node: Index[Pair, Coordinate] = Index(lambda key, coordinate: (key[0],))
        #: By C{(node, segment)}.
        self.coordinates: Table[Pair, Coordinate] = Table(
            "coordinates", journal, indexes=(self.coordinates_by_node,), touches=_coordinate_watch_keys
        )

        self.virtual_ips_by_manual: Index[Pair, ServiceVirtualIP] = Index(lambda key, row: row.manual_ips or ())
        #: By C{(peer, service)}.
        self.virtual_ips: Table[Pair, ServiceVirtualIP] = Table(
            "service-virtual-ips", journal, indexes=(self.virtual_ips_by_manual,), touches=_virtual_ip_watch_keys
        )
        self.config_entries_by_kind: Index[Pair, ConfigEntry] = Index(lambda key, entry: (key[0],))
        #: Gateways by their kinds and the services in their entries.
        self.gateways_by_service: Index[Pair, ConfigEntry] = Index(lambda key, entry: linked_services(entry))
        self.api_gateways_by_service: Index[Pair, ConfigEntry] = Index(lambda key, entry: routed_services(entry))
        #: By the services to which they route requests.
        self.config_entries_by_service: Index[Pair, ConfigEntry] = Index(lambda key, entry: entry.related_services)
        #: By the sources in this cluster.
        self.intentions_by_source: Index[Pair, ConfigEntry] = Index(_intention_sources)
        #: By the digits of the ids from the legacy intention API.
        self.intentions_by_id: Index[Pair, ConfigEntry] = Index(_intention_ids)
        #: By C{(kind, name)}.
        self.config_entries: Table[Pair, ConfigEntry] = Table(
            "config-entries",
            journal,
            indexes=(
                self.config_entries_by_kind,
                self.config_entries_by_service,
                self.gateways_by_service,
                self.api_gateways_by_service,
                self.intentions_by_source,
                self.intentions_by_id,
            ),
            touches=self._entry_watch_keys,
        )
        self.chain_summaries = ChainSummaries(self.config_entries.rows)
        self.config_entries.follow(self.chain_summaries)
        self.gateways = Gateways(self)
        self.upstream_names = UpstreamNames(self.services, self.virtual_ips, self.config_entries, self.note)
        self.ca_roots: Table[str, CARoot] = Table(
            "connect-ca-roots", journal, touches=lambda key, before, after: (("table", "connect-ca-roots"),)
        )
        self.ca_builtin: Table[str, CAConsulProviderState] = Table("connect-ca-builtin", journal)
        self.ca_config: Table[str, CAConfiguration] = Table(
            "connect-ca-config", journal, touches=lambda key, before, after: (("table", "connect-ca-config"),)
        )
        self.federation_states: Table[str, FederationState] = Table(
            "federation-states", journal, touches=lambda key, before, after: (("table", "federation-states"),)
        )

        #: By whether it is the counter.
        self.free_virtual_ips: Table[bool, FreeVirtualIP] = Table("free-virtual-ips", journal)

        self.prepared_queries_by_name: Index[str, PreparedQuery] = Index(_query_names)
        self.prepared_queries_by_suffix: Index[str, PreparedQuery] = Index(
            lambda key, query: _parent_domains(query.name.lower())
        )
        self.prepared_queries_by_session: Index[str, PreparedQuery] = Index(
            lambda key, query: (query.session.lower(),) if query.session else ()
        )
        self.query_templates_by_name: Index[str, PreparedQuery] = Index(
            lambda key, query: (query.name.lower(),) if query.template.type else ()
        )
        #: By the length of the template's name, which is a prefix of the requested names.
        self.query_templates_by_length: Index[str, PreparedQuery] = Index(
            lambda key, query: (len(query.name.lower()),) if query.template.type else ()
        )
        #: By their ids' digits, see L{txconsul.state.prepared_queries.query_key}.
        self.prepared_queries: Table[str, PreparedQuery] = Table(
            "prepared-queries",
            journal,
            indexes=(
                self.prepared_queries_by_name,
                self.prepared_queries_by_suffix,
                self.prepared_queries_by_session,
                self.query_templates_by_name,
                self.query_templates_by_length,
            ),
            touches=lambda key, before, after: (("table", "prepared-queries"), ("query", key)),
        )

        #: There is one row, with the empty key.
        self.autopilot: Table[str, AutopilotConfig] = Table(
            "autopilot-config", journal, touches=lambda key, before, after: (("table", "autopilot-config"),)
        )
        self.metadata: Table[str, SystemMetadataEntry] = Table(
            "system-metadata", journal, touches=lambda key, before, after: metadata_keys(key)
        )
        #: The parsed metadata of a secured cluster; see L{txconsul.state.secure}.
        self.secure: object = None
        self.acl = ACLTables(journal)
        self.peerings_by_name: Index[str, Peering] = Index(lambda key, row: (row.name.lower(),))
        self.peerings_by_role: Index[str, Peering] = Index(lambda key, row: (row.role,))
        #: By the digits of their ids.
        self.peerings: Table[str, Peering] = Table(
            "peering",
            journal,
            indexes=(self.peerings_by_name, self.peerings_by_role),
            touches=lambda *_: (("table", "peering"),),
        )
        #: By the names of their peers.
        self.trust_bundles: Table[str, PeeringTrustBundle] = Table(
            "peering-trust-bundles", journal, touches=lambda *_: (("table", "peering-trust-bundles"),)
        )
        self.peering_secret_ids: Index[str, PeeringSecrets] = Index(lambda key, row: row.ids)
        #: By the digits of their peerings' ids.
        self.peering_secrets: Table[str, PeeringSecrets] = Table(
            "peering-secrets",
            journal,
            indexes=(self.peering_secret_ids,),
            touches=lambda *_: (("table", "peering-secrets"),),
        )
        if peer:
            for table in self.all():
                table.touches = table.touches and partial(self._peer_watch_keys, table.touches)

    def _peer_watch_keys(self, touches: Callable[..., Iterable[Key]], *change: object) -> Iterable[Key]:
        """The watch keys of a change of imported data. They differ from those of the cluster's own data."""
        return [peer_key(self.peer, key) for key in touches(*change)]

    def note(self, *keys: Key) -> None:
        """Record touched watch keys that cannot be determined any more at the end of the batch."""
        self.noted.extend([peer_key(self.peer, key) for key in keys] if self.peer else keys)

    def touched_keys(self) -> set[Key]:
        """Return the watch keys that were touched since the last batch ended."""
        touched, self._collected = {*self.noted}, set()
        for table, key, before, after in self.journal:
            if table.touches is not None:
                touched.update(table.touches(key, before, after))
        self._collected = None
        return touched

    def all(self) -> tuple[Table[Any, Any], ...]:
        """Every table."""
        return (*(value for value in vars(self).values() if isinstance(value, Table)), *self.acl.all())

    def names_of_kind(self, kind: str) -> list[str]:
        """The names, in lower case, of the services of a kind; see L{kinds_and_names}."""
        return [pair[1] for pair in self.services_by_kind_and_name.names() if type(pair) is tuple and pair[0] == kind]

    def imported_names(self, peer: str) -> tuple[int, list[str]]:
        """The index and the names of a peer's services, without proxies. @param peer: in lower case."""
        tables = self.imported.get(peer)
        if tables is None:
            return 0, []
        services, by_kind = tables.services.rows, tables.services_by_kind_and_name
        names = [services[by_kind.keys(("typical", name))[0]].service for name in tables.names_of_kind("typical")]
        return tables.index(PEER + "services"), names

    def index(self, *names: str, least: int = 0) -> int:
        """The highest of these index table entries; C{least} if there is none."""
        rows, highest = self.indexes.rows, least
        for name in names:  # max() takes twice as long
            if (index := rows.get(name, 0)) > highest:
                highest = index
        return highest

    def raise_index(self, index: int, *names: str) -> None:
        """Set these index table entries, unless they are higher already."""
        rows = self.indexes.rows
        for name in names:
            if rows.get(name, 0) < index and (not self.peer or name.startswith(PEER)):
                self.indexes.put(name, index)

    def write[K: Hashable, R](self, index: int, table: Table[K, R], key: K, row: R) -> R:
        """
        Write a row with its indexes, and set that of its table.

        @return: the row as it is stored.
        """
        row = with_indexes(row, index, table.rows.get(key))
        table.put(key, row)
        self.raise_index(index, table.name)
        return row

    def mark(self) -> tuple[int, int, int]:
        """The current position in the journal of changes, for L{rollback}."""
        return len(self.journal), len(self.noted), len(self.lock_delays)

    def rollback(self, mark: tuple[int, int, int]) -> None:
        """Undo every change since that L{mark}."""
        changes, noted, delays = mark
        for table, key, before, after in reversed(self.journal[changes:]):
            table.undo(key, before, after)
        del self.journal[changes:], self.noted[noted:], self.lock_delays[delays:]

    def node_by_id(self, id: str) -> Node | None:
        """The node with this id, or None."""
        keys = self.nodes_by_id.keys(id.lower())
        return self.nodes.rows[keys[0]] if keys else None

    # Responses about services include their nodes; those about health also include the checks.

    def _services_on(self, node: str) -> Iterator[NodeService]:
        return (self.services.rows[key] for key in self.services_by_node.keys(node))

    def _node_watch_keys(self, key: str, before: Node | None, after: Node | None) -> Iterator[Key]:
        yield ("table", "nodes")
        yield ("node", key)
        yield ("node-services", key)
        for service in self._services_on(key):
            yield from self._instance_keys(service)

    def _check_watch_keys(self, key: Pair, before: HealthCheck | None, after: HealthCheck | None) -> Iterator[Key]:
        yield ("table", "checks")
        yield ("node", key[0])
        yield ("node-checks", key[0])
        yield ("check", key)
        service_ids: dict[str, None] = {}  # mostly the same before and after
        for check in (before, after):
            if check is not None:
                service_ids[check.service_id.lower()] = None
                yield ("status", check.status.lower())
                if check.service_id:
                    yield ("service-checks", check.service_name.lower())
        for id in service_ids:
            if self._collected is not None:
                if (key[0], id) in self._collected:
                    continue
                self._collected.add((key[0], id))
            if not id:
                for service in self._services_on(key[0]):
                    yield from self._health_keys(service)
            elif (instance := self.services.rows.get((key[0], id))) is not None:
                yield from self._health_keys(instance)

    def _service_watch_keys(self, key: Pair, before: NodeService | None, after: NodeService | None) -> Iterator[Key]:
        yield ("table", "services")
        yield ("node", key[0])
        yield ("node-services", key[0])
        if before is None or after is None or _names(before) != _names(after):
            yield ("names", "services")
            if self.gateways_by_service:
                for service in (before, after):
                    yield from (
                        []
                        if service is None
                        else [("listed", name) for name in self.gateways.names_for_instance(service)]
                    )
        for service in (before, after):
            if service is not None:
                yield from self._instance_keys(service)

    def _health_keys(self, service: NodeService) -> Iterator[Key]:
        """
        The responses that include an instance's checks: those about its own name, and about the services that it makes
        reachable in the mesh.
        """
        yield ("service", service.service.lower())
        if service.kind:
            yield ("kind", service.kind)
        for name in self.mesh_names(service):
            yield ("mesh", name)

    def _instance_keys(self, service: NodeService) -> Iterator[Key]:
        """The responses that include an instance and its node."""
        name = service.service.lower()
        yield ("service", name)
        yield ("instances", name)
        if service.kind:
            yield ("kind", service.kind)
        for reachable in self.mesh_names(service):
            yield ("mesh", reachable)
            yield ("mesh-instances", reachable)

    def _entry_watch_keys(self, key: Pair, before: ConfigEntry | None, after: ConfigEntry | None) -> Iterator[Key]:
        yield ("table", "config-entries")
        yield ("config-entries", key[0])
        yield ("config-entry", key)
        for entry in (before, after):
            yield from [("listed", name) for name in self.gateways.names_for_entry(entry)]

    # ---- the mesh ----

    def mesh_names(self, service: NodeService) -> Iterable[str]:
        """
        The services, in lower case, whose reachability in the mesh an instance affects: its own destination, the
        services of a gateway with its name, and, if a terminating gateway has a wildcard, its own name.
        """
        name = mesh_name(service)
        own = (name.lower(),) if name else ()
        if not name and not service.kind and (TERMINATING, ANY) in self.gateways_by_service:
            own = (service.service.lower(),)
        gateway = self.config_entries.rows.get((TERMINATING, service.service.lower()))
        if gateway is None:
            return own
        return sorted({*own, *self.gateways.services_of_entry(gateway)})  # all servers must use the same order

    def can_reach(self, name: str) -> bool:
        """Whether a service, by its name in lower case, is reachable in the mesh."""
        return name in self.services_by_mesh_name or (bool(self.gateways_by_service) and bool(self.mesh_keys(name)))

    def mesh_keys(self, name: str) -> list[Pair]:
        """
        The instances through which a service, by its name in lower case, is reachable in the mesh: its own before
        gateways.
        """
        keys = self.services_by_mesh_name.keys(name)
        return keys + self.gateways.instances(TERMINATING, name) if self.gateways_by_service else keys


def _lock_holder(key: bytes, entry: DirEntry) -> tuple[str, ...]:
    return (entry.session.lower(),) if entry.session else ()


def _kv_watch_keys(key: bytes, before: DirEntry | None, after: DirEntry | None) -> tuple[Key, ...]:
    if before is not None and after is not None and before.modify_index == after.modify_index:
        return ()  # it only expires at another time
    return (("kv", key), ("table", "kvs"))


def _kv_tree_watch_keys(tree: Tree[DirEntry]) -> Iterable[Key]:
    if len(tree.rows) < TREE_KEYS_MIN:
        return [("table", "kvs"), *[("kv", key) for keys, _ in tree.rows.parts() for key in keys]]
    return (("table", "kvs"), kv_tree(tree))


def _checks_of_session(key: str, session: Session) -> tuple[Pair, ...]:
    node = session.node.lower()
    return tuple([(node, id.lower()) for id in session_check_ids(session)])


def _session_watch_keys(key: str, before: Session | None, after: Session | None) -> Iterator[Key]:
    yield ("session", key)
    yield ("table", "sessions")
    for session in (before, after):
        if session is not None:
            yield ("node-sessions", session.node.lower())


def _virtual_ip_watch_keys(key: Pair, before: ServiceVirtualIP | None, after: ServiceVirtualIP | None) -> Iterator[Key]:
    yield ("table", "service-virtual-ips")
    yield ("virtual-ip", key)


def _names(service: NodeService) -> tuple[str, str, str | None]:
    return service.kind, service.service, mesh_name(service)


def kinds_and_names(service: NodeService) -> tuple[Pair, ...]:
    """Kind and name, in lower case, under which an instance is listed."""
    own = (service.kind or "typical", service.service.lower())
    reachable = mesh_name(service)
    return (own,) if reachable is None else (own, ("connect-enabled", reachable.lower()))


def _intention_sources(key: Pair, entry: ConfigEntry) -> tuple[str, ...]:
    if not isinstance(entry, ServiceIntentionsConfigEntry):
        return ()
    return tuple(
        dict.fromkeys([source.name for source in entry.sources or () if source is not None and not source.peer])
    )


def _intention_ids(key: Pair, entry: ConfigEntry) -> tuple[str, ...]:
    if not isinstance(entry, ServiceIntentionsConfigEntry):
        return ()
    return tuple(
        [digits(source.legacy_id) for source in entry.sources or () if source is not None and source.legacy_id]
    )


def _parent_domains(name: str) -> tuple[str, ...]:
    """What follows each dot in a name: its parents in DNS. A name that is too long for DNS has none."""
    if "." not in name or len(name) > _DNS_NAME_MAX:
        return ()
    return tuple([name[at + 1 :] for at, character in enumerate(name) if character == "."])


def _service_addresses(key: Pair, service: NodeService) -> tuple[str, ...]:
    if not service.tagged_addresses:
        return (service.address,) if service.address else ()
    addresses = [service.address, *[tagged.address for tagged in service.tagged_addresses.values()]]
    return tuple(dict.fromkeys(filter(None, addresses)))


def _query_names(key: str, query: PreparedQuery) -> tuple[str, ...]:
    return (query.name.lower(),) if query.name else ()


def _mesh_names(key: Pair, service: NodeService) -> tuple[str, ...]:
    name = mesh_name(service)
    return () if name is None else (name.lower(),)


def _coordinate_watch_keys(key: Pair, before: Coordinate | None, after: Coordinate | None) -> tuple[Key, ...]:
    return (("table", "coordinates"), ("coordinate", key[0]))
