"""
ConfigEntry: config entries, which apply to a whole cluster.

They are written in the primary datacenter, whichever a request names. Only C{exported-services} belongs to one
datacenter. A secondary can only withdraw the exports that it has from its time as the primary.

Source: Consul's documentation of the configuration HTTP API.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.api.methods.acl.write_permissions import WritePermissions
from txconsul.api.methods.mesh.denied_names import require_room_for_denials
from txconsul.api.methods.mesh.envoy_customizations import of_entry, require_for_changes
from txconsul.api.methods.mesh.required_release import for_older_agent, gateway_entries, require_upgraded_servers
from txconsul.api.methods.new_capitals import refuse_new_capitals
from txconsul.api.methods.unapplied_writes import proposed_entries
from txconsul.basics.caching.entry import CachedType
from txconsul.basics.steps import Steps
from txconsul.connect.ca.certificate_parsing import BadCertificate
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import NoCommit, Rows, Rule, read, server, write
from txconsul.errors import InvalidRequest, PermissionDenied
from txconsul.language.go.quote import quote
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.codec.gohash import hash_in_steps
from txconsul.records.command import Command
from txconsul.records.config_entry.api_gateway import BoundAPIGatewayConfigEntry
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.certificates import InlineCertificateConfigEntry
from txconsul.records.config_entry.exported_services import (
    Consumers,
    ExportedServicesConfigEntry,
    ImportedService,
    ResolvedExportedService,
)
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry
from txconsul.records.config_entry.kinds import record_of
from txconsul.records.config_entry.rate_limits import ADDRESS_ENTRIES_MAX, RateLimitIPConfigEntry
from txconsul.records.config_entry.requests import (
    ConfigEntryDeleteResponse,
    ConfigEntryListAllRequest,
    ConfigEntryQuery,
    ConfigEntryRequest,
)
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.state.db.watches import Key, config_entries, config_entry, peer_key, table
from txconsul.state.mesh.exported_services import EXPORTED, peers_by_service

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.door.server_context import ServerContext
    from txconsul.state.store import Store

#: Only the API gateway controller writes these.
ONLY_CONTROLLERS = "bound-api-gateway"

_NO_NEW_EXPORTS = "exported-services writes must not target secondary datacenters"

#: The permissions for entries that do not depend on a name.
_UNNAMED = ("mesh", "operator")

#: The default of requests without kinds: old agents know no others.
_FIRST_KINDS = (
    *("service-defaults", "proxy-defaults", "service-router", "service-splitter", "service-resolver"),
    *("ingress-gateway", "terminating-gateway"),
)


# ---- writing ----


def _rule_of(request: ConfigEntryRequest, server: ServerContext) -> Rule:
    """Return where a change runs. C{exported-services} is not replicated, so it goes to the named datacenter."""
    local = server.status.datacenter
    is_for_secondary = (request.datacenter or local) != (server.primary or local)
    return Rule.WRITE if is_for_secondary and isinstance(request.entry, ExportedServicesConfigEntry) else Rule.PRIMARY


def _address_exports(request: ConfigEntryRequest, server: ServerContext) -> ConfigEntryRequest:
    """
    Give a change of a secondary's exports that datacenter's name. The door removes the name of a primary, so the leader
    recognizes such a change by it. This is a redirect.

    @raise InvalidRequest: this secondary has no exports. Only a former primary has some.
    """
    local, primary = server.status.datacenter, server.primary
    if _rule_of(request, server) is Rule.PRIMARY or request.datacenter not in ("", local):
        return request
    if server.status.is_leader and server.store.config_entries.get(request.entry.KIND, "default") is None:
        raise InvalidRequest(
            f"{_NO_NEW_EXPORTS}."
            f" To change the exports of the primary datacenter, name it with ?dc={primary} or -datacenter={primary}"
        )
    return request if request.datacenter else replace(request, datacenter=local)


def _refuse_new_exports(store: Store, entry: ExportedServicesConfigEntry, earlier: ConfigEntry | None) -> None:
    """Refuse a secondary's entry if it gives a consumer a service that the earlier entry does not."""
    services = earlier.services if isinstance(earlier, ExportedServicesConfigEntry) else None
    exported = {(service.name, consumer) for service in services or () for consumer in service.consumers or ()}
    covered = set(store.catalog.typical_names()) if any(name == "*" for name, _ in exported) else set()
    for service in entry.services or ():
        for consumer in service.consumers or ():
            if (service.name, consumer) not in exported and not (
                service.name in covered and ("*", consumer) in exported
            ):
                raise InvalidRequest(
                    f"{_NO_NEW_EXPORTS}, except to remove exports. This one adds {quote(service.name)}"
                    f" for {quote(consumer.peer_name)}"
                )


@write(
    "ConfigEntry.Apply",
    ConfigEntryRequest,
    Command.CONFIG_ENTRY,
    after=lambda request, result, leader: result is not False,
    rule=Rule.PRIMARY,
    redirect=_address_exports,
    rule_of=_rule_of,
    timer="config_entry.apply",
)
def apply(
    store: Store, request: ConfigEntryRequest, authorizer: Authorizer, leader: LeaderContext
) -> Steps[ConfigEntryRequest | NoCommit]:
    """Write an entry. Returns false if C{?cas} prevented that. An entry that is there already is not written again."""
    from txconsul.api.methods.mesh.unused_fields import log_unused_fields  # loaded by servers at their start

    entry = yield from _entry_to_store(store, request, authorizer, leader)
    if entry is None:
        return NoCommit(True)
    log_unused_fields(request.entry)
    op = "upsert-cas" if request.op == "upsert-cas" else "upsert"
    return ConfigEntryRequest(datacenter=request.datacenter, op=op, entry=entry)


def _entry_to_store(
    store: Store, request: ConfigEntryRequest, authorizer: Authorizer, leader: LeaderContext
) -> Steps[ConfigEntry | None]:
    """Normalize, validate and authorize an entry. Returns None if it is stored already."""
    from txconsul.connect.envoy_validation import validate_entry  # loaded by servers at their start

    entry = request.entry.normalize()
    yield
    yield from entry.validate_in_steps()
    _require_write(entry, authorizer)
    _validate_certificate(entry)  # only with the permission, since a large key takes long
    yield from validate_entry(entry)
    entry = replace(entry, hash=(yield from hash_in_steps(entry)))
    # after the last step, since the stored entry may change between steps
    permissions, name = WritePermissions(store, leader.pending, authorizer), entry.entry_name
    permissions.require_config_entry(type(entry), name)
    permissions.require_new_entry_name(type(entry), name)
    existing = store.config_entries.get(entry.KIND, name)
    if existing is None:
        refuse_new_capitals(entry.entry_name)
    customizations = of_entry(entry)
    for earlier in (existing, *proposed_entries(leader, entry)):
        require_for_changes(authorizer, customizations, [of_entry(earlier)])
        if request.datacenter and isinstance(entry, ExportedServicesConfigEntry):  # see _address_exports
            _refuse_new_exports(store, entry, earlier)
    if existing is not None:
        indexes = {"create_index": existing.create_index, "modify_index": existing.modify_index}
        if replace(entry, **indexes) == existing:
            return None
    else:
        _require_room(store, entry)
    if isinstance(entry, ServiceIntentionsConfigEntry):
        require_room_for_denials(store, entry.name, entry.sources, authorizer, leader)
    require_upgraded_servers(entry, leader)
    return entry


def _require_room(store: Store, new: ConfigEntry) -> None:
    if isinstance(new, RateLimitIPConfigEntry) and len([*store.config_entries.list(new.KIND)]) >= ADDRESS_ENTRIES_MAX:
        raise InvalidRequest(f"there can be at most {ADDRESS_ENTRIES_MAX} entries of the kind {new.KIND}")


def _validate_certificate(entry: ConfigEntry) -> None:
    from txconsul.connect.ca.key_pair_validation import check_key_pair  # loaded by servers at their start

    if isinstance(entry, InlineCertificateConfigEntry):
        try:
            check_key_pair(entry.certificate, entry.private_key)
        except BadCertificate as error:
            raise InvalidRequest(str(error)) from None


def _delete_response(request: ConfigEntryRequest, result: object, leader: LeaderContext) -> ConfigEntryDeleteResponse:
    return ConfigEntryDeleteResponse(deleted=result is not False)


@write(
    "ConfigEntry.Delete",
    ConfigEntryRequest,
    Command.CONFIG_ENTRY,
    after=_delete_response,
    rule=Rule.PRIMARY,
    redirect=_address_exports,
    rule_of=_rule_of,
)
def delete(
    store: Store, request: ConfigEntryRequest, authorizer: Authorizer, leader: LeaderContext
) -> ConfigEntryRequest | NoCommit:
    """Delete an entry. Returns false if C{?cas} prevented that."""
    entry = request.entry.normalize()
    _require_write(entry, authorizer)
    WritePermissions(store, leader.pending, authorizer).require_config_entry(type(entry), entry.entry_name)
    if store.config_entries.get(entry.KIND, entry.entry_name) is None:
        return NoCommit(ConfigEntryDeleteResponse(deleted=True))
    op = "delete-cas" if request.op == "delete-cas" else "delete"
    # The other fields are not validated, and a server that runs Consul might fail to decode them.
    kept = {name: getattr(entry, name) for name in ("kind", "name", "modify_index") if name in entry.__struct_fields__}
    return ConfigEntryRequest(datacenter=request.datacenter, op=op, entry=type(entry)(**kept))


@server("ConfigEntry.Validate", ConfigEntryRequest, Rule.PRIMARY, redirect=_address_exports, rule_of=_rule_of)
def validate(server: ServerContext, request: ConfigEntryRequest, authorizer: Authorizer) -> str | Deferred[str]:
    """
    Refuse what L{apply} or L{delete} would refuse now, without changing anything. Consul has no such method.

    @return: the datacenter that would write it. Check-and-set needs its indexes: those of the copies in others differ.
    """
    return server.slices.result(_validate_in_steps(server, request, authorizer))


def _validate_in_steps(server: ServerContext, request: ConfigEntryRequest, authorizer: Authorizer) -> Steps[str]:
    store = server.store
    if request.op == "delete":
        if not isinstance(delete(store, request, authorizer, server.leader), NoCommit):
            store.config_entries.check(request.entry.normalize(), deleted=True)
    elif entry := (yield from _entry_to_store(store, request, authorizer, server.leader)):
        store.config_entries.check(entry, deleted=False)
    return server.status.datacenter


def _require_write(entry: ConfigEntry, authorizer: Authorizer) -> None:
    if entry.KIND == ONLY_CONTROLLERS:
        raise PermissionDenied("Permission denied: only writeable by controller")
    authorizer.require("write", entry.WRITE, "" if entry.WRITE in _UNNAMED else entry.entry_name)
    for service in entry.related_services if entry.WRITE == "service" else ():
        if service != entry.entry_name:
            authorizer.require("read", "service", service)


# ---- reading ----


def may_read_name(kind: type[ConfigEntry], name: str, authorizer: Authorizer) -> bool:
    """Return whether a token may read the entry of a kind with this name."""
    if (
        kind.KIND == "jwt-provider"
        and authorizer.decision is not None
        and authorizer.decision.may_some("write", "service")
    ):
        return True  # a proxy needs the keys, and has only its service's identity
    return not kind.READ or authorizer.may("read", kind.READ, "" if kind.READ in _UNNAMED else name)


def may_write_name(kind: type[ConfigEntry], name: str, authorizer: Authorizer) -> bool:
    """Return whether a token may write the entry of a kind with this name."""
    return authorizer.may("write", kind.WRITE, "" if kind.WRITE in _UNNAMED else name)


def require_read(kind: type[ConfigEntry], name: str, authorizer: Authorizer) -> None:
    """
    Require the permission to read an entry.

    @raise PermissionDenied: the token may not read the entry of a kind with this name.
    """
    if not may_read_name(kind, name, authorizer):
        authorizer.require("read", kind.READ, "" if kind.READ in _UNNAMED else name)


def may_read_entry(authorizer: Authorizer, entry: ConfigEntry) -> bool:
    """Return whether a token may read a config entry."""
    return may_read_name(type(entry), entry.entry_name, authorizer)


def _older_agent_keys(store: Store, request: ConfigEntryQuery) -> list[Key]:
    if request.kind != ONLY_CONTROLLERS or request.knows_gateway_settings:
        return []
    bound = store.config_entries.get(request.kind, request.name)
    return (
        [config_entry(*one) for one in gateway_entries(bound)] if isinstance(bound, BoundAPIGatewayConfigEntry) else []
    )


@read(
    "ConfigEntry.Get",
    ConfigEntryQuery,
    lambda request: (config_entry(request.kind, request.name),),
    watch_state=_older_agent_keys,
    absent=lambda entry: entry is None,
    cached_as=CachedType("config-entry"),
)
def get(store: Store, request: ConfigEntryQuery, authorizer: Authorizer) -> tuple[int, ConfigEntry | None]:
    """One config entry by kind and name; None if there is none."""
    require_read(record_of(request.kind), request.name, authorizer)
    entry = store.config_entries.get(request.kind, request.name)
    if isinstance(entry, BoundAPIGatewayConfigEntry) and not request.knows_gateway_settings:
        entry = for_older_agent(store, entry)
    return store.config_entries.index, entry


@read(
    "ConfigEntry.List",
    ConfigEntryQuery,
    lambda request: (config_entries(request.kind) if request.kind else table("config-entries"),),
    absent=lambda entries: not entries,
    cached_as=CachedType("config-entries"),
)
def list_(store: Store, request: ConfigEntryQuery, authorizer: Authorizer) -> long_reads.Rows[list[Any]]:
    """All config entries of one kind, whose class follows from the request; without a kind, all entries."""
    if request.kind:
        record_of(request.kind)
    if request.options.filter and request.kind != ServiceConfigEntry.KIND:
        raise InvalidRequest(f"filtering not supported for config entry kind={request.kind}")
    row_filter = long_reads.filter_of(request, ServiceConfigEntry)
    index, entries = store.config_entries.index, [*store.config_entries.list(request.kind)]
    visible = yield from long_reads.filter_readable(authorizer, entries, may_read_entry)
    return index, (yield from long_reads.apply_filter(row_filter, visible))


@read("ConfigEntry.ResolvedExportedServices", DCSpecificRequest, lambda request: EXPORTED)
def exported_services(
    store: Store, request: DCSpecificRequest, authorizer: Authorizer
) -> tuple[int, list[ResolvedExportedService]]:
    """The exported services, each with its consumers. Consul's own agents request this by gRPC."""
    authorizer.require("read", "mesh")
    peers = peers_by_service(store)
    exports = [
        ResolvedExportedService(service=name, consumers=Consumers(peers=tuple(sorted(peers[name] - {""}))))
        for name in sorted(peers)
    ]
    return max(store.config_entries.index, store.catalog.services_index()), exports


def _imported_keys(store: Store, request: DCSpecificRequest) -> list[Key]:
    return [peer_key(peering.name.lower(), table("services")) for peering in store.peerings.all()]


@read(
    "ConfigEntry.ImportedServices",
    DCSpecificRequest,
    lambda request: (table("peering"),),
    watch_state=_imported_keys,
    reply=Rows("Services", ImportedService),
)
def imported_services(
    store: Store, request: DCSpecificRequest, authorizer: Authorizer
) -> tuple[int, list[ImportedService]]:
    """The services that peers export to this cluster, without their proxies."""
    authorizer.require("read", "mesh")
    index, imports = store.peerings.index, []
    for peering in store.peerings.all():
        peer_index, names = store.tables.imported_names(peering.name.lower())
        index = max(index, peer_index)
        imports += [ImportedService(service=name, source_peer=peering.name) for name in names]
    return index or 1, sorted(imports, key=lambda one: (one.service, one.source_peer))


@read("ConfigEntry.ListAll", ConfigEntryListAllRequest, lambda request: (table("config-entries"),))
def list_all(
    store: Store, request: ConfigEntryListAllRequest, authorizer: Authorizer
) -> long_reads.Rows[list[ConfigEntry]]:
    """All config entries of several kinds. Secondaries copy them, so they include unconverted intentions."""
    kinds = frozenset(request.kinds or _FIRST_KINDS)
    index, listed = store.config_entries.index, store.intentions.with_old(store.config_entries.list())
    entries = [entry for entry in listed if entry.KIND in kinds]
    return index, (yield from long_reads.filter_readable(authorizer, entries, may_read_entry))
