"""
The keys of the system metadata, the table of internal values that a datacenter's servers replicate.

Snapshots and the log have these keys, so they never change. Give a new one the prefix C{txconsul/}. A name that ends in
C{_KEYS} is the prefix of several keys. A restore takes an entry from the snapshot, unless its comment says otherwise.
"""

# ---- shared with Consul ----

#: C{true} if services get virtual addresses.
VIRTUAL_IPS_KEY = "virtual-ips"
#: C{true} if the services behind terminating gateways get them too.
GATEWAY_VIRTUAL_IPS_KEY = "virtual-ips-term-gateway"
#: C{config-entry} if intentions are config entries.
INTENTION_FORMAT_KEY = "intention-format"

# ---- this cluster, and those from which it copies ----

#: The origin of the data, a random ID; see L{txconsul.state.origin}.
ORIGIN_KEY = "txconsul-origin"
#: The name of the present primary datacenter. One that was always the primary lacks it.
PRIMARY_KEY = "txconsul-primary-datacenter"
#: The name of the primary that this datacenter has replaced.
REPLACED_KEY = "txconsul-replaced-primary"
#: For each source of a replication, the identity of its cluster as JSON; see L{txconsul.state.descent}.
IDENTITY_KEYS = "txconsul-source/"
#: For each replication, the time of its last success.
SUCCESS_KEYS = "txconsul-replicated/"
#: The scheduled snapshots of earlier clusters, as JSON. A restore keeps the running cluster's entry, and notes itself
#: there; see L{txconsul.agent.snapshots.spared_archives}.
SPARED_KEY = "txconsul-spared-archives"
#: For each feature gate, its source and state, such as C{operator-enabled}. A slash and the gate's name follow.
FEATURE_GATE_KEYS = "txconsul-feature-gates"
#: The observed time of each kind of wait, and that at which each wait has begun; see L{txconsul.leader.waits}. A
#: restore that keeps the mesh's certificate authority also keeps the waits of its roots.
WAIT_KEYS = "txconsul/waits/"

# ---- credentials ----

#: The rows of a secured cluster as JSON, with private keys and tokens; see L{txconsul.state.secure}. A restore merges
#: them with those of the running cluster.
SECURE_KEYS = "txconsul/secure/"
#: For each token that a secured cluster has deleted, a note; see L{txconsul.state.acl.deletion_notes}. A restore merges
#: them with those of the running cluster. 0.16.0 and 0.17.0 also record their restores under this prefix. A restore
#: removes those records, and a leader of 0.17.0 then relies on the notes.
DELETED_TOKEN_KEYS = "txconsul/deleted-tokens"
#: The key that encrypts the states of logins with OIDC.
OIDC_KEY = "txconsul/oidc/key"
#: For each such state that was used, the time at which it expires.
USED_STATE_KEYS = "txconsul/oidc/used/"

# ---- the mesh ----

#: C{true} if instances show the IPv6 form of their virtual addresses. A server's own address must not decide that,
#: since all servers have one state.
IPV6_VIRTUAL_IPS_KEY = "virtual-ips-ipv6"
#: C{true} if a peering was deleted whose peer had called this cluster. That peer may have missed the deletion, and
#: learns of it only by a refusal.
FORMER_PEERS_KEY = "txconsul-former-peers"
#: The deleted peerings whose peers are still called, with their secrets.
WITHDRAWALS_KEY = "txconsul/peering-withdrawals"
#: For each destination, its observed callers as JSON; see L{txconsul.features.calls.storage}. After a restore, the
#: leader merges them with those in its memory.
CALLS_KEYS = "txconsul-calls/"
#: Likewise for the newest callers of a large record.
NEW_CALLERS_KEYS = "txconsul-new-calls/"
#: The time until which a leader has kept all these records.
CALLS_KEPT_KEY = "txconsul-calls-kept"
#: What a rehearsal must know of the mesh's past, as JSON; see L{txconsul.features.calls.mesh_history}.
MESH_HISTORY_KEY = "txconsul-calls-mesh"

#: The prefixes of the entries whose values are never shown.
SECRET_KEYS = (SECURE_KEYS, OIDC_KEY, WITHDRAWALS_KEY)
