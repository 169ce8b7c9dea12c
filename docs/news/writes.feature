Writes cost less CPU time: a leader appends and replicates all that arrive during a sync together, and syncs of the log change less metadata of the file system.
