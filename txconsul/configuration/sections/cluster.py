"""
Sections about servers and the cluster: Raft, TLS, gossip, access control and the mesh.

Source: Consul's "Agent configuration file reference".
"""

from collections.abc import Mapping
from typing import Any

from txconsul.configuration.merged_values import MergedValues
from txconsul.configuration.sections.transports import federates_through_gateways
from txconsul.configuration.setting_declaration import (
    CommaSeparated,
    SecondOrMore,
    Section,
    Size,
    TimeoutSeconds,
    Unsigned,
    computed_field,
    section,
    setting,
)
from txconsul.language.ip_addresses import parse_ip
from txconsul.storage.defaults import SEGMENT_BYTES

_MIB = 1024 * 1024
#: The defaults for snapshots of Raft. As in Consul, 0 stands for them.
_SNAPSHOT_SECONDS, _SNAPSHOT_THRESHOLD, _TRAILING_LOGS = 30.0, 16384, 10240
#: How CA providers' keys are spelled once they are configuration of the CA.
CA_KEYS = {
    "private_key": "PrivateKey",
    "root_cert": "RootCert",
    "intermediate_cert_ttl": "IntermediateCertTTL",
    "address": "Address",
    "token": "Token",
    "root_pki_path": "RootPKIPath",
    "root_pki_namespace": "RootPKINamespace",
    "intermediate_pki_path": "IntermediatePKIPath",
    "intermediate_pki_namespace": "IntermediatePKINamespace",
    "ca_file": "CAFile",
    "ca_path": "CAPath",
    "cert_file": "CertFile",
    "key_file": "KeyFile",
    "tls_server_name": "TLSServerName",
    "tls_skip_verify": "TLSSkipVerify",
    "existing_arn": "ExistingARN",
    "delete_on_exit": "DeleteOnExit",
    "leaf_cert_ttl": "LeafCertTTL",
    "csr_max_per_second": "CSRMaxPerSecond",
    "csr_max_concurrent": "CSRMaxConcurrent",
    "private_key_type": "PrivateKeyType",
    "private_key_bits": "PrivateKeyBits",
    "root_cert_ttl": "RootCertTTL",
}


class Performance(Section, frozen=True, kw_only=True):
    """C{performance}."""

    raft_multiplier: int = setting("Multiplier for Raft's timeouts, 1 to 10; higher for slow machines.", "", 5, dev=1)
    leave_drain_time: float = setting("How long a leaving server still handles requests.", "LeaveDrainTime", "5s")
    rpc_hold_timeout: TimeoutSeconds = setting(
        "How long a request waits for a leader to be elected.", "RPCHoldTimeout", "7s"
    )
    follower_reads: bool = setting(
        "Let a follower serve default and consistent reads itself, with a read index from the leader.", default=False
    )
    grpc_keepalive_interval: SecondOrMore = setting(
        "Idle time after which Envoys and cluster peers get a keepalive ping.", "GRPCKeepaliveInterval", "30s"
    )
    grpc_keepalive_timeout: SecondOrMore = setting(
        "Timeout for the response to a keepalive ping. Then the connection is closed.", "GRPCKeepaliveTimeout", "20s"
    )
    enable_xds_load_balancing: bool = setting(
        "Servers spread the proxies without an agent among themselves. Turn it off behind a load balancer.",
        "EnableXDSLoadBalancing",
        True,
    )


class KVEventsSection(Section, frozen=True, kw_only=True):
    """C{kv_events}."""

    enabled: bool = setting("Record a history of KV changes, for `/v1/txconsul/kv/events`.", default=False)
    max_entries: Size = setting("Maximum number of log entries in the history.", default=1_000_000)
    max_bytes: Size = setting("Maximum size of the history, in bytes.", default=256 * _MIB)
    max_age: SecondOrMore = setting("Maximum age of the changes in the history.", default="24h")

    @staticmethod
    def derive_fields(values: MergedValues) -> dict[str, object]:
        for key, minimum in (("kv_events.max_entries", 1), ("kv_events.max_bytes", _MIB)):
            values.add_error_if(
                values.number(key) < minimum, key, f"{key} cannot be {values.number(key)}. Must be at least {minimum}"
            )
        return {}


class RaftSettings(Section, frozen=True, kw_only=True):
    """C{raft_*}, and the timeouts with C{performance.raft_multiplier} in them."""

    protocol: int = setting("", "RaftProtocol", 3, neutral=3, flag="raft-protocol")
    snapshot_threshold: int = setting(
        "Number of new log entries after which a server takes a snapshot.",
        "RaftSnapshotThreshold",
        _SNAPSHOT_THRESHOLD,
        reload=True,
    )
    snapshot_interval: float = setting(
        "How often a server checks whether a snapshot is due.",
        "RaftSnapshotInterval",
        f"{_SNAPSHOT_SECONDS:g}s",
        reload=True,
    )
    trailing_logs: int = setting(
        "Number of log entries that a server keeps after a snapshot.", "RaftTrailingLogs", _TRAILING_LOGS, reload=True
    )
    prevote_disabled: bool = setting("Start elections without a pre-vote.", "RaftPreVoteDisabled", False)
    election_timeout: float = setting(
        "", "ConsulRaftElectionTimeout", "1s", key="consul.raft.election_timeout", dev="52ms", fixed=True
    )
    heartbeat_timeout: float = setting(
        "", "ConsulRaftHeartbeatTimeout", "1s", key="consul.raft.heartbeat_timeout", dev="35ms", fixed=True
    )
    leader_lease_timeout: float = setting(
        "", "ConsulRaftLeaderLeaseTimeout", "500ms", key="consul.raft.leader_lease_timeout", dev="20ms", fixed=True
    )
    backend: str = setting(
        "Where a server stores its log: the name of a plugin, or `default`, `boltdb` or `wal`, which all mean"
        " txconsul's own format. A server refuses the data of another backend.",
        key="raft_logstore.backend",
    )
    backend_options: Mapping[str, str] = setting("Options for a backend of a plugin.", key="raft_logstore.options")
    segment_bytes: int = setting(
        "Size of each segment file of the Raft log, in MiB.",
        "",
        SEGMENT_BYTES // _MIB,
        key="raft_logstore.wal.segment_size_mb",
    )
    disable_log_cache: bool = setting(
        "Do not cache stored log entries in memory. For benchmarks.", key="raft_logstore.disable_log_cache"
    )

    @staticmethod
    def derive_fields(values: MergedValues) -> dict[str, object]:
        multiplier = values.number("performance.raft_multiplier")
        timeouts = ("election_timeout", "heartbeat_timeout", "leader_lease_timeout")
        return {
            **{name: values.duration(f"consul.raft.{name}") * multiplier for name in timeouts},
            "snapshot_interval": max(values.duration("raft_snapshot_interval"), 0.0) or _SNAPSHOT_SECONDS,
            "snapshot_threshold": max(values.number("raft_snapshot_threshold"), 0) or _SNAPSHOT_THRESHOLD,
            "trailing_logs": max(values.number("raft_trailing_logs"), 0) or _TRAILING_LOGS,
            "segment_bytes": values.number("raft_logstore.wal.segment_size_mb") * _MIB,
        }


class TLSProtocol(Section, frozen=True, kw_only=True):
    """One of C{tls.internal_rpc}, C{tls.https} and C{tls.grpc}, with C{tls.defaults} in it."""

    ca_file: str = setting("File with the trusted CA certificates.", "CAFile")
    ca_path: str = setting("Directory with trusted CA certificates.", "CAPath")
    cert_file: str = setting("File with the agent's certificate.", "CertFile")
    key_file: str = setting("File with the certificate's private key.", "KeyFile")
    tls_min_version: str = setting("Minimum TLS version: `TLSv1_0` to `TLSv1_3`.", "TLSMinVersion")
    tls_cipher_suites: CommaSeparated = setting("Cipher suites for TLS 1.2, separated by commas.", "CipherSuites")
    tls_ecdh_curves: CommaSeparated = setting(
        "Curves for the key exchange, separated by commas: `X25519MLKEM768`, `X25519`, `P-256`, `P-384`, `P-521`.",
        "ECDHCurves",
    )
    verify_incoming: bool = setting("Require clients to have a certificate.", "VerifyIncoming")
    verify_outgoing: bool = setting("Use TLS, and verify the server's certificate.", "VerifyOutgoing")
    verify_server_hostname: bool = setting(
        "Verify that a server's certificate is for `server.DATACENTER.DOMAIN`.", "VerifyServerHostname"
    )
    use_auto_cert: bool = setting("Use the certificate from the servers if there is no other.", "UseAutoCert")

    @property
    def curves(self) -> tuple[str, ...]:
        """C{tls_ecdh_curves}, or the default for C{tls_min_version}."""
        from txconsul.net.tls.curves import chosen_curves  # it loads OpenSSL

        return chosen_curves(self.tls_ecdh_curves, self.tls_min_version)


class TLS(Section, frozen=True, kw_only=True):
    """
    C{tls}.

    @ivar automatic: the servers give this agent a certificate (C{auto_encrypt.tls}, C{auto_config.enabled}, or a
        secured cluster).
    """

    automatic: bool = computed_field("TLS.AutoTLS")
    internal_rpc: TLSProtocol = section("tls.internal_rpc.", "TLS.InternalRPC.", reload=True, unused=("use_auto_cert",))
    https: TLSProtocol = section(
        "tls.https.", "TLS.HTTPS.", reload=True, unused=("verify_outgoing", "verify_server_hostname", "use_auto_cert")
    )
    grpc: TLSProtocol = section(
        "tls.grpc.", "TLS.GRPC.", reload=True, unused=("verify_outgoing", "verify_server_hostname")
    )


class AutopilotSection(Section, frozen=True, kw_only=True):
    """C{autopilot}: the initial settings of a new cluster."""

    cleanup_dead_servers: bool = setting("Remove failed servers from Raft.", "CleanupDeadServers", True)
    last_contact_threshold: float = setting(
        "A server without contact to the leader for this time is unhealthy.", "LastContactThreshold", "200ms"
    )
    max_trailing_logs: int = setting("A server that lags by more log entries is unhealthy.", "MaxTrailingLogs", 250)
    min_quorum: Unsigned = setting("Minimum number of servers; below it, no failed server is removed.", "MinQuorum")
    server_stabilization_time: float = setting(
        "How long a new server must be healthy before it becomes a voter.", "ServerStabilizationTime", "10s"
    )
    redundancy_zone_tag: str = setting(
        "The key of node_meta that names the redundancy zone of a server.", "RedundancyZoneTag"
    )
    upgrade_version_tag: str = setting("Stored for Consul Enterprise, without effect here.", "UpgradeVersionTag")
    disable_upgrade_migration: bool = setting(
        "Stored for Consul Enterprise, without effect here.", "DisableUpgradeMigration"
    )


class Gossip(Section, frozen=True, kw_only=True):
    """C{gossip_lan} or C{gossip_wan}."""

    gossip_nodes: int = setting("Number of members that gossip is sent to in each interval.", "GossipNodes", 3)
    gossip_interval: float = setting("Interval between gossip messages.", "GossipInterval", "200ms", dev="100ms")
    probe_interval: float = setting("Interval between probes of members.", "ProbeInterval", "1s", dev="100ms")
    probe_timeout: float = setting("Timeout for the response to a probe.", "ProbeTimeout", "500ms", dev="100ms")
    suspicion_mult: int = setting(
        "Multiplier for the time after which a suspected member counts as failed.", "SuspicionMult", 4, dev=3
    )
    retransmit_mult: int = setting("Multiplier for the retransmissions of gossip messages.", "RetransmitMult", 4)


class ACL(Section, frozen=True, kw_only=True):
    """C{acl}; C{tokens} by their names, empty ones left out."""

    enabled: bool = setting("Enable access control (ACLs).", "ACLsEnabled")
    default_policy: str = setting(
        "Applies to requests that no ACL rule matches: `allow` or `deny`.",
        "ACLResolverSettings.ACLDefaultPolicy",
        "allow",
    )
    down_policy: str = setting(
        "Applies while the servers cannot resolve a token: `allow`, `deny`, `extend-cache`, `async-cache`.",
        "ACLResolverSettings.ACLDownPolicy",
        "extend-cache",
    )
    policy_ttl: float = setting("How long policies are cached.", "ACLResolverSettings.ACLPolicyTTL", "30s")
    role_ttl: float = setting(
        "How long roles are cached.", "ACLResolverSettings.ACLRoleTTL", otherwise="the shorter of the other two"
    )
    token_ttl: float = setting("How long tokens are cached.", "ACLResolverSettings.ACLTokenTTL", "30s")
    enable_key_list_policy: bool = setting("Require `list` permission to list keys.", "ACLEnableKeyListPolicy")
    enable_token_replication: bool = setting("Replicate tokens from the primary datacenter.", "ACLTokenReplication")
    enable_token_persistence: bool = setting(
        "Store agent tokens that are set through the HTTP API, so that they survive a restart.",
        "ACLTokens.EnablePersistence",
    )
    tokens: Mapping[str, str] = computed_field("")

    @property
    def sends_tokens(self) -> bool:
        """Whether the agent's own requests have a token; servers may ask for one though this agent does not."""
        return self.enabled or bool(self.tokens)

    @staticmethod
    def derive_fields(values: MergedValues) -> dict[str, object]:
        tokens = values.mapping("acl.tokens")
        tokens.pop("managed_service_provider", None)
        return {"tokens": {name: token for name, token in tokens.items() if token}}


class Connect(Section, frozen=True, kw_only=True):
    """C{connect}."""

    enabled: bool = setting("Run the service mesh and its CA.", "ConnectEnabled", True)
    ca_provider: str = setting("CA of the mesh: `consul`, or the name of a plugin.", "ConnectCAProvider")
    ca_config: Mapping[str, Any] = setting("Settings of the CA.", "ConnectCAConfig")
    enable_mesh_gateway_wan_federation: bool = setting(
        "Reach the servers of other datacenters [through mesh gateways](mesh/datacenters.md).",
        "ConnectMeshGatewayWANFederationEnabled",
    )
    default_deregister_critical_service_after: float = setting(
        "Time after which a sidecar whose default checks are critical is deregistered; 0: never.",
        "ConnectDefaultDeregisterCriticalServiceAfter",
    )

    @staticmethod
    def derive_fields(values: MergedValues) -> dict[str, object]:
        implied = values.flag("auto_encrypt.allow_tls") or values.flag("auto_config.enabled")
        settings = values.mapping("connect.ca_config").items()
        return {
            "enabled": values.flag("connect.enabled") or implied,
            "enable_mesh_gateway_wan_federation": federates_through_gateways(values),
            "ca_config": {CA_KEYS.get(name.lower(), name): value for name, value in settings},
        }


class AutoEncrypt(Section, frozen=True, kw_only=True):
    """C{auto_encrypt}."""

    tls: bool = setting("On a client: get the certificate from the servers.", "AutoEncryptTLS")
    allow_tls: bool = setting("On a server: issue certificates to client agents.", "AutoEncryptAllowTLS")
    dns_san: tuple[str, ...] = setting("Additional DNS names in the client's certificate.", "AutoEncryptDNSSAN")
    ip_san: tuple[str, ...] = setting("Additional IP addresses in the client's certificate.", "AutoEncryptIPSAN")

    @staticmethod
    def derive_fields(values: MergedValues) -> dict[str, object]:
        return {"ip_san": valid_addresses(values.strings("auto_encrypt.ip_san"))}


def valid_addresses(texts: tuple[str, ...]) -> tuple[str, ...]:
    """The strings that are IP addresses."""
    return tuple([text for text in texts if parse_ip(text)])
