# Alert rules for Prometheus. The agents need telemetry.disable_hostname = true and prometheus_retention_time.
groups:
  - name: txconsul
    rules:
      - alert: ConsulHasNoServers
        expr: absent(consul_server_isLeader)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No server reports metrics. All are down, or Prometheus cannot reach them.
      - alert: ConsulServerIsDown
        # A target that was a server in the last week. Autopilot soon removes a dead server from Raft, but not from here.
        expr: up == 0 and on (job, instance) last_over_time(consul_server_isLeader[7d])
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} does not respond to Prometheus.
      - alert: ConsulServersAreMissing
        # For targets from service discovery, which vanish with their server.
        expr: max(consul_raft_peers) - count(consul_server_isLeader) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} of the servers in the Raft configuration report no metrics."
      - alert: ConsulHasNoLeader
        expr: sum(consul_server_isLeader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No server leads. Writes fail, and so do reads that are not stale.
      - alert: ConsulIsUnhealthy
        expr: max(consul_autopilot_healthy) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: At least one server is not healthy. `txconsul operator autopilot state` names it.
      - alert: ConsulToleratesNoFailure
        expr: max(consul_autopilot_failure_tolerance) == 0 and max(consul_raft_peers) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: If one more server fails, there is no leader.
      - alert: ConsulLeaderChangesOften
        expr: sum(increase(consul_raft_state_leader[1h])) > 3
        labels: {severity: warning}
        annotations:
          summary: There were {{ $value | printf "%.0f" }} elections in an hour. Servers or their network are overloaded.
      - alert: ConsulFollowerIsSilent
        expr: consul_raft_leader_lastContact{quantile="0.9"} > 200
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Followers take {{ $value }} ms to answer {{ $labels.instance }}.
      - alert: ConsulWritesAreSlow
        expr: rate(consul_raft_commitTime_sum[5m]) / rate(consul_raft_commitTime_count[5m]) > 200
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A write takes {{ $value | printf "%.0f" }} ms. consul_raft_leader_dispatchLog shows the disk's part.
      - alert: ConsulIsBusy
        expr: consul_raft_thread_main_saturation{quantile="0.5"} > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses its whole processor core."
      - alert: ConsulRefusesRequests
        expr: rate(consul_client_rpc_exceeded[5m]) > 0 or rate(consul_rpc_rate_limit_exceeded[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gets more requests than its limits allow."
      - alert: ConsulCertificateExpires
        # The servers renew the short certificates of auto_encrypt, auto_config and secured clusters.
        expr: consul_agent_tls_cert_expiry < 14 * 86400 unless consul_agent_tls_cert_renewing == 1
        labels: {severity: warning}
        annotations:
          summary: The TLS certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.
      - alert: ConsulMeshAuthorityExpires
        expr: min(consul_mesh_active_root_ca_expiry) < 30 * 86400 or min(consul_mesh_active_signing_ca_expiry) < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: A certificate of the mesh's CA expires in {{ $value | humanizeDuration }}.
      - alert: ConsulDiskIsFull
        expr: consul_data_dir_full == 1
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.instance }} is full, so this server cannot store writes.
      - alert: ConsulDiskIsAlmostFull
        expr: consul_data_dir_free_percent < 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} has only {{ $value | printf "%.0f" }} % free.
  # The leader counts these. Maintenance does not count, and neither does a service that is no longer registered.
  - name: txconsul-catalog
    rules:
      - alert: ConsulAgentHasFailed
        expr: max(consul_health_failed_agents) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Agents that do not respond: {{ $value }}. The overview of the web UI names them."
      - alert: ConsulServiceHasNoHealthyInstance
        expr: max(consul_health_failed_services) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Services without a healthy instance: {{ $value }}. The overview of the web UI names them."
  # One rule for each probe. A server makes them when it is scraped.
  - name: txconsul-probes
    rules:
      - alert: ConsulWritesFail
        expr: consul_probe_failing{name="commit"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A write through {{ $labels.instance }} is not committed.
      - alert: ConsulServerStoresNothing
        expr: consul_probe_failing{name="store"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not store new entries. Its disk hangs or is full, or it is far behind."
      - alert: ConsulReadsFail
        expr: consul_probe_failing{name="read"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A read at {{ $labels.instance }} fails.
      - alert: ConsulLeadersDiffer
        expr: consul_probe_failing{name="leader"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The servers that {{ $labels.instance }} reaches do not all have the same leader.
      - alert: ConsulSigningFails
        expr: consul_probe_failing{name="sign"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The mesh's CA cannot sign certificates at {{ $labels.instance }}.
      - alert: ConsulDatacenterFails
        expr: consul_probe_failing{name="datacenter"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Requests from {{ $labels.instance }} to the datacenter {{ $labels.subject }} fail.
      - alert: ConsulDatacenterCannotCheckTokens
        expr: consul_probe_failing{name="tokens"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The datacenter {{ $labels.subject }} cannot check the tokens of requests from {{ $labels.instance }}.
      - alert: ConsulPrimariesDiffer
        expr: consul_probe_failing{name="primary"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The datacenter {{ $labels.subject }} has another primary than {{ $labels.instance }}.
      - alert: ConsulLoginFails
        expr: consul_probe_failing{name="login"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The OIDC provider of the auth method {{ $labels.subject }} does not respond to {{ $labels.instance }}.
  # One rule for each area of background jobs. `txconsul doctor` has the error, and what to do.
  - name: txconsul-jobs
    rules:
      - alert: ConsulSnapshotsFail
        expr: consul_job_failing{area="backups"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Scheduled snapshots to {{ $labels.subject }} fail on {{ $labels.instance }}.
      - alert: ConsulReplicationFails
        expr: consul_job_failing{area="replication"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The job {{ $labels.name }}{{ with $labels.subject }} ({{ . }}){{ end }} fails on {{ $labels.instance }}.
      - alert: ConsulPeeringFails
        expr: consul_job_failing{area="peers"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The job {{ $labels.name }}{{ with $labels.subject }} ({{ . }}){{ end }} fails on {{ $labels.instance }}.
      - alert: ConsulCertificateRenewalFails
        expr: consul_job_failing{area="certificates"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The job {{ $labels.name }}{{ with $labels.subject }} ({{ . }}){{ end }} fails on {{ $labels.instance }}.
      - alert: ConsulCatalogUpdatesFail
        expr: consul_job_failing{area="catalog"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The job {{ $labels.name }}{{ with $labels.subject }} ({{ . }}){{ end }} fails on {{ $labels.instance }}.
      - alert: ConsulClusterJobFails
        expr: consul_job_failing{area="cluster"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The job {{ $labels.name }}{{ with $labels.subject }} ({{ . }}){{ end }} fails on {{ $labels.instance }}.
      - alert: ConsulExpiryFails
        expr: consul_job_failing{area="expiry"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The job {{ $labels.name }}{{ with $labels.subject }} ({{ . }}){{ end }} fails on {{ $labels.instance }}.
      - alert: ConsulAgentJobFails
        expr: consul_job_failing{area="agent"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The job {{ $labels.name }}{{ with $labels.subject }} ({{ . }}){{ end }} fails on {{ $labels.instance }}.
