Writes cost less CPU time: a leader appends and replicates all that arrive during a sync together, and syncs of the log take about half as long on ext4.
