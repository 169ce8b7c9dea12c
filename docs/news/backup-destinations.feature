`snapshot_agent.backup_destinations` writes scheduled snapshots to several directories and buckets.
