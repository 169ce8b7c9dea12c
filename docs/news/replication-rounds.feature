While the primary datacenter is written quickly, changes of ACLs and config entries share a round of replication, and can arrive up to 0.5 s later.
