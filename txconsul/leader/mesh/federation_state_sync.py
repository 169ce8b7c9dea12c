"""
Sends the addresses of this datacenter's mesh gateways to the primary datacenter.

Source: Consul's documentation of WAN federation through mesh gateways.
"""

from __future__ import annotations

from txconsul.api.methods.mesh import federation
from txconsul.door.method_registry import call_method
from txconsul.door.server_context import ServerContext
from txconsul.leader.state_watcher import StateWatcher
from txconsul.metrics.jobs import Job
from txconsul.records.mesh.federation import FederationState, FederationStateRequest
from txconsul.records.query import ITSELF, Context
from txconsul.state.db.watches import instances_of_kind, table

_KIND = "mesh-gateway"


class Federation(StateWatcher):
    """While leading: send the mesh gateways when they change."""

    name = "federation"

    def __init__(self, server: ServerContext, datacenter: str, interval: float = 0.0) -> None:
        """@param interval: the fewest seconds between two updates, so that a flapping gateway causes few writes."""
        super().__init__(server.store, server.clock)
        self._server = server
        self._datacenter = datacenter
        self._interval = interval
        self._sent: FederationState | None = None
        #: This datacenter's state in its own store, at the last check.
        self._replicated: FederationState | None = None
        self._job = Job("federation_state", server.clock.seconds)

    @property
    def jobs(self) -> list[Job]:
        """Its job, if this datacenter is a secondary one or has mesh gateways."""
        return [self._job] if self._server.primary or any(self._store.catalog.instances_of_kind(_KIND)) else []

    def startService(self) -> None:
        """Leadership was gained. The previous leader may have sent the present state."""
        present = self._store.tables.federation_states.rows.get(self._datacenter.lower())
        if present is not None:
            self._sent = FederationState(datacenter=self._datacenter, mesh_gateways=present.mesh_gateways)
        super().startService()

    def _check(self) -> None:
        gateways = tuple(self._store.catalog.instances_of_kind(_KIND))
        state = FederationState(datacenter=self._datacenter, mesh_gateways=gateways or None)
        row = self._store.tables.federation_states.rows.get(self._datacenter.lower())
        replicated = (
            None if row is None else FederationState(datacenter=self._datacenter, mesh_gateways=row.mesh_gateways)
        )
        if replicated != self._replicated and replicated != state:
            self._sent = None  # the primary has an older state: it was restored, or another datacenter has taken over
        self._replicated = replicated
        if state == self._sent:
            self._job.idle()
            self._watch_keys(instances_of_kind(_KIND), table("federation-states"))
            return
        request = FederationStateRequest(datacenter=self._datacenter, op="upsert", state=state)
        server = self._server
        if server.primary:  # that datacenter accepts this server only with a token
            done = call_method(server.ask, federation.apply, request, Context(token=server.acl.replication_token()))
        else:
            done = call_method(server.term.call, federation.apply, request, ITSELF)
        problem = "Cannot send this datacenter's mesh gateways to the primary datacenter"
        self._job.track(done).addCallbacks(
            self._on_sent, self._try_again, callbackArgs=(state,), errbackArgs=(problem,)
        )

    def _on_sent(self, result: object, state: FederationState) -> None:
        self._sent = state
        self._check_in(self._interval)
