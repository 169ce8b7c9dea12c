"""
Config entries, by kind and name. Both are case-insensitive.

Source: Consul's documentation of configuration entries; docs/internals/wire/raft.md, section 2.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from txconsul.errors import InvalidRequest
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.gateway_status import Status
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.config_entry.terminating_gateway import TerminatingGatewayConfigEntry
from txconsul.state.catalog.registrations import CatalogWriter, raise_mesh_indexes
from txconsul.state.catalog.virtual_ips import ADDRESSED_KINDS, VirtualIPs
from txconsul.state.mesh.config_entry_validation import EntriesAfterChange, check_change

if TYPE_CHECKING:
    from txconsul.state.schema.tables import Tables

#: The entry of the index table.
INDEX = "config-entries"


class ConfigEntries:
    """Reads and writes config entries."""

    def __init__(self, tables: Tables, virtual_ips: VirtualIPs, registrations: CatalogWriter) -> None:
        self._tables = tables
        self._registrations = registrations
        self._virtual_ips = virtual_ips

    # ---- reading ----

    def get(self, kind: str, name: str) -> ConfigEntry | None:
        """One entry."""
        return self._tables.config_entries.rows.get((kind.lower(), name.lower()))

    def list(self, kind: str = "") -> tuple[ConfigEntry, ...]:
        """All entries, or all of a kind, sorted by kind and name."""
        tables = self._tables
        keys = tables.config_entries_by_kind.keys(kind.lower()) if kind else tables.config_entries.rows
        return tuple([tables.config_entries.rows[key] for key in sorted(keys)])

    @property
    def index(self) -> int:
        """The index of the last change of any entry, which all responses have."""
        return self._tables.index(INDEX)

    def check(self, entry: ConfigEntry, *, deleted: bool) -> None:
        """@raise InvalidRequest: writing or deleting this entry would conflict with other entries."""
        check_change(EntriesAfterChange(self._tables, entry, deleted=deleted))

    # ---- writing ----

    def change(self, index: int, request: ConfigEntryRequest) -> object:
        """
        Apply a Raft command that writes or deletes a config entry.

        @return: whether the entry was written; False if the comparison failed, None for C{delete}.
        @raise InvalidRequest: the change conflicts with other entries, or the operation is unknown.
        """
        entry, op = request.entry, request.op
        if op in ("delete", "delete-unchecked"):
            self._delete(index, entry, checks=op == "delete")
            return None
        present = self.get(entry.KIND, entry.entry_name)
        if op == "upsert-unchecked":
            self._put(index, entry, present, keeps_status=True, checks=False)
            return True
        if op == "delete-cas":
            if present is None or present.modify_index != entry.modify_index:
                return False
            self._delete(index, entry)
            return True
        if op not in ("upsert", "upsert-cas", "upsert-with-status-cas"):
            raise InvalidRequest(f"invalid config entry operation type: {op}")
        # 0 means that the entry must not exist
        if op != "upsert" and entry.modify_index != (0 if present is None else present.modify_index):
            return False
        self._put(index, entry, present, keeps_status=op != "upsert-with-status-cas")
        return True

    def _put(self, index: int, entry: ConfigEntry, present: Any, keeps_status: bool, checks: bool = True) -> None:
        overrides: dict[str, object] = {
            "create_index": index if present is None else present.create_index,
            "modify_index": index,
        }
        if keeps_status and "status" in entry.__struct_fields__:
            overrides["status"] = Status() if present is None else present.status
        if present is not None and checks:
            entry = entry.inherit_from(present)
        entry = replace(entry, **overrides)
        tables = self._tables
        if checks:
            check_change(EntriesAfterChange(tables, entry, deleted=False))
        if _has_virtual_ip(entry) and self._virtual_ips.enabled:
            self._virtual_ips.assign(index, entry.entry_name)
        gateway_services = {*tables.gateways.services_of_entry(present)}
        # any service with the gateway's name counts as a gateway here: see CatalogWriter.readdress
        has_instances = entry.entry_name.lower() in tables.services_by_name
        unreachable = set() if has_instances else {name for name in gateway_services if not tables.can_reach(name)}
        tables.config_entries.put((entry.KIND, entry.entry_name.lower()), entry)
        tables.raise_index(index, INDEX)
        raise_mesh_indexes(tables, index, sorted(gateway_services.union(tables.gateways.services_of_entry(entry))))
        if isinstance(entry, TerminatingGatewayConfigEntry) and (present is None or present.services != entry.services):
            self._registrations.readdress(index, entry.name)
            for name in sorted(unreachable.difference([service.name.lower() for service in entry.services or ()])):
                self._virtual_ips.release(index, name)

    def _delete(self, index: int, entry: ConfigEntry, checks: bool = True) -> None:
        tables = self._tables
        key = entry.KIND, entry.entry_name.lower()
        present = tables.config_entries.rows.get(key)
        if present is None:
            return
        if checks:
            check_change(EntriesAfterChange(tables, entry, deleted=True))
        gateway_services = tables.gateways.services_of_entry(present)
        tables.config_entries.remove(key)
        tables.indexes.put(INDEX, index)
        raise_mesh_indexes(tables, index, sorted(gateway_services))
        if _has_virtual_ip(present):
            self._virtual_ips.release(index, present.entry_name)


def _has_virtual_ip(entry: ConfigEntry) -> bool:
    """Whether the entry gives its service a virtual address in the mesh."""
    return entry.KIND in ADDRESSED_KINDS and (entry.KIND != "service-intentions" or "*" not in entry.entry_name)
