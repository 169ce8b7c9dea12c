In a secondary datacenter without token replication, tokens that were in use keep working after a leader change or the restart of an agent while the primary cannot be reached.
