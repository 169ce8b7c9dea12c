"""
Every metric with its type, labels and meaning: the help texts of Prometheus and the table in docs/metrics.md.

C{script/generate} writes that table. Add a row here for each new metric.
"""

from __future__ import annotations

import re
from functools import cache, lru_cache
from typing import NamedTuple

#: The size of the caches that have an entry for each metric's name. An agent has fewer names.
NAMES_MAX = 2048


class Described(NamedTuple):
    """
    @ivar kind: C{counter}, C{gauge} or C{sample}; samples are in milliseconds unless the help says otherwise.
    @ivar labels: their names, separated by spaces.
    """

    kind: str
    labels: str
    help: str


_TABLE = """
    acl.apply | sample | | Writes of this type, until they are committed
    acl.authmethod.* | sample | | Writing and deleting ACL objects of this type
    acl.blocked.* | counter | | Changes of this agent's services, checks and node that its tokens do not permit
    acl.bindingrule.* | sample | | Writing and deleting ACL objects of this type
    acl.login | sample | | Logins with an auth method
    acl.logout | sample | | Logouts
    acl.oidc.callback | sample | | Logins with OIDC
    acl.policy.* | sample | | Writing and deleting ACL objects of this type
    acl.ResolveToken | sample | | Resolving the permissions of a token, unless they are cached
    acl.role.* | sample | | Writing and deleting ACL objects of this type
    acl.token.bootstrap | sample | | Creating the first management token
    acl.token.cache_hit | counter | | Requests whose token was cached, on agents that ask a server for permissions
    acl.token.cache_miss | counter | | Requests for whose token a server was asked
    acl.token.clone | sample | | This operation on tokens
    acl.token.delete | sample | | This operation on tokens
    acl.token.upsert | sample | | This operation on tokens
    agent.tls.cert.expiry | gauge | | Seconds until the agent's certificate (C{tls.internal_rpc}) expires
    agent.tls.cert.renewing | gauge | | 1 if the servers renew that certificate, and this is not overdue; else 0
    api.http | sample | method path | HTTP requests, errors and waiting included, by method and route
    autopilot.failure_tolerance | gauge | | Voting servers that may fail without loss of the majority
    autopilot.healthy | gauge | | On the leader: 1 if all servers are healthy, else 0
    autopilot.optimistic_failure_tolerance | gauge | | With redundancy zones: servers that may fail one after the other
    autopilot.zone.healthy_servers | gauge | zone | On the leader: the healthy voters and standbys of a redundancy zone
    cache.bytes | gauge | cache | Estimated memory of each cache
    cache.catalog-datacenters.* | counter | | Hits, misses and fetches of cached results of this type
    cache.catalog-list-services.* | counter | | Hits, misses and fetches of cached results of this type
    cache.catalog-services.* | counter | | Hits, misses and fetches of cached results of this type
    cache.compiled-discovery-chain.* | counter | | Hits, misses and fetches of cached results of this type
    cache.config-entries.* | counter | | Hits, misses and fetches of cached results of this type
    cache.config-entry.* | counter | | Hits, misses and fetches of cached results of this type
    cache.connect-ca-root.* | counter | | Hits, misses and fetches of cached results of this type
    cache.entries_count | gauge | | Entries in the agent's cache
    cache.evict_expired | counter | | Cache entries removed because no request used them
    cache.evictions | counter | cache | Entries that were removed from each cache to stay within `cache.max_bytes`
    cache.exported-peered-services.* | counter | | Hits, misses and fetches of cached results of this type
    cache.federation-state-list-mesh-gateways.* | counter | | Hits, misses and fetches of cached results of this type
    cache.fetch_error | counter | fatal | Failed fetches of cache entries; fatal ones remove the entry
    cache.fetch_success | counter | result_not_modified | Successful fetches of cache entries
    cache.gateway-services.* | counter | | Hits, misses and fetches of cached results of this type
    cache.health-services.* | counter | | Hits, misses and fetches of cached results of this type
    cache.hits | counter | cache | Lookups that found their entry, for each cache
    cache.intention-match.* | counter | | Hits, misses and fetches of cached results of this type
    cache.intention-upstreams.* | counter | | Hits, misses and fetches of cached results of this type
    cache.intention-upstreams-destination.* | counter | | Hits, misses and fetches of cached results of this type
    cache.kept-keys.* | counter | | Hits, misses and fetches of cached results of this type
    cache.max_bytes | gauge | | The limit of the memory of all caches together
    cache.node-services.* | counter | | Hits, misses and fetches of cached results of this type
    cache.peer-trust-bundle.* | counter | | Hits, misses and fetches of cached results of this type
    cache.peered-upstreams.* | counter | | Hits, misses and fetches of cached results of this type
    cache.peers.* | counter | | Hits, misses and fetches of cached results of this type
    cache.prepared-query.* | counter | | Hits, misses and fetches of cached results of this type
    cache.resolved-service-config.* | counter | | Hits, misses and fetches of cached results of this type
    cache.service-dump.* | counter | | Hits, misses and fetches of cached results of this type
    cache.service-gateways.* | counter | | Hits, misses and fetches of cached results of this type
    cache.stored.age | gauge | | While a client agent runs on stored data: seconds since its last contact with a server
    cache.stored.bytes | gauge | | Size of what a client agent has stored for a restart without servers
    cache.stored.in_use | gauge | | Stored items that the agent uses although no server has confirmed them
    cache.stored.items | gauge | | Certificates, permissions and responses that the agent has stored
    cache.stored.written_bytes | counter | | Bytes written to the files of stored items
    cache.trust-bundles.* | counter | | Hits, misses and fetches of cached results of this type
    cache.virtual-ip.* | counter | | Hits, misses and fetches of cached results of this type
    catalog.connect.query | counter | service | Queries for a service's instances, mesh instances or ingress gateways
    catalog.connect.query-tags | counter | service tag | Queries for a service with a tag
    catalog.connect.not-found | counter | service | Queries for a service without a result
    catalog.deregister | sample | | Writes of this type, until they are committed
    catalog.ingress.query | counter | service | Queries for a service's instances, mesh instances or ingress gateways
    catalog.ingress.query-tags | counter | service tag | Queries for a service with a tag
    catalog.ingress.not-found | counter | service | Queries for a service without a result
    catalog.register | sample | | Writes of this type, until they are committed
    catalog.service.query | counter | service | Queries for a service's instances, mesh instances or ingress gateways
    catalog.service.query-tags | counter | service tag | Queries for a service with a tag
    catalog.service.not-found | counter | service | Queries for a service without a result
    client.api.catalog_connect_service_nodes | counter | node | HTTP requests to this route of the catalog
    client.api.catalog_datacenters | counter | node | HTTP requests to this route of the catalog
    client.api.catalog_deregister | counter | node | HTTP requests to this route of the catalog
    client.api.catalog_gateway_services | counter | node | HTTP requests to this route of the catalog
    client.api.catalog_node_service_list | counter | node | HTTP requests to this route of the catalog
    client.api.catalog_node_services | counter | node | HTTP requests to this route of the catalog
    client.api.catalog_nodes | counter | node | HTTP requests to this route of the catalog
    client.api.catalog_register | counter | node | HTTP requests to this route of the catalog
    client.api.catalog_service_nodes | counter | node | HTTP requests to this route of the catalog
    client.api.catalog_services | counter | node | HTTP requests to this route of the catalog
    client.api.error.catalog_service_nodes | counter | node | The same as C{client.rpc.error.catalog_service_nodes}
    client.api.success.* | counter | node | HTTP requests of C{client.api.*} without an error
    client.rpc | counter | | RPC requests of this agent and its clients
    client.rpc.error.* | counter | node | HTTP requests of C{client.api.*} that failed
    client.rpc.exceeded | counter | | RPC requests refused by C{limits.rpc_rate}
    client.rpc.failed | counter | | Requests to other servers that failed
    config_entry.apply | sample | | Writes of this type, until they are committed
    data_dir.free_percent | gauge | | On servers: free space in the file system of the data directory, in percent
    data_dir.full | gauge | | On servers: 1 if the last write of the Raft log found no space, else 0
    dial_out.relay.connections | counter | datacenter kind | Relayed connections; the kind is C{mesh} or C{server}
    dial_out.relay.open | gauge | datacenter kind | Relayed connections to or from a datacenter that are open now
    dial_out.relay.refused | counter | datacenter kind | Connections refused, since a datacenter had its share
    dial_out.relay.rx_bytes | counter | datacenter kind | Bytes that were relayed from the datacenter
    dial_out.relay.tx_bytes | counter | datacenter kind | Bytes that were relayed to the datacenter
    dns.domain_query | sample | node | DNS queries for names
    dns.ptr_query | sample | node | DNS queries for addresses
    dns.query | sample | node type | All DNS queries
    dns.stale_queries | counter | | DNS queries answered from a state more than 5 s behind the leader's
    fsm.acl.authmethod | sample | op | Applying commands of this type
    fsm.acl.bindingrule | sample | op | Applying commands of this type
    fsm.acl.policy | sample | op | Applying commands of this type
    fsm.acl.role | sample | op | Applying commands of this type
    fsm.acl.token | sample | op | Applying commands of this type
    fsm.autopilot | sample | | Applying commands of this type
    fsm.ca | sample | op | Applying commands of this type
    fsm.ca.leaf | sample | op | Applying commands of this type
    fsm.coordinate.batch-update | sample | | Applying commands of this type
    fsm.deregister | sample | | Applying commands of this type
    fsm.intention | sample | op | Applying commands of this type
    fsm.kvs | sample | op | Applying commands of this type
    fsm.other | sample | | Applying other commands
    fsm.persist | sample | | Writing a snapshot
    fsm.prepared-query | sample | op | Applying commands of this type
    fsm.register | sample | | Applying commands of this type
    fsm.session | sample | op | Applying commands of this type
    fsm.system_metadata | sample | op | Applying commands of this type
    fsm.tombstone | sample | op | Applying commands of this type
    fsm.txn | sample | | Applying commands of this type
    grpc.client.connection.count | counter | server_type | gRPC connections to servers and cluster peers
    grpc.client.connections | gauge | server_type | Open gRPC connections to servers and cluster peers
    grpc.client.request.count | counter | server_type | gRPC requests to servers and cluster peers
    grpc.server.connection.count | counter | server_type | gRPC connections from clients
    grpc.server.connections | gauge | server_type | Open gRPC connections
    grpc.server.request.count | counter | server_type | gRPC requests
    grpc.server.stream.count | counter | server_type | gRPC streams; each request has one
    grpc.server.streams | gauge | server_type | Open gRPC streams
    health.connect.query | counter | service | Queries for a service's instances, mesh instances or ingress gateways
    health.connect.query-tags | counter | service tag | Queries for a service with a tag
    health.connect.not-found | counter | service | Queries for a service without a result
    health.failed_agents | gauge | datacenter | Agents that do not respond and are not in maintenance, on the leader
    health.failed_services | gauge | datacenter | Services with a critical instance and no healthy one, on the leader
    health.ingress.query | counter | service | Queries for a service's instances, mesh instances or ingress gateways
    health.ingress.query-tags | counter | service tag | Queries for a service with a tag
    health.ingress.not-found | counter | service | Queries for a service without a result
    health.service.query | counter | service | Queries for a service's instances, mesh instances or ingress gateways
    health.service.query-tags | counter | service tag | Queries for a service with a tag
    health.service.not-found | counter | service | Queries for a service without a result
    host.cpu.idle | gauge | cpu | CPU time in this state, in percent
    host.cpu.iowait | gauge | cpu | CPU time in this state, in percent
    host.cpu.system | gauge | cpu | CPU time in this state, in percent
    host.cpu.total | gauge | cpu | All busy CPU time, in percent
    host.cpu.user | gauge | cpu | CPU time in this state, in percent
    host.disk.available | gauge | path | Space in the file system of the data directory, in bytes
    host.disk.inodes_percent | gauge | path | Used inodes in the file system of the data directory, in percent
    host.disk.size | gauge | path | Space in the file system of the data directory, in bytes
    host.disk.used | gauge | path | Space in the file system of the data directory, in bytes
    host.disk.used_percent | gauge | path | Used space in the file system of the data directory, in percent
    host.memory.available | gauge | | Memory of the machine, in bytes
    host.memory.free | gauge | | Memory of the machine, in bytes
    host.memory.total | gauge | | Memory of the machine, in bytes
    host.memory.used | gauge | | Memory of the machine, in bytes
    host.memory.used_percent | gauge | | Memory in use, in percent
    host.uptime | gauge | | Seconds since the machine started
    intention.apply | sample | | Writes of this type, until they are committed
    job.failing | gauge | area name subject | 1 if a background job keeps failing or is overdue, else 0
    job.last_success | gauge | area name subject | Time of a background job's last success, in seconds since 1970
    kv.replication.lag | gauge | prefix | Seconds that replicated keys may be behind their source; 0 if equal
    kv.replication.status | gauge | prefix | 1 on the leader while copying these keys from another datacenter works
    kvs.apply | sample | | Writes of this type, until they are committed
    leader.barrier | sample | | From the election until everything committed before is applied
    leader.reapTombstones | sample | | Removing old tombstones
    leader.reconcile | sample | | Comparing all members of the gossip pool with the catalog
    leader.reconcileMember | sample | | Comparing one member with the catalog
    leader.replication.*.index | gauge | | Index of the primary datacenter up to which this type has been copied
    leader.replication.*.status | gauge | | 1 on the leader while copying this type from the primary datacenter works
    leader.replication.paused | gauge | source | 1 on the leader while this source is another cluster than before
    leaf-certs.cert_expiry | gauge | datacenter service kind | Seconds until a service's certificate expires
    leaf-certs.cert_renewal_failure | gauge | datacenter service kind reason | 1 if its last renewal failed; else 0
    leaf-certs.consecutive_rate_limit_errors | gauge | datacenter service kind | Its rate limited renewals in a row
    leaf-certs.renewal_failed | counter | | Renewals of services' certificates that failed, but not by the rate limit
    leaf-certs.renewal_failed_rate_limited | counter | | Renewals that the CA's rate limit refused
    leaf-certs.renewal_success | counter | | Renewals of services' certificates
    memberlist.degraded.probe | counter | network | Probes with a longer timeout because of this node's health score
    memberlist.degraded.timeout | counter | network | Members declared dead with fewer confirmations than possible
    memberlist.framed.connections | gauge | network direction | Connections for packets, with a transport plugin
    memberlist.framed.dropped | counter | network | Packets that a transport plugin could not deliver in time
    memberlist.framed.evicted | counter | network | Connections that a transport plugin closed because it had too many
    memberlist.framed.refused | counter | network | Connections that a transport plugin refused for their format
    memberlist.gossip | sample | network | Encrypting and sending gossip packets
    memberlist.health.score | gauge | network | Health score of this node: 0 is healthy, higher is worse
    memberlist.msg.alive | counter | network | Gossip messages that a member is in this state
    memberlist.msg.dead | counter | network | Gossip messages that a member is in this state
    memberlist.msg.suspect | counter | network | Gossip messages that a member is in this state
    memberlist.node.instances | gauge | network node_state | Members of the gossip pool
    memberlist.probeNode | sample | network | Probes of a member
    memberlist.pushPullNode | sample | network | State exchanges started by this node
    memberlist.queue.broadcasts | sample | network | Length of the queue of membership messages, sampled every 30 s
    memberlist.size.local | gauge | network | Size of the last state sent to another member, in bytes
    memberlist.size.remote | gauge | network | Size of the last state received from another member, in bytes
    memberlist.tcp.accept | counter | network | Incoming TCP connections
    memberlist.tcp.connect | counter | network | Outgoing TCP connections
    memberlist.tcp.sent | counter | network | Bytes sent over TCP
    memberlist.tls.connections | gauge | network direction | Connections for packets, with the transport tls
    memberlist.tls.dropped | counter | network | Packets that the transport tls could not deliver in time
    memberlist.tls.evicted | counter | network | Connections that the transport tls closed because it had too many
    memberlist.tls.handshakes | counter | network | Completed handshakes of the transport tls, in both directions
    memberlist.tls.refused | counter | network | Connections refused because of a certificate or another transport
    memberlist.udp.received | counter | network | Bytes received in packets
    memberlist.udp.sent | counter | network | Bytes sent in packets
    members.clients | gauge | datacenter | Client agents in the LAN gossip pool
    members.servers | gauge | datacenter | Servers in the LAN gossip pool
    mesh.active-root-ca.expiry | gauge | | Seconds until the mesh's root certificate expires
    mesh.active-signing-ca.expiry | gauge | | Seconds until the certificate expires that signs those of services
    peering.exported_services | gauge | peer_name peer_id | Services exported to a cluster peer
    peering.healthy | gauge | peer_name peer_id | 1 while a cluster peer is connected
    prepared-query.apply | sample | | Writes of this type, until they are committed
    prepared-query.execute | sample | | Executions of prepared queries, with other datacenters
    prepared-query.execute_remote | sample | | Executions of prepared queries for other datacenters
    prepared-query.explain | sample | | Explanations of prepared queries
    probe.failing | gauge | name subject | On servers that Prometheus scrapes: 1 if a probe has failed, else 0
    raft.applied_index | gauge | | Index of the last applied log entry
    raft.apply | counter | | Commands proposed on this server
    raft.barrier | counter | | Barriers proposed on this server
    raft.commitTime | sample | | From the first proposal of a batch until it is committed
    raft.commitNumLogs | gauge | | Log entries in the last batch that was committed
    raft.commit_index | gauge | | Index of the last committed log entry
    raft.fsm.apply | sample | | Applying a log entry
    raft.fsm.enqueue | sample | | On the leader, from the commit of a batch until it is applied
    raft.fsm.lastRestoreDuration | gauge | | Duration of the last restore of a snapshot, in milliseconds
    raft.fsm.restore | sample | | Restoring the state from a snapshot
    raft.fsm.snapshot | sample | | Freezing the state for a snapshot
    raft.last_index | gauge | | Index of the last log entry
    raft.leader.dispatchLog | sample | | Writing and syncing the log
    raft.leader.dispatchNumLogs | gauge | | Log entries in the last batch that was written
    raft.leader.lastContact | sample | | Wait for each voting follower, without the pause between heartbeats
    raft.leader.oldestLogAge | gauge | | Milliseconds since the oldest log entry was written, on the leader
    raft.peers | gauge | | Servers in the Raft configuration
    raft.replication.appendEntries.logs | counter | peer_id | Log entries that another server has stored for this leader
    raft.replication.appendEntries.rpc | sample | peer_id | From sending log entries to a server until its response
    raft.replication.heartbeat | sample | peer_id | From sending a heartbeat until its response
    raft.restore | counter | | Snapshots that users restored
    raft.restoreUserSnapshot | sample | | Restoring a user's snapshot
    raft.rpc.appendEntries | sample | | From a leader's request to append entries until the response
    raft.rpc.appendEntries.processLogs | sample | | On a follower, from the commit of a batch until it is applied
    raft.rpc.appendEntries.storeLogs | sample | | On a follower, writing and syncing the log
    raft.rpc.installSnapshot | sample | | From a leader's snapshot until it is installed
    raft.rpc.processHeartbeat | sample | | From a leader's heartbeat until the response
    raft.rpc.requestVote | sample | | From a request for a vote until the response
    raft.snapshot.create | sample | | Creating the file of a snapshot
    raft.snapshot.persist | sample | | Writing a snapshot to the disk
    raft.snapshot.takeSnapshot | sample | | Taking a snapshot: all steps
    raft.state.candidate | counter | | Times that this server took this role
    raft.state.follower | counter | | Times that this server took this role
    raft.state.leader | counter | | Times that this server took this role
    raft.thread.fsm.saturation | sample | | Share of time in which log entries are applied, 0 to 1, sampled every second
    raft.thread.main.saturation | sample | | Share of time in which the agent is busy, 0 to 1, sampled every second
    raft.transition.heartbeat_timeout | counter | | Elections that this server started for lack of a leader
    raft.verify_leader | counter | | Checks whether this server still leads
    raft.wal.head_truncations | counter | | Log entries deleted because a snapshot has them
    raft.wal.last_segment_age_seconds | gauge | | Seconds in which the last full log file was filled
    raft.wal.log_appends | counter | | Batches of log entries written
    raft.wal.log_entries_read | counter | | Log entries read from the disk; the newest are also in memory
    raft.wal.log_entries_written | counter | | Log entries written
    raft.wal.log_entry_bytes_read | counter | | Bytes of log entries read
    raft.wal.log_entry_bytes_written | counter | | Bytes of log entries written
    raft.wal.segment_rotations | counter | | New files of the log after the first
    raft.wal.stable_gets | counter | | Reads of term and vote
    raft.wal.stable_sets | counter | | Writes of term and vote
    raft.wal.tail_truncations | counter | | Log entries deleted because they conflicted with the leader's
    requests.failed | counter | | HTTP and RPC requests that failed by no fault of their client
    requests.overload | counter | reason caller | Requests that were refused or dropped because of overload
    rpc.accept_conn | counter | | Connections accepted by the server port
    rpc.consistentRead | sample | | Confirming the leadership before a consistent read
    rpc.cross-dc | counter | datacenter | Requests to other datacenters
    rpc.follower_read.forwarded | counter | | Reads that a follower with C{follower_reads} or a read replica forwarded
    rpc.follower_read.index | sample | | A request for a read index, at the server that sends it
    rpc.follower_read.served | counter | | Reads that a follower or a read replica served after a read index
    rpc.queries_blocking | gauge | | Blocking queries that are waiting
    rpc.query | counter | | Read requests that this server handled
    rpc.raft_handoff | counter | | Raft connections accepted by the server port
    rpc.rate_limit.exceeded | counter | limit_type op mode | Requests above C{limits.request_limits}, refused or not
    rpc.rate_limit.log_dropped | counter | | Requests above C{limits.request_limits} that were not logged
    rpc.request | counter | | RPC requests received by the server port
    rpc.request_error | counter | | RPC requests that cannot be decoded, or of an unknown method
    rpc.server.call | sample | method errored request_type rpc_type leader | All RPC calls; see C{prefix_filter}
    rpc.suspected_servers | gauge | datacenter | Servers that get no new calls because they do not respond to pings
    runtime.alloc_bytes | gauge | | Resident memory of the process, in bytes
    runtime.gc_pause_ns | sample | | Pauses of the cycle collector, in nanoseconds
    runtime.heap_objects | gauge | | Memory blocks allocated by Python
    runtime.long_turns | counter | | Turns of the reactor that took more than 250 ms; the log says what ran
    runtime.num_goroutines | gauge | | Threads of the process
    runtime.sys_bytes | gauge | | Virtual memory of the process, in bytes
    runtime.total_gc_pause_ns | gauge | | All pauses of the cycle collector, in nanoseconds
    runtime.total_gc_runs | gauge | | Runs of the cycle collector
    server.isLeader | gauge | | 1 while this server leads
    serf.events | counter | network | User events received
    serf.events.* | counter | network | User events by name, for up to 100 names
    serf.member.failed | counter | network | Members that failed
    serf.member.flap | counter | network | Members that failed and came back within a minute
    serf.member.join | counter | network | Members that joined
    serf.member.left | counter | network | Members that left
    serf.member.update | counter | network | Members that changed their tags or address
    serf.msgs.sent | sample | network | Sizes of broadcast join, leave, event and query messages, in bytes
    serf.queue.Event | sample | network | Length of this queue, sampled every 30 s
    serf.queue.Intent | sample | network | Length of the queue of join and leave messages, sampled every 30 s
    serf.queue.Query | sample | network | Length of this queue, sampled every 30 s
    serf.snapshot.appendLine | sample | network | Appending changed members to the file from which the agent rejoins
    serf.snapshot.compact | sample | network | Rewriting the file from which the agent rejoins
    session.apply | sample | | Writes of this type, until they are committed
    session.renew | sample | | Renewals of sessions
    session_ttl.active | gauge | | Sessions with a TTL, on the leader
    session_ttl.invalidate | sample | | Destroying expired sessions
    snapshot_agent.failures | counter | | Scheduled snapshots that failed
    snapshot_agent.last_success | gauge | | Time of the newest scheduled snapshot, in seconds since 1970, on the leader
    snapshot_agent.size | gauge | | Bytes of the newest scheduled snapshot, on the leader
    snapshot_agent.time | sample | | Taking, storing and verifying a scheduled snapshot
    state.config_entries | gauge | datacenter kind | Configuration entries
    state.connect_instances | gauge | datacenter kind | Instances of services in the mesh
    state.kv_entries | gauge | datacenter | Keys in the KV store
    state.nodes | gauge | datacenter | Nodes in the catalog
    state.peerings | gauge | datacenter | Cluster peers
    state.service_instances | gauge | datacenter | Instances of services
    state.services | gauge | datacenter | Services in the catalog
    txn.apply | sample | | Writes of this type, until they are committed
    txn.read | sample | | Transactions that only read
    version | gauge | version pre_release | Always 1; the labels have the version
    xds.server.idealStreamsMax | gauge | | The limit of proxies without an agent; 0 without load balancing
    xds.server.streamDrained | counter | | Proxies that were sent to another server because this one has too many
    xds.server.streams | gauge | version | Connected Envoys
    xds.server.streamStart | sample | | From an Envoy's request until it gets its first configuration
    xds.server.streamsUnauthenticated | gauge | | Connected Envoys without a token
"""

#: By their names without the prefix; C{*} in one stands for anything.
METRICS: dict[str, Described] = {
    name: Described(kind, labels, help)
    for name, kind, labels, help in ([part.strip() for part in line.split("|")] for line in _TABLE.strip().splitlines())
}
_PATTERNS = [name for name in METRICS if "*" in name]


def row_of(name: str) -> str | None:
    """The row of L{METRICS} that describes a metric; None if it is unknown."""
    if name in METRICS:
        return name
    match = _any_pattern().fullmatch(name)
    return None if match is None else _PATTERNS[(match.lastindex or 0) - 1]


@cache
def _any_pattern() -> re.Pattern[str]:
    """An expression with one group for each row that has C{*}."""
    return re.compile("|".join(f"({re.escape(name)})" for name in _PATTERNS).replace(r"\*", ".*"), re.DOTALL)


@lru_cache(NAMES_MAX)
def help_of(name: str) -> str | None:
    """The description of a metric, for Prometheus; None if it is unknown."""
    row = row_of(name)
    return None if row is None else METRICS[row].help.replace("C{", "").replace("}", "")
