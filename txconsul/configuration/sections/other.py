"""
Settings without a field of their own in L{AgentConfiguration}: some are part of another one's value, most have no
effect.

Source: Consul's "Agent configuration file reference".
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from msgspec.structs import replace

from txconsul.configuration.sections.cluster import TLSProtocol
from txconsul.configuration.sections.definitions import CHECK, SERVICE
from txconsul.configuration.setting_declaration import Setting, SettingGroup, Type, iter_settings
from txconsul.configuration.value_types import (
    BOOL,
    DURATION,
    FLOAT,
    INT,
    STRING,
    STRINGS,
    BlockKind,
    BlockList,
    ValueKind,
)


def _settings(kind: ValueKind, keys: str, **options: Any) -> Iterator[Setting]:
    """Settings that differ in nothing but their keys."""
    for key in keys.split():
        yield Setting(key=key, type=Type(kind), **options)


def _token(name: str, debug: str, help: str, *, reload: bool = True) -> Setting:
    return Setting(help, debug, key=f"acl.tokens.{name}", reload=reload)


_SEGMENT = BlockKind(dict.fromkeys(("advertise", "bind", "name"), STRING) | {"port": INT, "rpc_listener": BOOL})
_CLOUD = BlockKind(
    dict.fromkeys(("resource_id", "client_id", "client_secret", "hostname", "auth_url", "scada_address"), STRING),
    whole=True,
)

_TLS_DEFAULTS = SettingGroup(
    "tls.defaults.", reload=True, defaults={"tls_min_version": "TLSv1_2"}, unused=("use_auto_cert",)
)

OTHER_SETTINGS: tuple[Setting, ...] = (
    # ---- parts of other values ----
    Setting("The agent's IPv4 address for this datacenter.", key="advertise_addr_ipv4"),
    Setting("The agent's IPv6 address for this datacenter.", key="advertise_addr_ipv6"),
    Setting("The agent's IPv4 address for other datacenters.", key="advertise_addr_wan_ipv4"),
    Setting("The agent's IPv6 address for other datacenters.", key="advertise_addr_wan_ipv6"),
    Setting("A single service, added to `services`.", key="service", type=Type(SERVICE), reload=True),
    Setting("A single check, added to `checks`.", key="check", type=Type(CHECK), reload=True),
    Setting(
        "Prefixes of metrics to keep (`+`) or to drop (`-`); the longest match applies.",
        key="telemetry.prefix_filter",
        type=Type(STRINGS),
        reload=True,
    ),
    Setting(
        "Accepted, but never off: log entries have checksums, which are verified whenever they are read.",
        key="raft_logstore.verification.enabled",
        type=Type(BOOL),
        otherwise="`true`",
    ),
    Setting(
        "Accepted, but not needed: entries are verified when they are read.",
        key="raft_logstore.verification.interval",
        type=Type(DURATION),
    ),
    _token("agent", "ACLTokens.ACLAgentToken", "Token for the agent's own requests."),
    _token("agent_recovery", "ACLTokens.ACLAgentRecoveryToken", "Token for `/v1/agent` while no server responds."),
    _token(
        "config_file_service_registration",
        "ACLTokens.ACLConfigFileRegistrationToken",
        "Token for registering the services and checks of configuration files.",
    ),
    _token("default", "ACLTokens.ACLDefaultToken", "Token for requests that have none."),
    _token("dns", "ACLTokens.ACLDNSToken", "Token for DNS queries."),
    _token(
        "initial_management",
        "ACLInitialManagementToken",
        "Initial token of a new cluster, with all permissions.",
        reload=False,
    ),
    _token(
        "replication",
        "ACLTokens.ACLReplicationToken",
        "Token for replicating ACLs from the primary datacenter, and keys from any.",
    ),
    *(replace(setting, path="", debug="") for setting in iter_settings(TLSProtocol, _TLS_DEFAULTS)),
    # ---- without effect ----
    # As in Consul, a JWT can always be used again.
    *_settings(BOOL, "auto_config.authorization.static.allow_reuse", neutral=True),
    *_settings(DURATION, "telemetry.certificate.cache_duration"),
    *_settings(BOOL, "telemetry.certificate.exclude_auto_renewable", neutral=True),
    *_settings(BOOL, "reporting.license.enabled", neutral=False),
    *_settings(BOOL, "telemetry.disable_per_tenancy_usage_metrics", neutral=True),
    *_settings(
        BOOL,
        "acl.msp_disable_bootstrap audit.rpc_enabled dns_config.prefer_namespace raft_logstore.boltdb.no_freelist_sync",
    ),
    *_settings(
        STRING,
        "license_path partition telemetry.circonus_api_app telemetry.circonus_api_token"
        " telemetry.circonus_api_url telemetry.circonus_broker_id telemetry.circonus_broker_select_tag"
        " telemetry.circonus_check_display_name telemetry.circonus_check_force_metric_activation"
        " telemetry.circonus_check_id telemetry.circonus_check_instance_id telemetry.circonus_check_search_tag"
        " telemetry.circonus_check_tags telemetry.circonus_submission_interval telemetry.circonus_submission_url"
        " ui_config.metrics_provider_options_json",
    ),
    *_settings(STRINGS, "ui_config.metrics_provider_files"),
    *_settings(_CLOUD, "cloud"),
    *_settings(BOOL, "global_registry.enabled reap", neutral=False),
    *_settings(BOOL, "global_registry.tls_skip_verify"),
    *_settings(
        STRING,
        "global_registry.address global_registry.ca_file global_registry.cluster_id global_registry.token"
        " global_registry.token_file",
    ),
    *_settings(
        INT, "global_registry.delta_flush_interval global_registry.snapshot_interval limits.rpc_max_header_bytes"
    ),
    *_settings(DURATION, "reporting.snapshot_retention_time"),
    *_settings(STRING, "connect.virtual_ip_cidr_v4 connect.virtual_ip_cidr_v6"),
    *_settings(
        BlockList(BlockKind({"accessor_id": STRING, "secret_id": STRING})), "acl.tokens.managed_service_provider"
    ),
    *_settings(BOOL, "disable_anonymous_signature", debug="DisableAnonymousSignature", dev=True, neutral=True),
    *_settings(STRINGS, "experiments", debug="Experiments"),
    *_settings(STRING, "segment", debug="SegmentName", flag="segment"),
    *_settings(BlockList(_SEGMENT), "segments", debug="Segments"),
    # ---- not for users ----
    *_settings(DURATION, "ae_interval", debug="AEInterval", default="1m", fixed=True),
    *_settings(DURATION, "check_deregister_interval_min", debug="CheckDeregisterIntervalMin", default="1m", fixed=True),
    *_settings(DURATION, "check_reap_interval", debug="CheckReapInterval", default="30s", fixed=True),
    *_settings(
        INT, "consul.coordinate.update_batch_size", debug="ConsulCoordinateUpdateBatchSize", default=128, fixed=True
    ),
    *_settings(
        INT, "consul.coordinate.update_max_batches", debug="ConsulCoordinateUpdateMaxBatches", default=5, fixed=True
    ),
    *_settings(
        DURATION,
        "consul.server.health_interval",
        debug="ConsulServerHealthInterval",
        default="2s",
        dev="10ms",
        fixed=True,
    ),
    *_settings(INT, "segment_limit", debug="SegmentLimit", default=64, neutral=64),
    *_settings(INT, "segment_name_limit", debug="SegmentNameLimit", default=64, fixed=True),
    *_settings(DURATION, "sync_coordinate_interval_min", debug="SyncCoordinateIntervalMin", default="15s", fixed=True),
    *_settings(FLOAT, "sync_coordinate_rate_target", debug="SyncCoordinateRateTarget", default=64.0, fixed=True),
    *_settings(STRING, "build_date revision version version_metadata version_prerelease", fixed=True),
    *_settings(DURATION, "connect.test_ca_leaf_root_change_spread", fixed=True),
    *_settings(BOOL, "peering.test_allow_peer_registrations", fixed=True),
    *_settings(
        DURATION,
        "license_poll_base_time license_poll_max_time license_update_base_time license_update_max_time",
        fixed=True,
    ),
)
