"""
The settings of a server, from the agent's configuration.
"""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from txconsul.agent.reloadable import Part, at_once
from txconsul.api.methods.kv.sessions import SESSION_TTL_MIN
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.mesh_validation import parse_bootstrap_entry
from txconsul.configuration.sections.kv_replication import replications_of
from txconsul.language.duration import SECOND
from txconsul.leader.catalog.coordinates import PERIOD_SECONDS
from txconsul.raft.runner import Consensus, SnapshotPolicy
from txconsul.raft.timing import Timing
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.kv.replication import KeyReplication
from txconsul.records.mesh.ca import CAConfiguration
from txconsul.records.operator.autopilot import DEFAULT_AUTOPILOT, AutopilotConfig
from txconsul.state.kv_events.history import HistoryLimits

#: Defaults of C{connect.ca_config} that are written to the state of a new cluster.
_AUTHORITY_DEFAULTS = {"LeafCertTTL": "72h", "IntermediateCertTTL": "8760h", "RootCertTTL": "87600h"}


class ServerSettings(Struct, frozen=True, kw_only=True):
    """
    The part of the agent's configuration that a server needs. It is never sent or stored.

    @ivar id: the node's UUID.
    @ivar address: the address of its Raft, C{host:port}.
    @ivar bootstrap: form a group alone, if it has none.
    @ivar registration: the catalog entry of its node.
    @ivar read_replica: it is meant to have no vote.
    @ivar follower_reads: serve linearizable reads also while not leading.
    @ivar session_ttl_min: ns.
    @ivar intention_policy: C{default_intention_policy}.
    @ivar disable_kv_key_validation: keys with dot segments or a leading slash may be written.
    @ivar default_query_time: seconds that a blocking query waits by default; C{max_query_time}: at most.
    @ivar hold_timeout: seconds that a request waits for a leader (Consul's C{rpc_hold_timeout}).
    @ivar autopilot: the first settings of a new group.
    @ivar coordinates: nodes may send coordinates (no C{disable_coordinates}).
    @ivar coordinate_period: seconds between two writes of coordinates.
    @ivar connect: whether there is a service mesh.
    @ivar authority: the first configuration of the certificate authority; None without a mesh.
    @ivar domain: of DNS.
    @ivar primary: the primary datacenter; empty if this is it.
    @ivar federation_state_interval: the fewest seconds between two updates of its mesh gateways there.
    @ivar access: C{acl.default_policy}; empty if ACLs are disabled.
    @ivar key_lists: C{acl.enable_key_list_policy}.
    @ivar initial_token: the secret of the initial management token; empty for none.
    @ivar config_entries: the first ones of a new cluster.
    @ivar feature_gates: the first ones of a datacenter, with their states.
    @ivar peering: whether there may be cluster peers.
    @ivar kv_events: how much of the keys' changes is kept, if the stores have a history.
    @ivar kv_replication: which keys are copied from other datacenters.
    @ivar takes_snapshots: whether scheduled snapshots are configured.
    """

    id: str
    name: str
    datacenter: str
    address: str
    bootstrap: bool
    registration: RegisterRequest
    read_replica: bool = False
    follower_reads: bool = False
    timing: Timing = Timing()
    policy: SnapshotPolicy = SnapshotPolicy()
    session_ttl_min: int = SESSION_TTL_MIN
    disable_kv_key_validation: bool = False
    intention_policy: str = ""
    default_query_time: float = 300.0
    max_query_time: float = 600.0
    hold_timeout: float = 7.0
    autopilot: AutopilotConfig = DEFAULT_AUTOPILOT
    coordinates: bool = True
    coordinate_period: float = PERIOD_SECONDS
    connect: bool = True
    authority: CAConfiguration | None = None
    domain: str = "consul."
    primary: str = ""
    federation_state_interval: float = 0.0
    access: str = ""
    key_lists: bool = False
    initial_token: str = ""
    config_entries: tuple[ConfigEntry, ...] = ()
    feature_gates: tuple[tuple[str, bool], ...] = ()
    peering: bool = True
    kv_events: HistoryLimits = HistoryLimits()
    kv_replication: tuple[KeyReplication, ...] = ()
    takes_snapshots: bool = False


def server_settings(configuration: AgentConfiguration, node_id: str, registration: RegisterRequest) -> ServerSettings:
    """Return a server's settings. @param registration: the catalog entry of its node."""
    snapshots = configuration.snapshot_agent
    return ServerSettings(
        id=node_id,
        name=configuration.node_name,
        datacenter=configuration.datacenter,
        address=str(configuration.rpc_advertise),
        bootstrap=configuration.bootstrap or configuration.bootstrap_expect == 1 or configuration.dev_mode,
        registration=registration,
        read_replica=configuration.read_replica,
        follower_reads=configuration.read_replica or configuration.performance.follower_reads,
        timing=replace(
            Timing.for_multiplier(configuration.performance.raft_multiplier),
            pre_votes=not configuration.raft.prevote_disabled,
        ),
        policy=snapshot_policy(configuration),
        session_ttl_min=int(configuration.session_ttl_min * SECOND) or SESSION_TTL_MIN,
        intention_policy=configuration.default_intention_policy,
        disable_kv_key_validation=configuration.disable_kv_key_validation,
        default_query_time=configuration.default_query_time,
        max_query_time=configuration.max_query_time,
        hold_timeout=configuration.performance.rpc_hold_timeout,
        autopilot=_autopilot(configuration),
        coordinates=not configuration.disable_coordinates,
        coordinate_period=configuration.coordinate_update_period,
        connect=configuration.connect.enabled,
        authority=_authority(configuration),
        domain=configuration.domain,
        federation_state_interval=configuration.federation_state_interval,
        feature_gates=tuple(configuration.feature_gates.items()),
        config_entries=tuple(map(parse_bootstrap_entry, configuration.config_entries))
        if configuration.primary_datacenter == configuration.datacenter
        else (),
        primary=""
        if configuration.primary_datacenter == configuration.datacenter
        else configuration.primary_datacenter,
        access=configuration.acl.default_policy if configuration.acl.enabled else "",
        key_lists=configuration.acl.enable_key_list_policy,
        initial_token=configuration.acl.tokens.get("initial_management", ""),
        peering=configuration.peering_enabled,
        kv_events=HistoryLimits(
            configuration.kv_events.max_entries, configuration.kv_events.max_bytes, configuration.kv_events.max_age
        ),
        kv_replication=replications_of(configuration.kv_replication, configuration.datacenter),
        takes_snapshots=bool(snapshots.interval and (snapshots.directories or snapshots.buckets)),
    )


def _authority(configuration: AgentConfiguration) -> CAConfiguration | None:
    """Return the initial configuration of the certificate authority, or None if the service mesh is disabled."""
    if not configuration.connect.enabled:
        return None
    return CAConfiguration(
        provider=configuration.connect.ca_provider or "consul",
        cluster_id=configuration.connect.ca_config.get("cluster_id", ""),
        config={**_AUTHORITY_DEFAULTS, **configuration.connect.ca_config},
    )


def _autopilot(configuration: AgentConfiguration) -> AutopilotConfig:
    """Return the initial Autopilot settings of a new Raft group."""
    autopilot = configuration.autopilot
    return AutopilotConfig(
        cleanup_dead_servers=autopilot.cleanup_dead_servers,
        last_contact_threshold=round(autopilot.last_contact_threshold * SECOND),
        max_trailing_logs=autopilot.max_trailing_logs,
        min_quorum=autopilot.min_quorum,
        server_stabilization_time=round(autopilot.server_stabilization_time * SECOND),
        redundancy_zone_tag=autopilot.redundancy_zone_tag,
        disable_upgrade_migration=autopilot.disable_upgrade_migration,
        upgrade_version_tag=autopilot.upgrade_version_tag,
    )


def snapshot_policy(configuration: AgentConfiguration) -> SnapshotPolicy:
    """The policy from C{raft_snapshot_threshold}, C{raft_snapshot_interval} and C{raft_trailing_logs}."""
    raft = configuration.raft
    return SnapshotPolicy(
        threshold=raft.snapshot_threshold, interval=raft.snapshot_interval, trailing=raft.trailing_logs
    )


def reloadable_snapshots(consensus: Consensus) -> Part:
    """Reloads the L{snapshot_policy}."""
    return at_once(lambda configuration: consensus.change_policy(snapshot_policy(configuration)))
