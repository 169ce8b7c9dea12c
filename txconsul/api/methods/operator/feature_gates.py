"""
Reads and sets feature gates.

Each gate that was set is an entry of the system metadata, which servers of all releases keep, also in snapshots.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from twisted.logger import Logger

from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rows, Rule, read, server
from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.records.command import Command
from txconsul.records.operator.autopilot import SystemMetadataEntry, SystemMetadataRequest, metadata_request
from txconsul.records.operator.feature_gates import (
    ALWAYS_ENABLED,
    GATES,
    NOT_IMPLEMENTED,
    FeatureGate,
    FeatureGateQueryRequest,
    FeatureGateSetRequest,
    FeatureGateSetResponse,
)
from txconsul.records.operator.metadata_keys import FEATURE_GATE_KEYS
from txconsul.state.db.watches import metadata, table

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.state.store import Store

_log = Logger("txconsul.leader")


def stored_gates(store: Store) -> dict[str, SystemMetadataEntry]:
    """The entries of the gates that were set, by name."""
    rows = store.tables.metadata.rows
    return {name: entry for name in GATES if (entry := rows.get(f"{FEATURE_GATE_KEYS}/{name}")) is not None}


def gate_write(name: str, enabled: bool, source: str) -> SystemMetadataRequest:
    """The command that sets a gate."""
    value = f"{source}-{'enabled' if enabled else 'disabled'}"
    return metadata_request("upsert", f"{FEATURE_GATE_KEYS}/{name}", value)


def log_lack_of_effect(name: str, enabled: bool) -> None:
    """Warn if a gate's feature is not as it was set."""
    if enabled != GATES[name].is_implemented:
        why = "txconsul does not implement it" if enabled else "it is always enabled in txconsul"
        _log.warn("The feature gate {name} has no effect: {why}", name=name, why=why)


def gate_state(store: Store, name: str) -> FeatureGate:
    """Return the state of the feature gate C{name}. @raise InvalidRequest: there is no such gate."""
    definition = GATES.get(name)
    if definition is None:
        raise InvalidRequest(f"unknown feature gate {quote(name)}")
    stored, first = stored_gates(store), store.tables.autopilot.rows.get("")
    # Until a gate is set, the index is that of the datacenter's first settings. With 0, ?cas would check nothing.
    index = max((entry.modify_index for entry in stored.values()), default=first.create_index if first else 1)
    source, _, state = (stored[name].value if name in stored else "registry-default-disabled").rpartition("-")
    is_on = definition.is_implemented
    return FeatureGate(
        name=name,
        description=f"{definition.description} ({'always enabled' if is_on else 'not implemented'} in txconsul)",
        stage="experimental",
        min_version="2.1.0",
        before_minimum_version="disabled",
        desired_enabled=state == "enabled",
        effective_enabled=is_on,
        eligible=is_on,
        source=source,
        reason=ALWAYS_ENABLED if is_on else NOT_IMPLEMENTED,
        policy_index=index,
        status_index=index,
    )


def unimplemented_gates(store: Store) -> tuple[str, ...]:
    """The names of the gates that are enabled without effect."""
    gates = [gate_state(store, name) for name in stored_gates(store)]
    return tuple([gate.name for gate in gates if gate.desired_enabled and not gate.effective_enabled])


@read(
    "Operator.FeatureGateGet",
    FeatureGateQueryRequest,
    lambda request: (metadata(FEATURE_GATE_KEYS), table("autopilot-config")),
    reply=Rows("Features", FeatureGate),
)
def get_gates(store: Store, request: FeatureGateQueryRequest, authorizer: Authorizer) -> tuple[int, list[FeatureGate]]:
    """One gate, or all."""
    authorizer.require("read", "operator")
    gates = [gate_state(store, name) for name in ([request.name] if request.name else GATES)]
    return gates[0].policy_index, gates


@server("Operator.FeatureGateSet", FeatureGateSetRequest, Rule.WRITE, reply=FeatureGateSetResponse)
async def set_gate(
    server: ServerContext, request: FeatureGateSetRequest, authorizer: Authorizer
) -> FeatureGateSetResponse:
    """Enable or disable a feature gate. The Raft command has no compare-and-set, so a lock orders the writes."""
    authorizer.require("write", "operator")
    async with server.feature_gate_lock:
        gate = gate_state(server.store, request.name)
        if request.expected_policy_index not in (0, gate.policy_index):
            return FeatureGateSetResponse(applied=False, feature=gate)
        if (gate.source, gate.desired_enabled) != ("operator", request.enabled):
            await server.propose(Command.SYSTEM_METADATA, gate_write(request.name, request.enabled, "operator"))
            log_lack_of_effect(request.name, request.enabled)
        return FeatureGateSetResponse(applied=True, feature=gate_state(server.store, request.name))
