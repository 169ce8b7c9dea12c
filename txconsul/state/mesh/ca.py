"""
The replicated state of the mesh's certificate authority.

Nothing is signed or created here. The data is that of Consul's leaders, so that Consul's servers and those of txconsul
can work in one group.

Source: Consul's documentation of the service mesh's certificate management; docs/internals/wire/raft.md, section 2.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.errors import InvalidRequest
from txconsul.records.mesh.ca import CAConfiguration, CAConsulProviderState, CALeafRequest, CARequest, CARoot
from txconsul.state.db.table import with_indexes
from txconsul.state.schema.names import ROOTS

if TYPE_CHECKING:
    from txconsul.state.schema.tables import Tables

#: Entries of the index table.
BUILTIN, SERIAL = "connect-ca-builtin", "connect-ca-builtin-serial"


class ConnectCA:
    """Reads and writes the roots by id, the states of the built-in provider by id, and the configuration."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables

    def change(self, index: int, request: CARequest) -> object:
        """
        Apply a Raft command that changes the CA's roots, configuration or provider state.

        @return: whether something was changed; for C{increment-provider-serial} the new number, for C{set-config}
            without a ModifyIndex None.
        @raise InvalidRequest: the command is refused.
        """
        match request.op:
            case "set-config":
                return self._set_config(index, request.config or CAConfiguration())
            case "set-roots":
                return self._set_roots(index, request.index, request.roots or ())
            case "set-provider-state":
                return self._set_provider_state(index, request.provider_state or CAConsulProviderState())
            case "delete-provider-state":
                return self._delete_provider_state(index, (request.provider_state or CAConsulProviderState()).id)
            case "set-roots-config":
                self._set_roots(index, request.index, request.roots or ())
                try:
                    return self._replace_config(index, request.config or CAConfiguration())
                except InvalidRequest as refusal:
                    return refusal  # the roots are replaced all the same, as in Consul
            case "increment-provider-serial":
                return self._increment_serial()
        raise InvalidRequest(f"Invalid CA operation '{request.op}'")

    def apply_leaf_request(self, index: int, request: CALeafRequest) -> object:
        """Return the command's index for a new leaf certificate. Nothing is stored, as in Consul."""
        if request.op != "increment-index":
            raise InvalidRequest(f"Invalid CA operation '{request.op}'")
        return index

    # ---- the configuration ----

    def _set_config(self, index: int, config: CAConfiguration) -> object:
        if config.modify_index:
            return self._replace_config(index, config)
        self._write_config(index, config)
        return None

    def _replace_config(self, index: int, config: CAConfiguration) -> bool:
        present = self._tables.ca_config.rows.get("")
        if config.modify_index != (0 if present is None else present.modify_index):
            raise InvalidRequest("ModifyIndex did not match existing")
        self._write_config(index, config)
        return True

    def _write_config(self, index: int, config: CAConfiguration) -> None:
        table = self._tables.ca_config
        present = table.rows.get("")
        if present is not None and not config.cluster_id:
            config = replace(config, cluster_id=present.cluster_id)
        table.put("", with_indexes(config, index, present))

    # ---- roots ----

    def _set_roots(self, index: int, expected: int, roots: tuple[CARoot | None, ...]) -> bool:
        """Replace all roots. As in Consul, the result is True even if the index was outdated and nothing changed."""
        new_roots = [root or CARoot() for root in roots]
        if sum(root.active for root in new_roots) != 1:
            raise InvalidRequest("there must be exactly one active CA")
        tables = self._tables
        if tables.index(ROOTS) != expected:
            return True
        if not all(root.id for root in new_roots):
            raise InvalidRequest("Missing CA Root ID")
        present = dict(tables.ca_roots.rows)
        for id in present:
            tables.ca_roots.remove(id)
        for root in new_roots:
            tables.ca_roots.put(root.id, with_indexes(root, index, present.get(root.id)))
        tables.indexes.put(ROOTS, index)
        return True

    # ---- the built-in provider ----

    def _set_provider_state(self, index: int, state: CAConsulProviderState) -> bool:
        tables = self._tables
        if not state.id:
            raise InvalidRequest("failed updating built-in CA state: missing value for index 'id'")
        tables.write(index, tables.ca_builtin, state.id, state)
        return True

    def _delete_provider_state(self, index: int, id: str) -> bool:
        tables = self._tables
        if id in tables.ca_builtin.rows:
            tables.ca_builtin.remove(id)
            tables.indexes.put(BUILTIN, index)
        return True

    def _increment_serial(self) -> int:
        """Serial numbers continue from the indexes, which were used as serial numbers in the past."""
        tables = self._tables
        last = tables.indexes.rows.get(SERIAL)
        number = (tables.index(BUILTIN) if last is None else last) + 1
        tables.indexes.put(SERIAL, number)
        return number
