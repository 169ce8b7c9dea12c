"""Gauges of a server's Raft and state, computed when they are read. Source: Consul's "Agent telemetry reference"."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from math import nan

from txconsul.agent.introspection.host_info import DiskUsage
from txconsul.agent.server.server import ServerService
from txconsul.connect.ca.root_records import signer_ends
from txconsul.errors import NO_SPACE
from txconsul.language.duration import SECOND
from txconsul.language.go.time import unpack_time
from txconsul.metrics.metrics import Gauge
from txconsul.raft.autopilot import Health
from txconsul.records.config_entry.kinds import KINDS
from txconsul.records.raft.log import NO_TIME
from txconsul.state.schema.usage import MESH


def server_gauges(server: ServerService) -> Iterable[Gauge]:
    """Return the gauges for a server's role, Raft indexes, sessions, blocking queries and Autopilot's health."""
    consensus = server.consensus
    health = server.autopilot.health if consensus.is_leader else None  # only the leader knows this
    return (
        Gauge("raft.applied_index", consensus.applied_index),
        Gauge("raft.last_index", consensus.last_index),
        Gauge("raft.commit_index", consensus.commit_index),
        Gauge("raft.fsm.lastRestoreDuration", server.machine.restored_seconds * 1000),
        Gauge("server.isLeader", int(server.context.status.is_leader)),
        Gauge("session_ttl.active", server.duties.timers.active),
        Gauge("rpc.queries_blocking", server.context.blocking),
        Gauge("raft.peers", len(consensus.configuration.servers)),
        Gauge("autopilot.healthy", nan if health is None else int(health.healthy)),
        Gauge("autopilot.failure_tolerance", nan if health is None else health.failure_tolerance),
        *_zone_gauges(health),
    )


def _zone_gauges(health: Health | None) -> Iterable[Gauge]:
    if health is None or not health.zone_tag:
        return ()
    from txconsul.leader.autopilot_zone_state import zone_gauges

    return zone_gauges(health)


def disk_gauges(server: ServerService, disk_usage: DiskUsage) -> Iterator[Gauge]:
    """Whether a server's disk is full, and how much of it is free. That was measured after the previous call."""
    disk_usage.refresh()
    usage = disk_usage.latest
    yield Gauge("data_dir.full", int(server.consensus.obstacle == NO_SPACE))
    yield Gauge("data_dir.free_percent", 100 - usage["usedPercent"] if usage else nan)


def log_age_gauge(server: ServerService, now: float) -> Gauge:
    """Milliseconds since the oldest log entry was written, on the leader. @param now: in seconds since 1970."""
    written = server.consensus.oldest_time() if server.consensus.is_leader else NO_TIME
    age = nan if written == NO_TIME else max(0.0, now - unpack_time(written) / SECOND) * 1000
    return Gauge("raft.leader.oldestLogAge", age)


def authority_gauges(server: ServerService, now: float) -> Iterator[Gauge]:
    """Yield gauges of the seconds until the mesh's CA certificates expire. @param now: in seconds since 1970."""
    root = next((root for root in server.store.tables.ca_roots.rows.values() if root.active), None)
    root_expiry = signing_expiry = nan
    if root is not None:
        root_expiry = signing_expiry = unpack_time(root.not_after) / SECOND
        if root.intermediate_certs:
            signing_expiry = signer_ends(root)
    yield Gauge("mesh.active-root-ca.expiry", root_expiry - now)
    yield Gauge("mesh.active-signing-ca.expiry", signing_expiry - now)


def state_gauges(server: ServerService, datacenter: str) -> Iterator[Gauge]:
    """Yield a gauge with the number of objects of each type in the replicated state."""
    tables = server.store.tables
    labels = (("datacenter", datacenter),)
    yield from (
        Gauge("state.nodes", len(tables.nodes.rows), labels),
        Gauge("state.services", len(tables.services_by_name), labels),
        Gauge("state.service_instances", len(tables.services.rows), labels),
        Gauge("state.kv_entries", len(tables.kv), labels),
        Gauge("state.peerings", len(tables.peerings.rows), labels),
    )
    for kind in KINDS:
        yield Gauge("state.config_entries", tables.config_entries_by_kind.count(kind), (*labels, ("kind", kind)))
    for kind in MESH:
        yield Gauge("state.connect_instances", tables.usage.counts[kind], (*labels, ("kind", kind)))
