"""
The containers that may keep something of deleted objects, each with the most items that it can have.

The census does not count them or their content, and fails if one exceeds its limit. It prints their names.
"""

from txconsul.acl import token_uses
from txconsul.agent.cache.leaves import leaf_certificates
from txconsul.agent.secure import secured_agent
from txconsul.agent.tokens.remote_token_resolver import TOKENS_BYTES_MIN
from txconsul.basics.sized_cache import ENTRY_BYTES
from txconsul.connect.ca import agents_authority, known_datacenters
from txconsul.features.doctor.reports import member_history
from txconsul.features.doctor.timeline import findings, load, recorder
from txconsul.features.envoy.resources import delta
from txconsul.metrics.instruments import LABELS_MAX
from txconsul.records import filter
from txconsul.rpc import router
from txconsul.serf import dedup_buffer, rejoining
from txconsul.state import store
from txconsul.state.catalog import check_history
from txconsul.state.db import recent_changes
from txconsul.state.history import rows as history_rows
from txconsul.swim.broadcasts import NEWEST
from txconsul.system import throttled_log

#: Histories drop their oldest items.
_HISTORIES = {
    **dict.fromkeys(
        ("ChangeRows._rows", "ChangeRows._users", "_Shares._shares", "_Shares._shares[]"),
        history_rows.BYTES_MAX // history_rows.ROW_BYTES,
    ),
    "CheckHistory.recent": check_history.RECENT_MAX,
    "FindingHistory.ended": findings.ENDED_MAX,
    "LeafCertificates._skipped": leaf_certificates.CACHED_MAX,
    "LoadHistory.points": load.POINTS,
    "MemberHistory._lost": member_history.SERVERS_MAX,
    "OwnFederation._seen": rejoining.SEEN_NAMES_MAX,
    "RecentChanges._ids": recent_changes.CHANGES_MAX,
    "Router.alternatives": router.ALTERNATIVES_MAX,
    "TimelineRecorder._leaders": recorder.RARE_MAX,
    "TimelineRecorder._restores": recorder.RARE_MAX,
    "TimelineRecorder._members": recorder.MEMBERS_MAX,
    "TimelineRecorder._servers": recorder.RARE_MAX,
    "TokenUses._newer": token_uses.GENERATION_MAX,
    "SerfQueries.seen._slots": dedup_buffer.RING_SLOTS,
    "UserEventQueue.seen._slots": dedup_buffer.RING_SLOTS,
    "_Kind.sent": 2 * delta.NAMES_MAX,  # the names in the last response to Envoy
    "_Kind.subjects": throttled_log.LINES_MAX,
}
#: The caches that keep something when the budget is 0.
_CACHES = {
    "LeafCertificates._cached": leaf_certificates.CACHED_MAX,
    **{f"cache acl_tokens.{part}": TOKENS_BYTES_MIN // ENTRY_BYTES for part in ("_values", "_slots")},
    **{f"cache filters.{part}": filter._filters.budget.bytes_max // ENTRY_BYTES for part in ("_values", "_slots")},
}
#: These are cleaned when they have grown. Their numbers hold for the clusters of the tests.
_CLEANED_LATER = {
    "Broadcasts._tiers[]": 4096,  # Serf's queue_min, for a member that has nobody to gossip with
    "Broadcasts._sent": 4096,
    "Broadcasts._newest": NEWEST,
    "Broadcasts._newest_own": NEWEST,
    "CallDeadlines._heap": 1000,  # twice the calls that were pending, and 64
    "LockDelays._until": 64,
    "Metrics._document[]": 5 * LABELS_MAX,  # the series that were used in the last ten seconds
    "_Interval.counters": 5 * LABELS_MAX,
    "_Interval.samples": 5 * LABELS_MAX,
    "PingedMembers._pings._results": 100,  # those that had not expired at the last use
    "PortProbes._probes._results": 100,
    "ServerService._postponed": 1000,  # those that were not yet due at the last one
    "SessionTTL._heap": 65,  # or four for each session
    "Rounds._numbers": 1000,  # 256 old ones, and those of one lease
    "Rounds._times": 1000,
    "Membership._history": 16384,  # the changes since the last snapshot: raft_snapshot_threshold
}
#: The replicated state, and an agent's copy of it.
_STATE = {
    "Tables.imported": store.DELETED_PEERS_KEPT + 1,
    "Store._peers": store.DELETED_PEERS_KEPT + 1,
    "SecureCluster.forgotten": known_datacenters.DATACENTERS_MAX,
    "SecureCluster.replaced_after": 2 * known_datacenters.DATACENTERS_MAX,
    "PublicAuthority.links": agents_authority.LINKS_MAX,
    "SetupIdentity.chain": 2 * agents_authority.LINKS_MAX,
    "Credentials.servers": secured_agent.SERVERS_MAX,
}

LIMITS = _HISTORIES | _CACHES | _CLEANED_LATER | _STATE
