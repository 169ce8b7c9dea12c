"""
Replication of federation states, with the mesh gateways of each datacenter, from the primary datacenter.

Source: Consul's documentation of WAN federation through mesh gateways.
"""

from __future__ import annotations

from collections.abc import Awaitable, Sequence

from msgspec.structs import replace

from txconsul.api.methods.mesh import federation
from txconsul.door.read_responses import ReadResponse
from txconsul.door.server_context import ServerContext
from txconsul.leader.replication_reads import call_datacenter
from txconsul.leader.replicator import Change
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.command import Command
from txconsul.records.mesh.federation import FederationState, FederationStateRequest
from txconsul.records.query import QueryOptions


class FederationStates:
    name = "federation states"
    metric = "federation-state"
    needs_token = False

    def __init__(self, server: ServerContext) -> None:
        self._server = server

    def list_remote(self, options: QueryOptions) -> Awaitable[ReadResponse[Sequence[FederationState]]]:
        """List the federation states that are stored in the primary datacenter."""
        request = DCSpecificRequest(datacenter=self._server.primary, options=options)
        return call_datacenter(self._server, federation.list_, request)

    def key(self, record: FederationState) -> str:
        """The datacenter's name."""
        return record.datacenter.lower()

    def label(self, record: FederationState) -> str:
        """The datacenter's name."""
        return record.datacenter

    def is_automatic(self, record: FederationState) -> bool:
        """Return True: each datacenter writes its own state, and does so again if it is missing."""
        return True

    def local_index(self) -> int:
        """Return 0: users write none."""
        return 0

    def present(self) -> list[FederationState]:
        """The federation states that are stored in this datacenter."""
        return [*self._server.store.tables.federation_states.rows.values()]

    def is_same(self, ours: FederationState, theirs: FederationState) -> bool:
        """Compare everything except the local indexes."""
        return replace(_copy(theirs), create_index=ours.create_index, modify_index=ours.modify_index) == ours

    async def readable(self, records: Sequence[FederationState]) -> list[bool]:
        """True for each state: a token that may list them may read all."""
        return [True] * len(records)

    async def changes(self, gone: Sequence[FederationState], changed: Sequence[FederationState]) -> list[Change]:
        """One command for each state."""
        datacenter = self._server.status.datacenter
        writes = [*(("delete", state) for state in gone), *(("upsert", _copy(state)) for state in changed)]
        return [
            (Command.FEDERATION_STATE, FederationStateRequest(datacenter=datacenter, op=op, state=state))
            for op, state in writes
        ]

    async def recovery(self, refused: Sequence[Change]) -> list[Change]:
        """No commands: states do not depend on each other, so no other order helps."""
        return []


def _copy(theirs: FederationState) -> FederationState:
    """Return the local copy of a state, which contains its index in the primary datacenter."""
    return replace(theirs, primary_modify_index=theirs.modify_index)
