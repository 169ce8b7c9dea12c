Restoring the snapshot of another datacenter prints a warning, in the command and in the leader's log.
